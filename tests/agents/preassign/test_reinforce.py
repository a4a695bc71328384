"""The agent `preassign`: its kernels against their reference, the price of waiting, and its training."""

from itertools import islice

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.preassign.observation import NO_TASK, RawObservation
from allocenv.agents.preassign.reinforce.attention import StandardisedLinear
from allocenv.agents.preassign.reinforce.choices import GREEDY
from allocenv.agents.preassign.reinforce.learner import Learner
from allocenv.agents.preassign.reinforce.network import ReinforceNetwork
from allocenv.agents.preassign.reinforce.stages import assign_candidates, select_teams
from allocenv.agents.preassign.reinforce.waiting import N_PRICE_TERMS, perturbation_basis, price_step, price_terms
from allocenv.agents.training.loop import QUIET, train
from allocenv.core.batch import Batch
from allocenv.evaluation.files.result_files import read_results
from allocenv.problems.registry import make_problem
from allocenv.wrappers.conversion import as_dict
from benchmarks.pages.marks import STORED
from tests.reference.preassign_reference import Round
from tests.support.rounds import round_without_travel
from tests.support.task_rules import earned_by_policy, sample_instances
from tests.support.training import untrained_agent

WIDTH = 8
N_ROUNDS = 4
SMALL_MISSION = {"n_entities": 25, "n_slots": 3, "n_tasks": 6, "horizon": 30}


def rounds_in_random_play(preset, seed, n_steps):
    """Return rounds of several sizes, after some random actions."""
    batch = Batch(make_problem("task", action="entity", preset=preset, n_entities=(15, 30), n_slots=(2, 4)), N_ROUNDS)
    batch.reset(seed)
    policy = allocenv.HEURISTICS["random"](np.random.default_rng(seed))
    for _ in range(n_steps):
        batch.step(policy(batch))
    return RawObservation(as_dict(batch.observe())).rounds(np.arange(N_ROUNDS))


def network_for(rounds, seed=0):
    torch.manual_seed(seed)
    network = ReinforceNetwork(rounds.tasks.shape[2], WIDTH)
    if rounds.fits.any():
        network.standardise(rounds)
    return network


def greedy_attempt(network, rounds, constant_price=0.0):
    price = constant_price * np.eye(N_PRICE_TERMS)[0]
    return network.attempt(rounds, price, np.full((2, *rounds.fits.shape[:2]), GREEDY))


# The kernels


def assert_same_choices(log, attention, references):
    log_probs, entropy = log.evaluate(attention)

    expected_log_probs = [log_prob for reference in references for log_prob in reference.log_probs]
    np.testing.assert_allclose(log_probs.detach(), expected_log_probs, atol=1e-4)
    assert entropy.item() == pytest.approx(sum(sum(reference.entropies) for reference in references), abs=1e-2)
    assert log.subjects()[0].tolist() == [row for row, each in enumerate(references) for _ in each.log_probs]


on_random_rounds = given(
    preset=st.sampled_from(["rbf", "material", "electric"]),
    seed=st.integers(0, 10_000),
    n_steps=st.integers(0, 40),
    is_greedy=st.booleans(),
)


@pytest.mark.slow
@settings(max_examples=30)
@on_random_rounds
def test_stage_one_chooses_as_its_reference(preset, seed, n_steps, is_greedy):
    rounds = rounds_in_random_play(preset, seed, n_steps)
    attention = network_for(rounds, seed).assign
    uniforms = np.where(is_greedy, GREEDY, np.random.default_rng(seed).random(rounds.fits.shape[:2]))
    references = [Round(rounds, row) for row in range(N_ROUNDS)]

    candidate_for, log = assign_candidates(attention, rounds, uniforms, for_learning=True)

    expected = [reference.assign_candidates(attention, uniforms[row]) for row, reference in enumerate(references)]
    assert candidate_for.tolist() == expected
    assert assign_candidates(attention, rounds, uniforms)[0].tolist() == expected
    assert_same_choices(log, attention, references)


@pytest.mark.slow
@settings(max_examples=30)
@on_random_rounds
def test_stage_two_chooses_as_its_reference(preset, seed, n_steps, is_greedy):
    rounds = rounds_in_random_play(preset, seed, n_steps)
    network = network_for(rounds, seed)
    uniforms = np.where(is_greedy, GREEDY, np.random.default_rng(seed).random(rounds.fits.shape[:2]))
    candidate_for, _ = assign_candidates(network.assign, rounds, uniforms)
    references = [Round(rounds, row) for row in range(N_ROUNDS)]

    teams, log = select_teams(network.select, rounds, candidate_for, uniforms, for_learning=True)

    for row, reference in enumerate(references):
        expected = reference.select_teams(network.select, candidate_for[row].tolist(), uniforms[row])
        assert np.flatnonzero(teams.is_complete[row]).tolist() == list(expected)
        for task, team in expected.items():
            net_value = rounds.tasks[row, task, 0] - rounds.cost[row, team.members, task].sum()
            assert np.flatnonzero(teams.task_of[row] == task).tolist() == sorted(team.members)
            assert (teams.net[row, task], teams.arrival[row, task]) == pytest.approx(
                (net_value, team.arrival), abs=1e-4
            )

    assert (select_teams(network.select, rounds, candidate_for, uniforms)[0].task_of == teams.task_of).all()
    assert_same_choices(log, network.select, references)


