"""Methods that choose the prompts themselves: the published ones, a user's own, and the trainer that simulates them."""

from functools import partial

import numpy as np
import pytest

import allocenv
from allocenv.checker.leakage import NOT_REPRODUCIBLE, READS_THE_FUTURE
from allocenv.problems.budget.rounds.methods import SAMPLERS, Oracle, Retry, ShuffledGroups
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.sampler import PromptSampler, TrainingRun, sample_update
from allocenv.problems.budget.rounds.simulation import SamplerPolicy, SimulatedTrainer
from tests.reference.rounds_reference import Group, ReferenceRun
from tests.support.own_sampler import page_blocks, write_page_sampler

SIZES = {"prompts": 120, "rollouts": 48, "updates": 15}
SMALL = RolloutRounds(**SIZES)

# A third of the prompts is never solved, a third half the time, and a third always.
RATES = np.tile([0.0, 0.5, 1.0], 40)
SOURCES = np.repeat([0, 1, 2], 40)


def updates_of(make_sampler, n_rollouts=48, n_updates=40):
    """Return the rows and the rewards of each update, for a model that does not learn."""
    rng = np.random.default_rng(0)
    run = TrainingRun(SOURCES, n_updates, n_rollouts, seed=1, oracle_rates=lambda rows: RATES[rows])
    sampler = make_sampler(run)

    def generate(rows):
        return 1.0 * (rng.random(len(rows)) < RATES[rows])

    return [sample_update(sampler, run, generate) for _ in range(n_updates)]


class Scattered(PromptSampler):
    """Gives pairs in a random order. Its second round goes to prompts that succeeded, and to new ones."""

    def choose(self):
        return self.rng.permutation(np.repeat(self.rng.choice(self.run.n_prompts, 10), 2))

    def retry(self, rows, rewards):
        return np.append(rows[rewards == 1][:9], np.repeat(self.rng.choice(self.run.n_prompts, 4), 3))


# The published methods


@pytest.mark.parametrize("n_rollouts", [16, 48, 97, 240])
@pytest.mark.parametrize("name", SAMPLERS)
def test_every_method_spends_all_rollouts(name, n_rollouts):
    assert {len(rows) for rows, _ in updates_of(SAMPLERS[name], n_rollouts, n_updates=25)} == {n_rollouts}


