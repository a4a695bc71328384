"""What a task of the benchmark fixes: its environment, its budget, its test instances and its anchors."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, NamedTuple

from allocenv.agents.run_code import Code, environment_code
from allocenv.core import Instance, Problem
from allocenv.core.instances.instance_sets import TEST_SEED, VALIDATION, sample_set
from allocenv.evaluation.inputs.setting import choose_setting
from allocenv.problems.environment_ids import environment_id
from allocenv.problems.registry import PROBLEMS, make_problem, spec_of
from allocenv.utils.hashing import fingerprint

# The two tracks. Training is the same for both, and sees only synthetic data.
SYNTHETIC = "synthetic"
REAL = "real"


class Variation(NamedTuple):
    """The instances of a test set under one of its variations."""

    params: Mapping[str, Any]  # those that the test set fixes
    problem: Problem  # sized to fit the instances
    instances: list[Instance]


@dataclass(frozen=True)
class TestSet:
    """The instances on which a task scores an agent.

    Args:
        size: the number of instances.
        params: the problem's parameters.
        instances: an instance set of the problem. Without one, they are sampled with seeds that training never uses.
        origin: where the data comes from, for pages.
        rule: the method that scores 1 on them, where that is not the task's.
        variations: further parameters. Every instance is played once with each of them.
    """

    __test__ = False  # tells pytest that this is no test

    size: int
    params: Mapping[str, Any] = field(default_factory=dict)
    instances: str | None = None
    origin: str = "synthetic"
    rule: str | None = None
    variations: Sequence[Mapping[str, Any]] = ({},)

    def load(self, problem_name: str) -> list[Variation]:
        """Return the problem and the instances for each variation. Raises MissingData without their files."""
        return [self._load_part(problem_name, {**self.params, **variation}) for variation in self.variations]

    def _load_part(self, problem_name: str, params: Mapping[str, Any]) -> Variation:
        if self.instances is None:
            problem = make_problem(problem_name, **params)
            instances = [instance for _, instance in sample_set("test", problem.sample_instance, TEST_SEED, self.size)]
            return Variation(params, problem.for_instances(instances), instances)

        if self.instances == VALIDATION:  # the named set may be shorter
            problem = make_problem(problem_name, **params)
            instances = problem.validation_instances(self.size)
            return Variation(params, problem.for_instances(instances), instances)

        setting = choose_setting(problem_name, params, self.instances, self.size, agent_groups={})
        return Variation(params, setting.problem, [instance for _, instance in setting.instances])


@dataclass(frozen=True)
class Task:
    """One task of the benchmark.

    Args:
        name: the name in tables and options.
        problem: the name of the problem.
        params: the problem's parameters in training.
        decisions: the training budget. A decision is one slot with its placement, whether chosen in one step or in two.
        naive: the method that scores 0.
        rule: the method that scores 1.
        test_sets: the test set of each track. Not every task has public data.
        handwritten: our best handwritten rule, where `rule` is a trained linear policy.
        search: the best method that we know among those that do not see the future, if one is above the rule.
        oracle: a method that sees the future, or something else that is hidden from agents.
        configs: the built-in config of an agent on this task, where that is not `PROBLEM/AGENT`. If `maskable_ppo` has
            one, every agent that is not named borrows it.
    """

    name: str
    problem: str
    params: Mapping[str, Any]
    decisions: int
    naive: str
    rule: str
    test_sets: Mapping[str, TestSet]
    handwritten: str | None = None
    search: str | None = None
    oracle: str | None = None
    configs: Mapping[str, str] = field(default_factory=dict)

    def rule_on(self, track: str) -> str:
        """Return the method that scores 1 on a track."""
        return self.test_sets[track].rule or self.rule

    def for_validation(self) -> Task:
        """Return the task with other instances of the same kind and number in place of its test sets.

        They are the problem's validation instances, unless the test set `NAME` has a twin `NAME_validation`.
        """
        test_set = self.test_sets[SYNTHETIC]
        twin = f"{test_set.instances}_{VALIDATION}"
        instances = twin if twin in spec_of(PROBLEMS[self.problem]).instance_sets else VALIDATION
        return replace(self, test_sets={SYNTHETIC: replace(test_set, instances=instances)})

    @property
    def is_for_validation(self) -> bool:
        """Whether it is a result of `for_validation`."""
        return (self.test_sets[SYNTHETIC].instances or "").endswith(VALIDATION)

    @property
    def key(self) -> str:
        """A hash of all that a score depends on. Scores with different keys cannot be compared."""
        test_sets = {
            track: (test.size, dict(test.params), test.instances, test.variations)
            for track, test in self.test_sets.items()
        }
        return fingerprint(repr((self.problem, dict(self.params), self.decisions, self.naive, self.rule, test_sets)))

    @cached_property
    def code(self) -> Code:
        """The fingerprint of the environment's code, by which an edit to a clone is noticed. It is read once."""
        return environment_code(self.problem)

    @property
    def environment(self) -> str:
        """The present id of its environment."""
        return environment_id(PROBLEMS[self.problem], self.params)
