"""Methods that read the future, or were trained on the evaluation instances, are caught."""

from dataclasses import dataclass

import numpy as np
import pytest

from allocenv.agents.training_data import trained_on
from allocenv.core.solver import Solution
from allocenv.evaluation.leakage import NOT_REPRODUCIBLE, READS_THE_FUTURE, leakage_warnings, reads_the_future
from allocenv.evaluation.runner import evaluate_method, from_policy, with_time_limit
from allocenv.heuristics import first_fit, random_legal
from allocenv.problems.registry import PROBLEMS, solvers_of
from allocenv.utils.hashing import fingerprint
from tests.support.toy_problem import Toy


@dataclass(frozen=True)
class Weather(Toy):
    """The toy with a third number in each instance, tomorrow's weather, which nothing shows."""

    def sample_instance(self, rng):
        return rng.integers(1, 3, 3)

    def reset_row(self, state, row, instance):
        super().reset_row(state, row, instance[:2])

    def for_instances(self, instances):
        return self

    def resample_future(self, instance, rng):
        return np.array([*instance[:2], 3 - instance[2]])


FINE, STORM = np.array([2, 1, 1]), np.array([2, 1, 2])


def peeking(problem, instance, rng):
    """Looks at the weather before it chooses the bin."""
    return Solution(np.array([[0, instance[2] - 1]], np.int32), 0.0)


def test_a_method_that_uses_hidden_data_is_caught():
    assert reads_the_future(Weather(), [FINE], peeking)
    assert leakage_warnings(Weather(), [FINE, STORM], {"peek": peeking}) == {"peek": READS_THE_FUTURE}


def test_a_method_that_uses_only_observations_passes():
    methods = {"first_fit": from_policy(lambda rng: first_fit), "random": from_policy(random_legal)}
    assert leakage_warnings(Weather(), [FINE, STORM], methods) == {}


def test_an_irreproducible_method_gets_its_own_warning():
    elsewhere = np.random.default_rng(0)

    def drawing(problem, instance, rng):
        return Solution(np.array([[int(elsewhere.integers(3)), 0] for _ in range(8)], np.int32), 0.0)

    assert leakage_warnings(Weather(), [FINE], {"x": drawing}) == {"x": NOT_REPRODUCIBLE}


def test_oracles_are_exempt():
    assert leakage_warnings(Weather(), [FINE], {"oracle_peek": peeking}) == {}


def test_a_method_may_react_to_what_it_has_observed():
    # Item 0 goes where it always goes; then bins look otherwise, and so does what is done next.
    class Telling(Weather):
        def step(self, state, actions, out, lo, hi):
            super().step(state, actions, out, lo, hi)
            state.room[0, 1] = self.__dict__["weather"]

        def reset_row(self, state, row, instance):
            super().reset_row(state, row, instance)
            self.__dict__["weather"] = instance[2]

        def for_instances(self, instances):
            return Telling()

    def waiting(problem, instance, rng):
        return Solution(np.array([[0, 0], [1, instance[2] - 1]], np.int32), 0.0)

    assert not reads_the_future(Telling(), [FINE], waiting)


def test_a_problem_without_hidden_data_has_no_leakage():
    assert not reads_the_future(Toy(), [FINE[:2]], peeking_blindly)


def peeking_blindly(problem, instance, rng):
    return Solution(np.array([[0, instance[0] - 1]], np.int32), 0.0)


def test_a_plan_that_the_environment_refuses_is_found_by_its_replay():
    row = evaluate_method(
        Toy(), "one", np.array([1, 0]), "x", lambda *_: Solution(np.array([[0, 1]], np.int32), -9.0), None
    )
    assert not row.legal
    assert row.objective == 0


def test_training_on_the_evaluation_instances_is_caught():
    @dataclass(frozen=True)
    class Few(Toy):
        first: int = 0

        def sample_instance(self, rng):
            return np.array([1, 1 + int(rng.integers(3)) + 10 * self.first])

    evaluated = [np.array([1, 2]), np.array([1, 3])]
    assert trained_on(Toy(), Few(), evaluated, seed=0)
    assert not trained_on(Toy(), Few(first=1), evaluated, seed=0)


@pytest.mark.parametrize("name", PROBLEMS)
def test_training_samples_no_instance_of_the_default_set(name):
    problem = PROBLEMS.find(name)()
    assert not trained_on(problem, problem, [instance for _, instance in problem.instance_set("test")], seed=0)


@pytest.mark.parametrize(
    ("name", "other"),
    [
        ("storage", "validation"),
        ("task", "training"),
        ("budget", "validation"),
        ("voting", "validation"),
        pytest.param("vm", "validation", marks=pytest.mark.data),
    ],
)
def test_evaluation_and_tuning_sets_are_disjoint(name, other):
    problem = PROBLEMS.find(name)()
    evaluated, tuning = (
        {fingerprint(instance) for _, instance in problem.instance_set(set_name)} for set_name in ("default", other)
    )
    assert not evaluated & tuning


@pytest.mark.parametrize(
    ("name", "params"),
    [("storage", {}), ("task", {}), ("task", {"action": "entity"}), ("budget", {}), ("voting", {})],
)
def test_rules_that_know_only_the_present_pass_in_every_problem_with_a_future(name, params):
    problem = PROBLEMS.find(name)(**params)
    chosen = [instance for _, instance in list(problem.instance_set("test"))[:1]]
    quick = {
        key: with_time_limit(entry.solver, 0.2)
        for key, entry in solvers_of(problem).items()
        if entry.role == "quick" or entry.reference
    }
    assert leakage_warnings(problem.for_instances(chosen), chosen, quick) == {}


@pytest.mark.parametrize("name", ["storage", "task", "budget", "voting"])
def test_a_resampled_future_differs_but_starts_the_same(name):
    problem = PROBLEMS.find(name)()
    instance = next(instance for _, instance in problem.instance_set("test"))
    other = problem.resample_future(instance, np.random.default_rng(0))
    assert fingerprint(other) != fingerprint(instance)
    obs = [one_observation(problem, variant) for variant in (instance, other)]
    assert all(np.array_equal(a, b) for a, b in zip(*obs, strict=True))


def one_observation(problem, instance):
    from allocenv.core.batch import Batch

    batch = Batch(problem.for_instances([instance]), 1)
    batch.load([instance])
    return batch.observe()