@pytest.mark.parametrize(("name", "size"), [("equal_8", 8), ("dapo", 16)])
def test_equal_groups_visit_every_prompt_once_in_an_epoch(name, size):
    epoch = updates_of(SAMPLERS[name], n_updates=len(RATES) * size // 48)

    assert np.bincount(np.concatenate([rows for rows, _ in epoch])).tolist() == [size] * len(RATES)


@pytest.mark.parametrize("name", ["mopps", "greso", "oracle_rates"])
def test_a_method_that_selects_comes_to_prefer_the_prompts_with_both_outcomes(name):
    late_rows = np.concatenate([rows for rows, _ in updates_of(SAMPLERS[name])[20:]])

    assert np.mean(RATES[late_rows] == 0.5) > 0.5


@pytest.mark.parametrize(("name", "ascending_rates"), [("gvm", [0.0, 1.0, 0.5]), ("knapsack_rl", [1.0, 0.5, 0.0])])
def test_a_method_that_divides_a_batch_does_so_from_the_second_epoch_on(name, ascending_rates):
    first_epoch, second_epoch = np.reshape([rows for rows, _ in updates_of(SAMPLERS[name])], (2, -1))
    totals = [np.count_nonzero(RATES[second_epoch] == rate) for rate in ascending_rates]

    assert (np.bincount(first_epoch) == 8).all()
    assert totals[0] < totals[1] < totals[2]


@pytest.mark.parametrize(
    ("make_sampler", "rule", "group_size"),
    [(Retry, "retry", 3), (partial(ShuffledGroups, size=3), "shuffle", 3), (SAMPLERS["knapsack_rl"], "knapsack_rl", 8)],
)
def test_the_allocator_chooses_the_rows_of_the_method_that_we_measure(make_sampler, rule, group_size):
    allocator = allocenv.Allocator(len(RATES), SOURCES, rule=rule, group_size=group_size, seed=1)

    for rows, rewards in updates_of(make_sampler):
        first_round = allocator.choose(48 // group_size)
        second_round = allocator.retry(first_round, rewards[: len(first_round)])
        assert [*first_round, *second_round] == rows.tolist()
        allocator.observe(rows, rewards)


# The simulated trainer


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("sampler_class", [Scattered, Retry])
def test_a_sampler_sees_the_outcomes_of_the_reference_model_and_earns_its_objective(sampler_class, seed):
    observed = []

    class Recorded(sampler_class):
        def observe(self, rows, rewards):
            observed.append((rows, rewards))

    instance = SMALL.sample_instance(np.random.default_rng(seed))
    metrics = SamplerPolicy(Recorded).simulate(SMALL, instance).metrics

    run = ReferenceRun(SMALL, instance)
    sizes = []
    for rows, rewards in observed:
        run.groups = [Group(prompt, rows.tolist().count(prompt), []) for prompt in set(rows.tolist())]
        run.generate()
        for group in run.groups:
            assert rewards[rows == group.prompt].tolist() == group.outcomes
            sizes.append(group.size)
        run.train()

    assert -metrics["objective"] == pytest.approx(run.objective())
    assert metrics["mean_group"] == pytest.approx(np.mean(sizes))


def test_an_oracle_is_told_the_rates_at_which_rollouts_succeed():
    problem = RolloutRounds(prompts=500, rollouts=1000, updates=3)
    errors = []

    class Probe(PromptSampler):
        def choose(self):
            self.rates = self.run.oracle_rates(np.array([7, 8]))
            return np.repeat([7, 8], 500)

        def observe(self, rows, rewards):
            errors.extend(rewards.reshape(2, -1).mean(axis=1) - self.rates)

    trainer = SimulatedTrainer(problem, problem.sample_instance(np.random.default_rng(0)), Probe)
    for _ in range(problem.updates):
        trainer.update()

    assert 0 < np.abs(errors).max() < 0.07


@pytest.mark.parametrize(
    ("first_round", "second_round", "message"),
    [
        ([0, 0, 120, 120], [], "Mine.choose: expected a list of rows from 0 to 119"),
        ([-1, -1], [], "rows from 0 to 119, got .-1, -1"),
        ([0.0, 0.0], [], "a list of rows"),
        ([0, 0], None, "Mine.retry: expected a list of rows from 0 to 119, got None"),
        ([], [], "expected 2 to 48 rollouts in an update, got 0"),
        ([0] * 40, [0] * 9, "Mine.retry: expected 2 to 48 rollouts in an update, got 49"),
        ([0, 0, 5], [], "at least 2 rollouts for each prompt, got one for row 5"),
    ],
)
def test_rollouts_that_a_sampler_cannot_have_are_refused(first_round, second_round, message):
    class Mine(PromptSampler):
        def choose(self):
            return first_round

        def retry(self, rows, rewards):
            return second_round

    with pytest.raises(allocenv.UserError, match=message):
        updates_of(Mine)


# Evaluations


@pytest.mark.slow
def test_the_default_table_starts_from_groups_of_3_and_shows_knapsack_rl():
    results = allocenv.evaluate("budget/rounds", limit=2, **SIZES)

    assert results.naive == "equal_3"
    assert {"equal_3", "retry", "knapsack_rl"} <= set(results.methods)


@pytest.mark.slow
def test_the_sampler_on_the_page_is_evaluated_by_the_command_on_the_page(succeeds, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    write_page_sampler()
    command = next(
        block for block in page_blocks("bash") if block.startswith("allocenv evaluate budget/rounds --agent")
    )
    sizes = [word for name, size in SIZES.items() for word in ("--set", f"{name}={size}")]

    table = succeeds(*command.split()[1:], "--limit", 2, *sizes)

    assert "SkipSolved" in table
    assert "knapsack_rl" in table


@pytest.mark.slow
def test_a_users_class_gets_the_result_of_the_same_built_in_method():
    results = allocenv.evaluate("budget/rounds", {"mine": Retry}, against="retry", limit=2, **SIZES)
    objectives = results.to_pandas().objective

    assert objectives["mine"] == objectives["retry"]


@pytest.mark.slow
def test_a_sampler_that_reads_the_true_rates_or_is_not_reproducible_is_marked():
    class Unseeded(Scattered):
        def __init__(self, run):
            super().__init__(run._replace(seed=None))

    agents = {"peeking": Oracle, "unseeded": Unseeded, "honest": Scattered}
    results = allocenv.evaluate("budget/rounds", agents, against="naive", limit=2, **SIZES)

    assert results.warnings == {"peeking": READS_THE_FUTURE, "unseeded": NOT_REPRODUCIBLE}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "params", "message"),
    [("budget", {}, "is a method for budget/rounds"), ("budget/rounds", {"single_update": 64}, "no single_update")],
)
def test_a_sampler_is_refused_where_it_cannot_play(problem, params, message):
    with pytest.raises(allocenv.UserError, match=message):
        allocenv.evaluate(problem, Retry, against="naive", limit=1, **params)
