"""A problem of one's own: the file that the README shows has environments, training and the whole command line."""

import json
import re

import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env

import allocenv
from allocenv.agents.training.baselines import start_baselines
from allocenv.agents.training.validation import Validation, validation_score
from allocenv.core.batch import Batch
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import SolverSpec
from allocenv.planner import run_portfolio
from allocenv.problems.registry import solvers_of
from allocenv.utils.hashing import fingerprint
from tests.support.paths import DOCS

README = (DOCS / "problems.md").read_text()
NAME = "packing:Packing"


@pytest.fixture
def packing(tmp_path, monkeypatch):
    """The README's file in the working folder."""
    (code,) = re.findall(r"```python\n(from dataclasses.*?)```", README, re.S)
    (tmp_path / "packing.py").write_text(code)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    return allocenv.make_problem(NAME, n_items=8, n_bins=6)


def test_it_is_an_environment(packing):
    check_env(allocenv.make(packing), skip_render_check=True)
    batch = Batch(packing, 2)
    batch.load([np.full(8, 0.5)] * 2)
    outcome = batch.step(np.array([[0, 0], [0, 6]]))
    assert outcome.illegal.tolist() == [False, True]
    assert outcome.rewards.tolist() == [0, -1]  # a bin for an item
    assert batch.step(np.array([[0, 0], [0, 0]])).rewards.tolist() == [1, 0]  # the second item needs no bin
    assert batch.placement_mask(np.zeros(2)).tolist() == [[False] + [True] * 5, [True] * 6]


def test_it_has_the_whole_command_line(packing, cli, tmp_path):
    assert "as few bins as possible" in cli("list", NAME)[1]
    brief = ("--set", "train.total_steps=64", "--set", "train.n_envs=2", "--set", "agent_params.n_steps=32")
    status, out, err = cli("train", NAME, *brief, "--set", "params.n_items=8", "--no-progress")
    assert status == 0, err
    run = re.search(r"Finished: (\S+)", out)[1]
    status, out, _ = cli("evaluate", NAME, "--agent", run, "--limit", 2, "--out", "here")
    assert status == 0
    assert "bins used, lower is better" in out
    judged = json.loads((tmp_path / "here" / "results.json").read_text())["fingerprints"]
    chosen_by = {fingerprint(each) for each in Validation(packing).instances}
    assert judged
    assert not chosen_by & set(judged.values())
    (code,) = re.findall(r"```python\n(import numpy.*?)```", README, re.S)
    (tmp_path / "fitting.py").write_text(code)  # extends the problem, so the agent fits, and the results are joined
    one = ("evaluate", "fitting:FitPacking", "--agent", run, "--against", "best_fit", "--limit", 2)
    status, out, err = cli(*one, "--instances", "test")
    assert status == 0, err
    assert "test-v1: 2 instances" in out
    assert cli(*one, "--out", "there")[0] == 0
    status, out, _ = cli("compare", "here", "there", run, "--latex", "table.tex")
    assert status == 0
    assert "\noracle\\_planner & oracle & " in (tmp_path / "table.tex").read_text()
    assert out.count("bins used, lower is better") == 1
    methods = re.findall(r"^ +(\w+) +\d", out, re.M)
    assert sorted(methods) == ["best_fit", "first_fit", "greedy", "oracle_planner", "random"]


def test_the_portfolio_plans_an_instance_as_the_page_shows(packing):
    (code,) = re.findall(r"```python\n(import allocenv\n.*?)```", README, re.S)
    variables = {}
    exec(code, variables)

    result = variables["result"]
    assert result.solution.objective < result.start == 30
    assert len(result.solution.actions) == 30


def plan_late(module):
    problem = allocenv.make_problem(f"{module}:Late")
    return run_portfolio(problem, problem.sample_instance(np.random.default_rng(0)), solvers_of(problem), seconds=0.2)


@pytest.mark.wall_clock
def test_a_solver_of_ones_own_joins_the_general_heuristics(packing, cli, tmp_path, caplog):
    (code,) = re.findall(r"```python\n(import numpy.*?)```", README, re.S)
    (tmp_path / "fitting.py").write_text(code)
    status, out, err = cli("evaluate", "fitting:FitPacking", "--limit", 1, "--seconds", 0.05)
    assert status == 0, err
    assert not caplog.messages  # such as that a solver failed, when it only had too little time to warm up
    assert all(name in out for name in ("best_fit", "greedy", "first_fit", "oracle_planner"))


