"""Methods that read the future, or were trained on the evaluation instances, are caught."""

from dataclasses import dataclass
from itertools import islice

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.data.training_data import are_shared, training_instances
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.registry import AGENTS
from allocenv.checker.leakage import (
    NOT_REPRODUCIBLE,
    READS_THE_FUTURE,
    REWARDS_READ_TEST_DATA,
    leakage_warnings,
    rewards_read_held_out,
)
from allocenv.checker.views import check_views
from allocenv.core.batch import Batch
from allocenv.core.problem.interface import with_interface
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.evaluation.running import checks
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.heuristics import GENERAL_SOLVERS
from allocenv.playing.runner import evaluate_method
from allocenv.problems.registry import PROBLEMS, make_problem, solvers_of
from allocenv.problems.storage.instances.sets import Window
from allocenv.utils.hashing import fingerprint
from tests.support.toy_problem import Toy
from tests.support.training import SMALL_PARAMS, untrained_agent

# An instance of `HiddenWeather`: the capacities of the two bins, and tomorrow's weather.
WEATHER = 2  # its index
SUNNY = np.array([2, 1, 1])
STORMY = np.array([2, 1, 2])


@dataclass(frozen=True)
class HiddenWeather(Toy):
    """The toy problem with a third number in each instance, which no observation shows."""

    def sample_instance(self, rng):
        return rng.integers(1, 3, 3)

    def reset_row(self, state, row, instance):
        super().reset_row(state, row, instance[:WEATHER])

    def resample_future(self, instance, rng):
        return np.array([*instance[:WEATHER], 3 - instance[WEATHER]])


class RevealedWeather(HiddenWeather):
    """The first step reveals the weather, as the room in the second bin."""

    def reset_row(self, state, row, instance):
        super().reset_row(state, row, instance)
        self.__dict__["weather"] = instance[WEATHER]

    def step(self, state, actions, out, lo, hi):
        super().step(state, actions, out, lo, hi)
        state.room[0, 1] = self.__dict__["weather"]

    def for_instances(self, instances):
        return RevealedWeather()  # each episode needs its own weather


def plan_of(actions, objective=0.0):
    return Solution(np.array(actions, np.int32), objective)


def peek_at_the_weather(problem, instance, options):
    return plan_of([[0, instance[WEATHER] - 1]])


def reads_the_future(problem, instances, solver):
    return leakage_warnings(problem, instances, {"method": solver}) == {"method": READS_THE_FUTURE}


def instances_of(problem, set_name, limit=None):
    return [instance for _, instance in islice(problem.instance_set(set_name), limit)]


def first_observation(problem, instance):
    batch = Batch(problem.for_instances([instance]), 1)
    batch.load([instance])
    return batch.observe()


def test_a_method_that_uses_hidden_data_is_caught():
    warnings = leakage_warnings(HiddenWeather(), [SUNNY, STORMY], {"peek": peek_at_the_weather})

    assert warnings == {"peek": READS_THE_FUTURE}
    assert reads_the_future(HiddenWeather(), [SUNNY], peek_at_the_weather)


def test_a_method_that_uses_only_observations_passes():
    methods = {name: GENERAL_SOLVERS[name].solver for name in ("first_fit", "random")}
    assert leakage_warnings(HiddenWeather(), [SUNNY, STORMY], methods) == {}


def test_an_irreproducible_method_gets_its_own_warning():
    own_rng = np.random.default_rng(0)

    def ignore_the_given_rng(problem, instance, options):
        return plan_of([[own_rng.integers(3), 0] for _ in range(8)])

    assert leakage_warnings(HiddenWeather(), [SUNNY], {"noisy": ignore_the_given_rng}) == {"noisy": NOT_REPRODUCIBLE}


def test_oracles_are_exempt():
    assert leakage_warnings(HiddenWeather(), [SUNNY], {"oracle_peek": peek_at_the_weather}) == {}


def test_a_method_may_react_to_what_it_has_observed():
    def react_in_the_second_step(problem, instance, options):
        return plan_of([[0, 0], [1, instance[WEATHER] - 1]])

    assert not reads_the_future(RevealedWeather(), [SUNNY], react_in_the_second_step)


def test_a_problem_without_hidden_data_has_no_leakage():
    def read_the_instance(problem, instance, options):
        return plan_of([[0, instance[0] - 1]])

    assert not reads_the_future(Toy(), [SUNNY[:WEATHER]], read_the_instance)


