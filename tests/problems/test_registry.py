"""Making a problem by name, and the specs of a user's problems."""

import re
from dataclasses import dataclass, fields, replace

import pytest

import allocenv
from allocenv.problems.registry import PROBLEMS, REGISTRY, solvers_of, spec_of
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.utils.errors import UserError
from tests.support.toy_problem import Toy

COUNT_TYPE = r"<class 'int'>|int \| (tuple.*|None)"


def test_a_subclass_inherits_the_closest_spec():
    class Base(Toy): ...

    class Derived(Base): ...

    spec = allocenv.ProblemSpec(Base, solvers=lambda problem: {"mine": solvers_of(Toy())["first_fit"]})
    allocenv.register(spec)

    assert spec_of(Derived()) is spec
    assert list(solvers_of(Derived())) == ["random", "first_fit", "oracle_greedy", "mine"]
    assert "mine" not in solvers_of(Toy())


def test_a_subclass_of_a_built_in_problem_keeps_its_solvers():
    class MyVM(VMRescheduling): ...

    assert set(solvers_of(MyVM())) == set(solvers_of(VMRescheduling()))


def test_pretrained_agents_for_other_features_are_named():
    @dataclass(frozen=True)
    class OneMoreFeature(VMRescheduling):
        def extra_context_features(self, obs, state):
            return {"one": 1.0}

    allocenv.register(replace(spec_of(VMRescheduling), problem=OneMoreFeature))  # its baselines then play on itself

    with pytest.raises(ValueError, match="two_stage was trained with other features"):
        allocenv.evaluate(OneMoreFeature(n_pms=4), against="two_stage", limit=1)


def test_an_unknown_parameter_is_refused_with_a_hint():
    with pytest.raises(UserError, match=r"vm has no parameter n_pm \(did you mean `n_pms`\?\)"):
        allocenv.make_problem("vm", n_pm=5)


@pytest.mark.parametrize("name", REGISTRY)
@pytest.mark.parametrize("value", [2.5, float("nan")])
def test_a_count_must_be_a_whole_number(name, value):
    counts = [field.name for field in fields(PROBLEMS[name]) if re.fullmatch(COUNT_TYPE, str(field.type))]

    assert counts
    for count in counts:
        with pytest.raises(UserError, match=f"{count}: expected a whole number"):
            allocenv.make_problem(name, **{count: value})


def test_a_whole_float_is_taken_as_a_count():
    n_pms = allocenv.make_problem("vm", n_pms=12.0).n_pms

    assert (n_pms, type(n_pms)) == (12, int)