def test_a_plan_that_leaves_the_episode_unfinished_is_none(monkeypatch, tmp_path):
    """Late work costs nothing until it is assigned: doing nothing would be the best plan."""
    (tmp_path / "late.py").write_text(LATE)
    monkeypatch.syspath_prepend(str(tmp_path))
    result = plan_late("late")
    assert (result.start, result.solution.objective, len(result.solution.actions)) == (0, 3, 3)
    assert not result.cut_off


def test_who_does_not_finish_is_never_the_best_agent_nor_a_reference(monkeypatch, tmp_path):
    (tmp_path / "idler.py").write_text(LATE)
    monkeypatch.syspath_prepend(str(tmp_path))
    validation = Validation(allocenv.make_problem("idler:Late"), 2)
    idle, legal = (validation(lambda batch, slot=slot: np.full((batch.n, 2), slot)) for slot in (9, 0))
    assert idle["objective"] < legal["objective"]
    assert validation_score(legal) < validation_score(idle)
    idle_solver = SolverSpec(PolicySolver(lambda *_: lambda batch: np.full((batch.n, 2), 9)), "quick")
    kind = type("Idle", (type(validation.problem),), {})
    allocenv.register(allocenv.ProblemSpec(kind, solvers=lambda problem: {"idle": idle_solver}))
    *_, lines = start_baselines(Validation(kind(), 2))
    assert [line["objective"] for line in lines.values()] == [3.0]


@pytest.mark.parametrize(
    ("module", "right", "wrong", "n_actions"),
    [("too_few_steps", "max_steps = 5", "max_steps = 2", 2), ("never_over", "state.done[b] == 3", "False", 5)],
)
def test_a_plan_is_marked_if_the_episode_cannot_be_finished(monkeypatch, tmp_path, module, right, wrong, n_actions):
    (tmp_path / f"{module}.py").write_text(LATE.replace(right, wrong))
    monkeypatch.syspath_prepend(str(tmp_path))

    result = plan_late(module)
    assert result.cut_off
    assert len(result.solution.actions) == n_actions


def test_a_cost_that_is_not_a_number_is_refused(monkeypatch, tmp_path):
    (tmp_path / "nan_cost.py").write_text(LATE.replace("float(state.done[b])", "float('nan')"))
    monkeypatch.syspath_prepend(str(tmp_path))

    with pytest.raises(ValueError, match=r"Late\.cost: expected a number, got nan"):
        plan_late("nan_cost")


def test_a_state_that_does_not_count_its_steps_is_refused_at_the_start(fails, monkeypatch, tmp_path):
    code = LATE.replace("    steps: np.ndarray\n", "").replace("State(np.zeros(n, int), ", "State(")
    (tmp_path / "uncounted.py").write_text(code)
    monkeypatch.syspath_prepend(str(tmp_path))
    assert "Late.allocate_state: the state needs a field `steps`" in fails("evaluate", "uncounted:Late")


LATE = """
from dataclasses import dataclass
from typing import NamedTuple
import numpy as np
from allocenv import Problem, Sizes

class State(NamedTuple):
    done: np.ndarray
    steps: np.ndarray

@dataclass(frozen=True)
class Late(Problem):
    minimises = "cost"
    sizes = property(lambda self: Sizes(1, 2, 1, slot_features=1, bin_features=1, context=1))
    max_steps = 5
    sample_instance = lambda self, rng: 3
    allocate_state = lambda self, n: State(np.zeros(n, int), np.zeros(n, int))
    is_over = lambda self, state, b: state.done[b] == 3
    cost = lambda self, state, b: float(state.done[b])

    def reset_row(self, state, b, instance):
        state.done[b] = state.steps[b] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        out[lo:hi] = True

    def act(self, state, b, slot, placement):
        state.done[b] += 1

    def observe(self, state, out, lo, hi):
        out.slot_mask[lo:hi] = True
"""


def test_what_is_no_problem_is_refused(packing, fails, tmp_path):
    (tmp_path / "plain.py").write_text(LATE.replace("@dataclass(frozen=True)", ""))
    assert "write @dataclass(frozen=True) above class Late" in fails("evaluate", "plain:Late")
    assert "expected a subclass of allocenv.Problem" in fails("list", "packing:State")
    assert "No module named 'pecking'" in fails("list", "pecking:Packing")