def test_the_replay_finds_a_plan_that_the_environment_refuses():
    def use_the_full_bin(problem, instance, options):
        return plan_of([[0, 1]], objective=-9.0)

    row = evaluate_method(Toy(), "label", np.array([1, 0]), "cheat", use_the_full_bin, SolverOptions(1.0, None))

    assert not row.legal
    assert row.objective == 0


def test_training_on_the_evaluation_instances_is_caught():
    @dataclass(frozen=True)
    class ThreeInstances(Toy):
        offset: int = 0

        def sample_instance(self, rng):
            return np.array([1, 1 + int(rng.integers(3)) + self.offset])

    evaluation_instances = [np.array([1, 2]), np.array([1, 3])]

    assert any(are_shared(Toy(), evaluation_instances, training_instances(ThreeInstances(), seed=0)))
    assert not any(are_shared(Toy(), evaluation_instances, training_instances(ThreeInstances(offset=10), seed=0)))


@pytest.mark.slow
@pytest.mark.parametrize("name", PROBLEMS)
def test_training_samples_no_instance_of_the_test_set(name):
    problem = make_problem(name)
    assert not any(are_shared(problem, instances_of(problem, "test"), training_instances(problem, seed=0)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "test_set", "validation_set"),
    [
        *((name, "test", "validation") for name in PROBLEMS),
        pytest.param("vm", "t1", "t1_validation", marks=pytest.mark.data),
    ],
)
def test_the_sets_for_testing_and_for_tuning_are_disjoint(name, test_set, validation_set):
    problem = make_problem(name)
    test_fingerprints = set(map(fingerprint, instances_of(problem, test_set)))

    assert test_fingerprints.isdisjoint(map(fingerprint, instances_of(problem, validation_set)))


#: Evaluations trust our own baselines, so this is the only check of them. These play too slowly for `.ci/run`.
SLOW_BASELINES = ("round_genetic", "sibyl", "harmonia", "page_value")
SETTINGS_WITH_A_HIDDEN_FUTURE = [
    ("storage", {}),
    ("storage/migration", {}),
    ("task", {}),
    ("task", {"action": "entity", "n_entities": 20, "n_tasks": 10}),
    ("budget", {}),
    ("voting", {}),
]


@pytest.mark.parametrize(
    "are_slow", [pytest.param(False, marks=pytest.mark.slow), pytest.param(True, marks=pytest.mark.long)]
)
@pytest.mark.parametrize(("name", "params"), SETTINGS_WITH_A_HIDDEN_FUTURE)
def test_no_built_in_baseline_reads_the_future(name, params, are_slow):
    problem = make_problem(name, **params)
    instances = instances_of(problem, "test", limit=1)

    for baseline, spec in solvers_of(problem).items():
        if (baseline in SLOW_BASELINES) == are_slow:
            its_problem = with_interface(problem.for_instances(instances), spec.interface)
            assert leakage_warnings(its_problem, instances, {baseline: spec.solver}, seconds=0.2) == {}


HIDDEN_FUTURES = ("storage", "task", "budget", "voting")
OWN_PROBLEMS = {
    "preassign": "task",
    "preassign_sac": "task",
    "sibyl": "storage",
    "harmonia": "storage",
    "page_value": "storage",
}


def new_agent(config_name, agent_class=TrainedAgent, **overrides):
    config = RunConfig.load(config_name, overrides)
    return agent_class(config, untrained_agent(config).weights(), "mine")


@pytest.fixture
def replayed(monkeypatch):
    """The names of the methods that evaluations have replayed against other futures."""
    names = []

    def record_and_replay(problem, instances, solvers, *arguments):
        names.extend(solvers)
        return leakage_warnings(problem, instances, solvers, *arguments)

    monkeypatch.setattr(checks, "leakage_warnings", record_and_replay)
    return names