def test_standardised_inputs_have_the_same_effect_in_any_unit():
    features = np.random.default_rng(0).exponential(size=(50, 5)).astype(np.float32)
    layer = StandardisedLinear(5, WIDTH)

    outputs = []
    for unit in (1, 100):
        scaled = features * np.array([unit, unit, unit, 1, 1], np.float32)  # positions always lie between 0 and 1
        layer.measure(scaled)
        outputs.append(layer(torch.from_numpy(scaled)))

    torch.testing.assert_close(*outputs)


# The price of waiting


@pytest.fixture
def first_rounds():
    """The first rounds of some missions, with tasks so valuable that every team is profitable."""
    rounds = rounds_in_random_play("rbf", seed=0, n_steps=0)
    rounds.tasks[..., 0] *= 10
    return rounds


def test_a_profitable_team_waits_for_its_price_until_time_runs_out(first_rounds):
    network = network_for(first_rounds)
    free_of_charge = greedy_attempt(network, first_rounds)
    last_chance = first_rounds._replace(time_left=np.zeros_like(first_rounds.time_left))

    assert (free_of_charge.assignment != NO_TASK).any()
    assert (greedy_attempt(network, first_rounds, constant_price=100.0).assignment == NO_TASK).all()
    assert (greedy_attempt(network, last_chance, constant_price=100.0).assignment != NO_TASK).any()


def test_the_price_fades_as_the_queue_grows():
    prices = []
    for n_tasks in (5, 10, 45, 90):
        batch = Batch(make_problem("task", action="entity", n_tasks=n_tasks), 1)
        batch.reset(0)
        rounds = RawObservation(as_dict(batch.observe())).rounds(np.arange(1))
        prices.append(greedy_attempt(network_for(rounds), rounds).price_terms[:, 0].mean())

    assert prices[0] == prices[1] == 1.0
    assert 0.0 < prices[2] < 1.0
    assert prices[3] == 0.0


def test_the_price_does_not_depend_on_travel_so_it_cannot_change_what_the_stages_learn(first_rounds):
    network = network_for(first_rounds)
    uniforms = np.full(first_rounds.fits.shape[:2], GREEDY)
    candidate_for, _ = assign_candidates(network.assign, first_rounds, uniforms)
    teams, _ = select_teams(network.select, first_rounds, candidate_for, uniforms)

    slower_teams = teams._replace(arrival=teams.arrival + 0.1)

    np.testing.assert_array_equal(price_terms(first_rounds, slower_teams), price_terms(first_rounds, teams))


def test_a_negative_price_does_not_send_an_unprofitable_team(first_rounds):
    first_rounds.tasks[..., 0] = 0.0

    attempt = greedy_attempt(network_for(first_rounds), first_rounds, constant_price=-100.0)

    assert len(attempt.price_terms) > 0  # there are complete teams
    assert (attempt.assignment == NO_TASK).all()


def test_perturbations_change_the_prices_by_about_one_however_correlated_the_terms_are():
    rng = np.random.default_rng(0)
    terms = 5 * rng.random((500, 1)) + rng.random((500, N_PRICE_TERMS))

    perturbations = rng.standard_normal((2000, N_PRICE_TERMS)) @ perturbation_basis(terms)

    assert np.sqrt(np.mean((terms @ perturbations.T) ** 2)) == pytest.approx(1.0, abs=0.05)


def test_the_price_moves_towards_the_better_perturbation_whatever_the_unit_of_the_gains():
    perturbations = np.eye(2, N_PRICE_TERMS)
    gains = np.array([3.0, -3.0])

    assert price_step(perturbations, gains)[:3].tolist() == [1.0, -1.0, 0.0]
    assert price_step(perturbations, 1000 * gains)[:3].tolist() == [1.0, -1.0, 0.0]
    assert not price_step(perturbations, 0 * gains).any()


# Training


