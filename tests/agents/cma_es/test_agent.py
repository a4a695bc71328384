"""The agent `cma_es`: what its policy computes, that it learns, and that no engine or interruption changes it."""

from dataclasses import dataclass, replace

import numpy as np
import pytest

import allocenv
from allocenv.agents.cma_es.generation import (
    GenerationJob,
    Outcomes,
    Played,
    Round,
    RoundResult,
    play_episodes,
)
from allocenv.agents.cma_es.policy import NO_LIMIT, LinearPolicy, Terms, widen_to_graph
from allocenv.agents.config import RunConfig
from allocenv.agents.files.weights import match_weights
from allocenv.core.solving.rollout import rollout
from allocenv.evaluation.suite.meter import metering
from allocenv.examples.bin_packing import BinPacking
from allocenv.examples.job_shop import JobShop
from allocenv.problems.registry import make_problem
from tests.reference.formula_reference import limited_square, score_by_the_formula
from tests.support.machines import MACHINES, Machines
from tests.support.training import SMALL_PARAMS, assert_same_weights, untrained_agent

PACKING = "allocenv.examples.bin_packing:BinPacking"
BRIEF = {"train.n_eval_episodes": 2, "train.figures": False, "agent_params.decisions_per_candidate": 20}


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@dataclass(frozen=True)
class Reversed(BinPacking):
    def view(self, shelf):
        view = super().view(shelf)
        groups = ("places", "pairs", "context")
        return replace(view, **{group: dict(reversed(getattr(view, group).items())) for group in groups})


def train(problem, steps, **options):
    overrides = {**BRIEF, "train.total_steps": steps, **options.pop("overrides", {})}
    return allocenv.train(f"{problem}/cma_es", overrides=overrides, progress=False, **options)


@pytest.mark.parametrize("problem", [BinPacking(n_items=40), JobShop(4, 3), Machines(deadline=0.9)], ids=str)
def test_the_view_and_the_graph_give_the_best_decision_by_the_formula(problem):
    rng = np.random.default_rng(0)
    terms = Terms.of(problem, has_products=True)

    instance = problem.sample_instance(rng)
    spreads = np.array([0, 0, 0.01, 0.1, 0.3, 1, 10])[:, None, None]  # some candidates part early, and some never
    candidates = rng.normal(size=terms.shape) + spreads * rng.normal(size=(len(spreads), *terms.shape))

    limits = np.sort(rng.random(terms.no_limits().shape), axis=0)
    ranges = terms.empty_ranges(len(candidates))

    results = play_episodes(problem, instance, LinearPolicy(terms, candidates, limits), problem.max_steps, ranges)

    assert len(set(results)) > 1
    for candidate, played, met_range in zip(candidates, results, ranges, strict=True):
        policy = LinearPolicy(terms, candidate, limits)
        (episode,) = rollout(problem, [instance], policy)
        assert played == (not episode.valid, episode.cost, len(episode.actions))

        state = problem.first_state(instance)
        graph_ranges = terms.empty_ranges(1)
        for action in episode.actions.tolist():
            view = problem.view(state)
            widen_to_graph(graph_ranges, terms, allocenv.Batch.of(*problem.holding(view)).graph(), np.zeros(1, int))
            best_score = max(score_by_the_formula(policy, view, *pair) for pair in np.argwhere(view.legal))
            assert score_by_the_formula(policy, view, *action) == pytest.approx(best_score)
            state = problem.next_state(state, *action)
        np.testing.assert_array_equal(met_range, graph_ranges[0])


def test_a_single_items_features_are_factors_and_those_of_several_are_features():
    packing, shop = (Terms.of(problem, has_products=True) for problem in (BinPacking(), JobShop()))

    assert [term.name for term in packing.factors] == ["share waiting", "room for the rest", "size"]
    assert (packing.shape, shop.shape) == ((5, 8), (5, 11))


def test_standardised_weights_choose_as_the_policy_in_own_units():
    agent = untrained_agent(RunConfig.load(f"{PACKING}/cma_es", {"n_items": 40}))
    agent.standardise_features()
    weights = np.random.default_rng(0).normal(size=agent.terms.shape)
    agent.strategy.average = weights.ravel()
    batch = allocenv.Batch(agent.problem, 1)
    batch.reset()
    for _ in range(20):
        batch.step(agent.policy()(batch))

    own_scores = agent.policy().decisions(batch.graph()).scores
    standardised_scores = (
        agent.policy()._replace(weights=weights).decisions(agent.inputs.on_graph(batch.graph())).scores
    )

    assert len(own_scores) > 1
    assert own_scores - own_scores[0] == pytest.approx(standardised_scores - standardised_scores[0], abs=1e-4)


