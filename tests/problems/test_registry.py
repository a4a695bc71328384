"""Specs of a user's problems."""

from dataclasses import dataclass, replace

import pytest

import allocenv
from allocenv.problems.registry import solvers_of, spec_of
from allocenv.problems.vm.problem import VMRescheduling
from tests.support.toy_problem import Toy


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