def probability_of(assignment, network, rounds):
    """Return the share of sampled attempts at a single round that end in this assignment."""
    copies = rounds.repeat(200)
    uniforms = np.random.default_rng(1).random((2, *copies.fits.shape[:2]))
    return (network.attempt(copies, np.zeros(N_PRICE_TERMS), uniforms).assignment == assignment).all(axis=1).mean()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rounds", "best_assignment"),
    [
        # Only the first entity can do the first task, so it must leave the second to the other.
        (round_without_travel([0.1, 0.1], [[1, 1], [0, 1]], [1, 1], [[1, 1], [0, 1]]), [0, 1]),
        # Each entity can do the task alone, and the second is the cheapest.
        (round_without_travel([0.5, 0.1, 0.3], [[1, 1]] * 3, [1], [[1, 1]]), [NO_TASK, 0, NO_TASK]),
        # The second is a little more expensive than the others, but much nearer.
        (
            round_without_travel([0.1, 0.15, 0.1], [[1, 1]] * 3, [1], [[1, 1]])._replace(
                travel=np.array([[[0.1], [0.0], [0.1]]], np.float32)
            ),
            [NO_TASK, 0, NO_TASK],
        ),
    ],
    ids=["stage one", "stage two", "travel"],
)
def test_each_stage_learns_its_best_choice(rounds, best_assignment):
    network = network_for(rounds)
    learner = Learner(network, n_assignments=8, n_draws=4, ent_coef=0.0)
    learner.set_learning_rates(0.01, 0.01)
    rng = np.random.default_rng(0)
    assert probability_of(best_assignment, network, rounds) < 0.6

    for _ in range(60):
        learner.update(rounds, rng)

    assert probability_of(best_assignment, network, rounds) > 0.95


@pytest.mark.slow
@pytest.mark.parametrize("preset", ["rbf", "material", "electric"])
def test_episodes_in_training_are_those_of_the_actor(preset):
    agent = untrained_agent(RunConfig.load("task/preassign", SMALL_MISSION | {"preset": preset, "train.n_envs": 6}))
    agent.network.price[0] = 0.05
    instances = sample_instances(agent.problem, 6)
    agent.batch.load(instances)

    agent.play(np.tile(agent.network.price.numpy(), (6, 1)))

    assert agent.batch.costs().any()
    assert not agent.batch.state.model.n_illegal.any()
    np.testing.assert_allclose(-agent.batch.costs(), earned_by_policy(agent.problem, instances, agent.policy()))


@pytest.mark.slow
@pytest.mark.parametrize(("price_noise", "learns_price"), [(0.16, True), (0.0, False)])
def test_the_price_stays_zero_only_without_noise(price_noise, learns_price):
    overrides = {"train.n_envs": 8, "agent_params.updates": 5, "agent_params.price_noise": price_noise}
    agent = untrained_agent(RunConfig.load("task/preassign", SMALL_MISSION | overrides))

    for _ in range(3):
        agent.run_iteration()

    assert agent.network.price.any() == learns_price


def test_it_goes_on_training_where_no_team_can_be_formed():
    agent = untrained_agent(RunConfig.load("task/preassign", {"n_entities": 1, "horizon": 3, "train.n_envs": 2}))

    agent.run_iteration()
    agent.run_iteration()

    assert all(weights.isfinite().all() for weights in agent.weights().values())


def test_an_odd_number_of_environments_is_refused(tmp_path):
    with pytest.raises(ConfigError, match=r"train\.n_envs: found 3, expected an even number"):
        train(RunConfig.load("task/preassign", {"train.n_envs": 3}), tmp_path, display=QUIET)


@pytest.mark.slow
def test_it_reaches_the_optimum_of_almighty(tmp_path):
    config = RunConfig.load("task/preassign_almighty")
    train(config, tmp_path, display=QUIET)
    problem = config.make_problem()

    policy = TrainedAgent.from_run(tmp_path, "last").build().policy()

    assert earned_by_policy(problem, sample_instances(problem, 1), policy).tolist() == [35.0]


@pytest.mark.slow
def test_the_pretrained_agent_beats_the_stored_results_of_the_genetic_algorithm():
    genetic = [-row.objective for row in read_results(STORED / "task-members").rows if row.method == "round_genetic"]
    problem = make_problem("task", action="entity")
    instances = [instance for _, instance in islice(problem.instance_set("test"), len(genetic))]

    earned = earned_by_policy(problem, instances, allocenv.load("task_preassign").policy(problem))

    assert earned.mean() > np.mean(genetic) + 3


@pytest.mark.slow
def test_the_pretrained_agent_beats_the_rule_rate_with_twice_the_tasks():
    results = allocenv.evaluate("task", against="preassign,rate", limit=8, n_tasks=60, progress=False)

    earned = results.to_pandas().objective
    assert earned["preassign"] > 1.03 * earned["rate"]