def test_the_formula_names_every_weight_and_chooses_as_the_policy():
    agent = untrained_agent(RunConfig.load(f"{PACKING}/cma_es", {"n_items": 40}))
    agent.standardise_features()
    agent.strategy.average = 1000 * np.random.default_rng(0).normal(size=agent.strategy.average.shape)
    agent.limits = np.outer([0.25, 0.5], np.ones(agent.limits.shape[1]))
    formula = agent.formula()
    functions = {"clip": np.clip, "square": limited_square}
    shelf = agent.problem.start(agent.problem.sample_instance(np.random.default_rng(0)))

    while (view := agent.problem.view(shelf)).legal.any():
        scores = sum(weight * eval(term, vars(view) | functions) for term, weight in formula.items())
        assert agent.policy()(allocenv.Batch.of(*agent.problem.holding(view))).tolist() == [[0, scores.argmax()]]
        agent.problem.decide(shelf, 0, scores.argmax())

    printed_weights = [float(line.split()[0]) for line in agent.summary().splitlines() if " * " in line]
    assert len(formula) == agent.strategy.average.size
    assert max(map(abs, formula.values())) == max(map(abs, printed_weights)) == 1


@pytest.mark.long
def test_it_chooses_an_amount_between_the_extremes():
    problem = "allocenv.examples.inventory:Inventory"
    run = allocenv.train(f"{problem}/cma_es", overrides={"train.total_steps": 120_000}, progress=False)

    table = allocenv.evaluate(problem, {"agent": run}, against="base_stock", limit=100).to_pandas()

    assert table.verdict["agent"] == "better"


def test_reordered_features_give_the_same_formula():
    trained = untrained_agent(RunConfig.load(f"{PACKING}/cma_es", {"n_items": 20} | BRIEF))
    trained.standardise_features()
    trained.run_iteration()
    other = untrained_agent(RunConfig.load(f"{__name__}:Reversed/cma_es", {"n_items": 20}))

    other.load_weights(match_weights(trained.weights(), other.weights()))

    assert other.summary() == trained.summary()
    assert other.terms != trained.terms


@pytest.mark.slow
@pytest.mark.parametrize("name", SMALL_PARAMS)
def test_a_built_in_problem_gives_a_candidate_the_same_episodes_in_any_company(name):
    problem = make_problem(name, **SMALL_PARAMS[name])
    terms = Terms.of(problem, has_products=True)
    candidates = np.random.default_rng(0).normal(size=(3, *terms.shape))
    job = GenerationJob(problem, terms, seed=0)

    def play(candidates):
        return job(Round(0, 2, problem.max_steps, candidates, terms.no_limits())).episodes

    together = play(candidates)

    assert together == [play(candidate[None])[0] for candidate in candidates]

    first_instance = problem.sample_instance(np.random.default_rng([0, 0, 1]))
    (episode,) = rollout(problem, [first_instance], LinearPolicy(terms, candidates[0], terms.no_limits()))
    assert together[0][0] == (not episode.valid, episode.cost, len(episode.actions))


@pytest.mark.slow
def test_it_learns_and_predicts_what_it_plays():
    agent = allocenv.load(train(MACHINES, 8_000))
    table = allocenv.evaluate(MACHINES, {"agent": agent}, against="random,first_fit").to_pandas()
    assert table.objective["agent"] < 0.7 * table.objective["random"]

    env = agent.make_env()
    obs, _ = env.reset(seed=0)
    item = agent.predict(obs)[0]
    place = agent.predict(env.step(item)[0])[0]

    batch = allocenv.Batch(Machines(), 1)
    batch.reset(0)
    assert [item, place] == agent.policy(Machines())(batch)[0].tolist()


@pytest.mark.long
def test_two_processes_and_a_resumed_run_give_the_weights_of_one():
    whole = train(MACHINES, 2_000, out="whole")
    train(MACHINES, 700, out="resumed")  # which abandons a generation

    assert_same_weights(whole, train(MACHINES, 2_000, out="resumed"))
    assert_same_weights(whole, train(MACHINES, 2_000, out="two", processes=2))