@pytest.mark.slow
@pytest.mark.parametrize("name", AGENTS)
def test_no_built_in_agent_reads_the_future(name, replayed, monkeypatch):
    monkeypatch.setattr(EvaluationJob, "identities", {})  # so that no method counts as ours
    problem = OWN_PROBLEMS.get(name, "budget")
    agents = {"mine": new_agent(f"{problem}/{name}", **SMALL_PARAMS[problem])}

    assert allocenv.evaluate(problem, agents, against="naive", limit=2, params=SMALL_PARAMS[problem]).warnings == {}
    assert "mine" in replayed


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, card in model_cards().items() if card["problem"] in HIDDEN_FUTURES])
def test_no_pretrained_agent_reads_the_future(name, replayed, monkeypatch):
    monkeypatch.setattr(EvaluationJob, "identities", {})  # so that no method counts as ours
    card = model_cards()[name]
    method = name.removeprefix(f"{card['problem']}_")
    params = {"mode": "migration"} if method == "migration" else {}

    assert allocenv.evaluate(card["problem"], against=method, limit=1, params=params).warnings == {}
    assert replayed == [method]


class OwnAgent(TrainedAgent):
    pass


class OwnNetwork(allocenv.TwoStageNetwork):
    pass


@pytest.mark.slow
def test_an_evaluation_replays_only_the_agents_with_code_of_the_users(replayed):
    agents = {
        "ours": new_agent("budget"),
        "own_class": new_agent("budget", OwnAgent),
        "own_network": new_agent("budget", **{"agent_params.network": f"{__name__}:OwnNetwork"}),
    }

    allocenv.evaluate("budget", agents, against="heuristic,pretrained", limit=1, params=SMALL_PARAMS["budget"])

    assert set(replayed) == {"own_class", "own_network"}


def let_rewards_see_whole_traces(monkeypatch):
    monkeypatch.setattr(Window, "horizon", property(lambda window: len(window.trace)))


@pytest.mark.parametrize("mode", ["placement", "migration"])
def test_rewards_that_look_beyond_the_first_half_are_caught(mode, monkeypatch):
    params = {"mode": mode, "source": "like_usr_0", "max_requests": 1_000, "episode": 200}
    assert not rewards_read_held_out(make_problem("storage", **params))

    let_rewards_see_whole_traces(monkeypatch)
    assert rewards_read_held_out(make_problem("storage", **params))


@pytest.mark.slow
def test_an_evaluation_does_not_rank_an_agent_whose_rewards_have_read_the_test_data(monkeypatch):
    params = {"source": "like_usr_0", "max_requests": 1_000}
    config = RunConfig.load("storage/two_stage", {f"params.{name}": value for name, value in params.items()})
    agents = {"mine": TrainedAgent(config, untrained_agent(config).weights(), "mine")}
    assert allocenv.evaluate("storage", agents, against=[], **params).warnings == {}

    let_rewards_see_whole_traces(monkeypatch)
    assert allocenv.evaluate("storage", agents, against=[], **params).warnings == {"mine": REWARDS_READ_TEST_DATA}


@pytest.mark.parametrize("name", ["storage", "task", "budget", "voting"])
def test_a_resampled_future_differs_but_starts_the_same(name):
    problem = make_problem(name)
    (instance,) = instances_of(problem, "test", limit=1)

    variant = problem.resample_future(instance, np.random.default_rng(0))

    assert fingerprint(variant) != fingerprint(instance)
    assert all(
        map(np.array_equal, first_observation(problem, variant), first_observation(problem, instance), strict=True)
    )


def test_an_honest_rule_passes_on_instances_of_different_sizes():
    """The action that waits has the last index, which must be the same in planning and in the check."""
    results = allocenv.evaluate("task", against="greedy", limit=4, n_entities=(30, 100), n_slots=(3, 8))

    assert results.warnings == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "params"),
    [
        *((name, {}) for name in ("storage", "task", "budget", "voting")),
        ("storage", {"mode": "migration"}),
        *(("task", params) for params in ({"action": "entity"}, {"preset": "electric"}, {"arrivals": 0.5})),
        ("task/members", {"arrivals": 0.5}),
    ],
)
def test_no_built_in_observation_shows_the_future(name, params):
    problem = make_problem(name, **params)

    assert check_views(problem, instances_of(problem, "test", limit=2)) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "array"),
    [("task", "task_value"), ("budget", "rates"), ("budget", "lengths"), ("voting", "success_rate")],
)
def test_a_feature_that_shows_only_the_mean_of_the_future_is_found(name, array):
    class Averaging(PROBLEMS[name]):
        def extra_context_features(self, obs, state):
            return {"mean": state[array].mean()}

    notes = allocenv.check_problem(Averaging(), episodes=1)

    assert any("at step 0 changes with `resample_future`" in note for note in notes)
