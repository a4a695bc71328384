"""A hook that cannot be trusted is refused under its own name."""

import functools
import random
import runpy
import sys
from dataclasses import replace
from types import ModuleType

import numpy as np
import pandas as pd
import pytest

import allocenv
from allocenv.checker.hooks import validate_hooks
from allocenv.utils.errors import UserError
from tests.support.own_rules import COUNTING, RANDOM, SMALL, VM, RandomVM, Zones, with_hooks

SHARED = {}


def summing(self, s):
    self.total = getattr(self, "total", 0) + s.moves
    return self.total


def remembering_the_first(self, s):
    self.first = getattr(self, "first", s.n_vms)
    return np.abs(s.n_vms - self.first)


def remembering_the_peak(self, s):
    SHARED["peak"] = max(SHARED.get("peak", 0), s.pages_written)
    return {"peak": SHARED["peak"]}


def assigning(self, s):
    s.moves = 0


def changing_in_place(self, before, s):
    s.count[0] += 1


def data(values):
    return {"own_data": lambda self, s, rng: {"count": values}}


@pytest.mark.parametrize(
    ("name", "members", "message"),
    [
        ("vm", {"added_cost": lambda self, s: np.random.rand() < 1e-9}, "added_cost: it uses the global"),  # noqa: NPY002
        ("task", {"own_metrics": lambda self, s: {"noise": random.random()}}, "own_metrics: it uses the global"),
        ("budget", {"own_data": lambda self, s, rng: {"x": np.random.default_rng().random()}}, "own_data: .*random"),
        ("vm", {"added_cost": summing}, "added_cost: .*`next_data`"),
        ("vm", {"added_cost": remembering_the_first}, "added_cost: .*`next_data`"),
        ("storage", {"own_metrics": remembering_the_peak}, "own_metrics: .*`next_data`"),
        (
            "vm",
            {"own_data": lambda self, s, rng: setattr(self, "x", 1) or {}, "added_cost": lambda self, s: self.x},
            "added_cost: .*earlier call",
        ),
        ("vm", {"added_cost": assigning}, r"added_cost: `s\.moves` cannot be assigned"),
        ("vm", {**data([0]), "next_data": changing_in_place}, "next_data: the arrays of `s` cannot be changed"),
        ("vm", data([1, np.nan]), "own_data: .*'count', got NaN"),
        ("vm", data(["a", np.nan]), "own_data: .*'count', got NaN"),
        ("vm", data(pd.Series({"a": "north"}).reindex(["a", "b"])), "own_data: .*'count', got NaN"),
        ("vm", {**data(0), "next_data": lambda self, before, s: {"count": np.nan}}, "next_data: .*got NaN"),
        ("vm", {**data(0), "next_data": lambda self, before, s: {"count": [1, 2]}}, r"next_data: .*shape \(\)"),
        ("vm", {**data(0), "next_data": lambda self, before, s: {"moves": 1}}, "next_data: .*`own_data` has returned"),
        ("vm", {**data(0), "next_data": lambda self, before, s: None}, "next_data: expected a dictionary"),
        ("task", {"added_cost": lambda self, s: s.proposed_team.sum()}, "added_cost: only heuristics and features"),
        ("vm", {"forbidden": lambda self, s: s.n_vms > 1}, "forbidden: expected booleans"),
        ("vm", {"allowed": lambda self, s: 0}, "allowed: nothing calls"),
        ("vm", {**data(0), "extra_cost": lambda self, s: 0}, "extra_cost: nothing calls"),
    ],
)
def test_a_hook_that_cannot_be_trusted_is_named(name, members, message):
    SHARED.clear()
    problem = with_hooks(name, **members)

    with pytest.raises(UserError, match=rf"^Mine\.{message}"):
        validate_hooks(problem, *problem.validation_instances(2))


@pytest.mark.parametrize("problems", [RANDOM, COUNTING])
@pytest.mark.parametrize("name", SMALL)
def test_sound_hooks_pass_and_leave_the_global_generator_alone(name, problems):
    state = random.getstate(), np.random.get_state()[1].tolist()  # noqa: NPY002

    validate_hooks(problems[name](**SMALL[name]))

    assert (random.getstate(), np.random.get_state()[1].tolist()) == state  # noqa: NPY002


def test_a_cache_of_something_other_than_the_state_is_no_memory():
    class Cached(VM):
        @functools.cached_property
        def price(self):
            return 2.0

        def added_cost(self, s):
            return self.price * s.moves

    assert validate_hooks(Cached(**SMALL["vm"])) is None


class Summing(VM):
    added_cost = summing


@pytest.mark.slow
@pytest.mark.parametrize("command", ["check", "train", "evaluate", "watch"])
def test_each_command_refuses_it(command, fails):
    assert "Summing.added_cost: " in fails(command, f"{__name__}:Summing", "--set", "n_pms=6")


def test_an_error_in_a_hook_is_not_blamed_on_the_instance():
    problem = with_hooks("vm", own_data=lambda self, s, rng: {"x": int("one")})

    with pytest.raises(ValueError, match=r"^invalid literal"):
        validate_hooks(problem)


@pytest.mark.parametrize("hook", ["forbidden", "shape_reward"])
def test_a_hook_behind_the_problems_own_is_refused(hook):
    with pytest.raises(UserError, match=rf"Rules\.{hook}: nothing calls .* Name Rules first"):
        type("Mine", (VM, type("Rules", (), {hook: lambda self, s: 0})), {})


def test_of_two_combined_problems_neither_loses_its_hook():
    with pytest.raises(UserError, match=r"RandomVM\.forbidden: nothing calls this method, since Zones has one too"):
        type("Mine", (Zones, RandomVM), {})


@pytest.mark.parametrize(("indent", "message"), [(0, "outside the class"), (8, "indented into `own_metrics`")])
def test_a_hook_with_the_wrong_indentation_is_refused(indent, message, tmp_path, monkeypatch):
    lines = [
        "import allocenv",
        "class Mine(allocenv.PROBLEMS['vm']):",
        "    def own_metrics(self, s):",
        " " * 8 + "pass",
    ]
    (tmp_path / "indented.py").write_text("\n".join([*lines, " " * indent + "def added_cost(self, s): return 1"]))
    module = ModuleType("indented")
    vars(module).update(runpy.run_path(str(tmp_path / "indented.py"), run_name="indented"))
    monkeypatch.setitem(sys.modules, "indented", module)

    with pytest.raises(UserError, match=rf"Mine\.added_cost: .*{message}"):
        allocenv.make("indented:Mine")


@pytest.mark.parametrize("function", [allocenv.check_problem, allocenv.evaluate])
def test_a_class_in_place_of_a_problem_is_explained(function):
    with pytest.raises(UserError, match=r"Pass Zones\(\.\.\.\) instead"):
        function(Zones)


def test_a_series_in_an_edited_instance_is_named():
    day = allocenv.make_problem("task").sample_instance(np.random.default_rng(0))

    with pytest.raises(UserError, match=r"TaskInstance\.value, got a Series"):
        allocenv.make("task", source=[replace(day, value=pd.Series(day.value))])