@pytest.mark.slow
@pytest.mark.ray
@pytest.mark.xdist_group("ray")
@pytest.mark.filterwarnings("default")
def test_two_nodes_give_the_weights_of_one_process():
    pytest.importorskip("ray")
    from tests.support.two_raylets import two_raylets

    options = {"overrides": {"n_items": 20}}
    cluster = two_raylets()
    try:
        on_ray = train(PACKING, 1_500, out="ray", engine="ray", address=cluster.address, **options)
    finally:
        cluster.shutdown()

    assert_same_weights(on_ray, train(PACKING, 1_500, out="local", **options))


@pytest.mark.slow
def test_train_ends_with_the_formula_and_two_stage_without_a_lead_suggests_it(cli):
    _, _, err = cli("train", f"{MACHINES}/cma_es", "--steps", 1)
    assert "* pairs['time']" in err
    assert "/cma_es\n" not in err

    _, _, err = cli("train", f"{MACHINES}/two_stage", "--steps", 1, "--set", "unit=2.0")
    assert f"allocenv train {MACHINES}/cma_es --set params.unit=2.0 --set train.total_steps=1\n" in err


@pytest.mark.slow
@pytest.mark.parametrize(("steps", "n_generations", "warns"), [(1_500, 3, True), (32_000, 50, False)])
def test_it_says_how_many_generations_there_will_be_and_warns_of_too_few(steps, n_generations, warns, cli, caplog):
    _, _, err = cli("train", "tests.support.sales_desk:Desk/cma_es", "--steps", steps, "--set", "train.figures=false")

    assert f"about {n_generations} generations," in err
    assert ("Train with --steps 32000" in caplog.text) == warns


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"overrides": {"train.learning_rate": 0.1}}, "the agent cma_es does not use it"),
        ({"widen": 2}, "shards do not work with the agent cma_es"),
    ],
)
def test_a_setting_without_effect_is_refused(options, message):
    with pytest.raises(allocenv.UserError, match=message):
        train(MACHINES, 1, **options)


@pytest.mark.parametrize(("total_steps", "generation_steps"), [(16_000, 320), (600_000, 8_000), (2_000_000, 16_000)])
def test_the_default_generation_follows_the_length_of_the_training(total_steps, generation_steps):
    overrides = {"params.n_items": 20, "train.total_steps": total_steps}
    agent = untrained_agent(RunConfig.load(f"{PACKING}/cma_es", overrides))

    agent.run_iteration()
    agent.close()

    assert agent.steps_done == generation_steps


@pytest.mark.parametrize(("total_steps", "n_generations", "steps_done"), [(10, 1, 320), (700, 2, 700), (930, 3, 960)])
def test_a_generation_that_would_end_far_beyond_the_training_is_abandoned(total_steps, n_generations, steps_done):
    overrides = {"params.n_items": 20, "train.total_steps": total_steps}  # a generation takes 320 steps
    agent = untrained_agent(RunConfig.load(f"{PACKING}/cma_es", overrides))

    while not agent.is_finished:
        agent.run_iteration()
    agent.close()

    assert (agent.strategy.generation, agent.steps_done) == (n_generations, steps_done)


@pytest.mark.slow
def test_an_abandoned_generation_takes_no_more_decisions_than_are_left():
    overrides = {"params": SMALL_PARAMS["storage"], "train.total_steps": 1}
    agent = untrained_agent(RunConfig.load("storage/cma_es", overrides))
    agent.run_iteration()
    total_steps = agent.steps_done + 100
    longer = untrained_agent(RunConfig.load("storage/cma_es", overrides | {"train.total_steps": total_steps}))
    longer.load_state_dict(agent.state_dict())

    with metering(type(agent.problem)) as meter:
        longer.run_iteration()
        n_decisions = meter.decisions

    assert longer.is_finished
    assert 100 <= n_decisions <= 100 + 0.05 * total_steps + agent.params.population_size


def test_a_candidate_that_never_ends_loses_and_does_not_end_the_training(monkeypatch):
    overrides = {"params.n_items": 20, "train.total_steps": 960}
    agent = untrained_agent(RunConfig.load(f"{PACKING}/cma_es", overrides))
    agent.run_iteration()

    def play(candidates, n_episodes, max_steps):
        assert max_steps < agent.problem.max_steps
        endless, usual = Played(False, 0.0, max_steps), Played(False, 9.0, 20)
        return Outcomes.of([RoundResult([[endless], *[[usual]] * 15], agent.recent_ranges.repeat(16, axis=0))])

    ranks = []
    monkeypatch.setattr(agent, "_play", play)
    monkeypatch.setattr(agent.strategy, "update", ranks.extend)
    agent.run_iteration()
    agent.close()

    assert not agent.is_finished
    assert ranks[0] == 15


@pytest.mark.parametrize("lengths", [(1, 40), (40, 1, 40)])
def test_one_short_instance_does_not_make_the_next_generation_take_the_whole_training(monkeypatch, lengths):
    overrides = {"params.n_items": 40, "train.total_steps": 32_000}  # 50 generations of one usual episode
    agent = untrained_agent(RunConfig.load(f"{PACKING}/cma_es", overrides))
    lengths_to_come = list(lengths)

    def play(candidates, n_episodes, max_steps):
        episodes = [Played(False, 9.0, min(lengths_to_come.pop(0), max_steps))] * n_episodes
        return Outcomes.of([RoundResult([episodes] * 16, np.zeros((16, *agent.limits.shape)))])

    monkeypatch.setattr(agent, "_play", play)
    while lengths_to_come:
        agent.run_iteration()

    assert agent.steps_done < 0.15 * agent.total_steps


@pytest.mark.slow
def test_the_formula_avoids_a_queue_that_is_far_longer_than_any_in_training():
    agent = queue_agent()
    agent.run_iteration()

    # Short queues are preferred, but a little less so the longer they are. Without limits, that reverses in the end.
    weights = np.zeros(agent.terms.shape)
    weights[:, [term.name for term in agent.terms.features].index("backlog")] = [-1, 1e-3, 0, 1e-3]
    agent.strategy.average = weights.ravel()

    gaps, sizes = agent.problem.sample_instance(np.random.default_rng(0))
    sizes[0] = 1e6
    unlimited = agent.policy()._replace(limits=agent.terms.no_limits())
    episodes = [rollout(agent.problem, [(gaps, sizes)], policy)[0] for policy in (agent.policy(), unlimited)]

    assert [np.sum(episode.actions[:, 1] == 0) for episode in episodes] == [1, 50]


def queue_agent():
    agent = untrained_agent(RunConfig.load("benchmarks.learning.problems.queues:Queues/cma_es", {"n_jobs": 50}))
    agent.standardise_features()
    return agent


def test_only_the_terms_that_the_decisions_change_have_limits():
    agent = queue_agent()

    agent.run_iteration()

    terms = [*agent.terms.features, *agent.terms.factors]
    limited = {term.name for term, high in zip(terms, agent.limits[1], strict=True) if high < NO_LIMIT}
    assert limited == {"backlog", "total backlog"}


def test_the_limits_follow_the_best_candidate(monkeypatch):
    agent = queue_agent()
    outcomes = agent._play(np.random.default_rng(0).normal(size=(16, *agent.terms.shape)), n_episodes=1, max_steps=50)
    monkeypatch.setattr(agent, "_play", lambda *arguments: outcomes)

    agent.run_iteration()

    backlog = [term.name for term in agent.terms.features].index("backlog")
    longest_queues = outcomes.ranges[:, 1, backlog]
    assert agent.limits[1, backlog] == longest_queues[outcomes.costs.argmin()] < longest_queues[outcomes.costs.argmax()]


@dataclass(frozen=True)
class TotalTime(Machines):
    """The fastest machine is always best, which is one feature."""

    def view(self, state):
        return replace(super().view(state), cost=state.load.sum())


@pytest.mark.slow
def test_a_single_feature_is_kept_unless_the_trained_formula_is_better():
    assert allocenv.load(train(f"{__name__}:TotalTime", 3_000)).formula() == {"pairs['time']": -1}
    assert len(allocenv.load(train(MACHINES, 8_000)).formula()) > 1


def test_the_objective_is_logged_as_a_cost_like_that_of_every_agent():
    agent = untrained_agent(RunConfig.load("tests.support.sales_desk:Desk/cma_es", BRIEF))

    agent.run_iteration()

    assert agent.metrics()["objective"] == agent.logger.name_to_value["rollout/objective"] < 0


@pytest.mark.slow
def test_a_batched_problem_counts_its_generations_by_the_episodes_that_it_has_played(caplog):
    overrides = {"params": SMALL_PARAMS["task"], "train.total_steps": 1}
    agent = untrained_agent(RunConfig.load("task/cma_es", overrides))
    agent.validate_settings()
    assert "generation" not in caplog.text

    agent.run_iteration()

    assert agent.episode_length < agent.problem.max_steps
    assert f"Train with --steps {50 * agent.steps_done}," in caplog.text
