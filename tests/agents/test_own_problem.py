"""A user's own problem, such as the one in the tutorial, gets environments, training and all commands."""

import json
import re
from importlib import import_module
from pathlib import Path

import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env

import allocenv
from allocenv.agents.training.baselines import start_baselines
from allocenv.agents.training.validation import Validation, ValidationRank
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import PolicySolver
from allocenv.core.solving.solver import SolverSpec
from allocenv.planner import run_portfolio
from allocenv.problems.registry import solvers_of
from allocenv.utils.hashing import fingerprint
from tests.support.paths import DOCS, ROOT

PAGES = ("tutorials/own_problem", "how_to/benchmark_files", "how_to/fast_problems", "reference/problems")
GUIDE = "".join((DOCS / f"{page}.md").read_text("utf-8") for page in PAGES)
FILES = dict(re.findall(r" as\s`(\w+\.py)`.*?```python\n(.*?)```", GUIDE, re.S))
FILES |= {
    f"{name}.py": (ROOT / "allocenv" / "examples" / f"{name}.py").read_text("utf-8")
    for name in ("assignment", "two_ahead", "batched", "knapsack")
}
RESULTS_CODE, PLANNING_CODE = re.findall(r"```python\n(import allocenv\n.*?)```", GUIDE, re.S)

PACKING = "packing:Packing"
FIT_PACKING = "fitting:FitPacking"  # a subclass with a solver of its own
EIGHT_ITEMS = ("--set", "n_items=8")
SMALL_UPDATES = ("--set", "agent_params.n_steps=32", "--set", "agent_params.batch_size=64")
SHORT_TRAINING = ("--set", "train.total_steps=64", "--set", "train.n_envs=2", *SMALL_UPDATES)

# Three jobs must be done, and each adds 1 to the cost. An unfinished episode thus looks better than any plan.
LATE_CODE = """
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
    is_over = lambda self, state, row: state.done[row] == 3
    cost = lambda self, state, row: float(state.done[row])

    def reset_row(self, state, row, instance):
        state.done[row] = state.steps[row] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        out[lo:hi] = True

    def act(self, state, row, slot, placement):
        state.done[row] += 1

    def observe(self, state, out, lo, hi):
        out.slot_mask[lo:hi] = True
"""


@pytest.fixture(autouse=True)
def _example_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setattr("sys.dont_write_bytecode", True)  # `fails` checks that no file is written

    for name, code in FILES.items():
        Path(name).write_text(code)
    Path("late.py").write_text(LATE_CODE)


@pytest.fixture
def packing():
    return allocenv.make_problem(PACKING, n_items=8)


@pytest.fixture
def run(succeeds):
    """The folder of a short training run on eight items."""
    out = succeeds("train", PACKING, *SHORT_TRAINING, "--set", "params.n_items=8", "--no-progress")
    return re.search(r"Saved in (\S+)\. Next", out)[1]


def illegal_policy(batch):
    return np.full((batch.n, 2), 9)


def legal_policy(batch):
    return np.zeros((batch.n, 2), int)


def test_the_problem_is_a_gymnasium_environment(packing):
    check_env(allocenv.make(packing), skip_render_check=True)


def test_the_default_step_checks_the_mask_and_rewards_the_decrease_in_cost():
    batch = Batch(allocenv.make_problem("batched:Packing", n_items=8, n_bins=6), 2)
    batch.load([np.full(8, 50)] * 2)

    first_step = batch.step(np.array([[0, 0], [0, 6]]))
    assert first_step.illegal.tolist() == [False, True]
    assert first_step.rewards.tolist() == [0, -1]  # one item less is waiting, but one more bin is used

    second_step = batch.step(np.array([[0, 0], [0, 0]]))
    assert second_step.rewards.tolist() == [1, 0]  # row 0's second item needs no new bin
    assert batch.placement_mask(np.zeros(2)).tolist() == [[False] + [True] * 5, [True] * 6]


@pytest.mark.slow
def test_the_guide_leads_from_a_file_to_its_plan():
    Path("files").mkdir()
    Path("files/c05100.txt").write_text("2 3  1 9 1  9 2 9  5 5 5  5 5 5  10 5")

    (note,) = allocenv.check_problem("assignment:Assignment", episodes=2)
    assert "are dead ends" in note

    variables = {}
    exec(RESULTS_CODE, variables)

    assert variables["state"].worker_of.tolist() == [0, 1, 0]
    assert variables["results"].best_known == {"c05100": 1931}


def test_list_shows_the_problems_docstring(succeeds):
    assert "as few bins as possible" in succeeds("list", PACKING)
    assert "n_items=" in succeeds("list", PACKING)


@pytest.mark.slow
def test_a_run_is_evaluated_and_compared_on_the_problem_and_its_subclass(run, packing, succeeds):
    evaluation = ("--agent", run, *EIGHT_ITEMS, "--limit", 2)
    assert "bins used ↓" in succeeds("evaluate", PACKING, *evaluation, "--out", "base")

    test_fingerprints = set(json.loads(Path("base/results.json").read_text())["fingerprints"].values())
    assert test_fingerprints
    assert test_fingerprints.isdisjoint(map(fingerprint, Validation(packing).instances))

    out = succeeds("evaluate", FIT_PACKING, *evaluation, "--against", "best_fit", "--out", "subclass")
    assert "2 instances of test-v1" in out

    # The instances are the same, but a subclass is another problem, and keeps its own table.
    out = succeeds("compare", "base", "subclass", run, "--details", "--latex", "table.tex")
    assert "first_fit" in out
    assert "best_fit" in out

    latex = Path("table.tex").read_text()
    assert latex.count(r"\begin{tabular}") == 2
    assert latex.startswith(f"% {PACKING}: bins used ↓, on 2 instances")
    assert "\nfirst\\_fit &  &  & $" in latex  # it has neither seeds nor decisions


@pytest.mark.wall_clock
def test_a_custom_solver_joins_the_general_heuristics(succeeds, caplog):
    out = succeeds("evaluate", "batched:FitPacking", "--against", "all", "--limit", 1, "--seconds", 0.05)

    assert all(name in out for name in ("best_fit", "oracle_greedy", "first_fit", "oracle_planner"))
    assert not caplog.messages  # no solver is reported as failed because its warm-up was short


def test_a_report_chooses_the_main_baselines_and_a_bound_is_printed():
    results = allocenv.evaluate(FIT_PACKING, limit=2)

    assert results.kinds == {"first_fit": "naive", "best_fit": "heuristic"}
    assert all(0 < results.bounds[row.instance] <= row.objective for row in results.rows)
    assert "Bound: no method can have a mean objective below" in results.to_markdown()


def test_an_unfinished_episode_is_never_the_best_checkpoint():
    validation = Validation(allocenv.make_problem("late:Late"), 2)

    unfinished = validation(illegal_policy)
    finished = validation(legal_policy)

    assert unfinished["objective"] < finished["objective"]
    assert ValidationRank.of(finished) < ValidationRank.of(unfinished)


def test_a_solver_that_leaves_episodes_unfinished_is_no_training_baseline():
    class LateWithSolver(allocenv.PROBLEMS["late:Late"]):
        pass

    idle_solver = SolverSpec(PolicySolver(lambda problem, rng: illegal_policy), "quick")
    allocenv.register(allocenv.ProblemSpec(LateWithSolver, solvers=lambda problem: {"idle": idle_solver}))

    *_, baselines = start_baselines(Validation(LateWithSolver(), 2))

    assert {metrics["objective"] for metrics in baselines.metrics.values()} == {3.0}


def test_a_name_that_is_not_a_problem_is_refused(fails):
    Path("plain.py").write_text(LATE_CODE.replace("@dataclass(frozen=True)", ""))

    assert "write @dataclass(frozen=True) above class Late" in fails("list", "plain:Late")
    assert "expected a subclass of allocenv.Problem" in fails("list", "batched:State")
    assert "No module named 'pecking'" in fails("list", "pecking:Packing")


# Planning


def plan_late(module):
    problem = allocenv.make_problem(f"{module}:Late")
    instance = problem.sample_instance(np.random.default_rng(0))
    return run_portfolio(problem, instance, solvers_of(problem), seconds=0.2)


def test_the_portfolio_plans_an_instance_as_the_guide_shows():
    variables = {}
    exec(PLANNING_CODE, variables)

    result = variables["result"]
    assert result.start == 0 < result.solution.objective < 15
    assert len(result.solution.actions) == 30


def test_a_plan_must_finish_the_episode():
    result = plan_late("late")

    assert result.start == 0
    assert result.solution.objective == len(result.solution.actions) == 3
    assert not result.cut_off


@pytest.mark.parametrize(
    ("module", "correct_code", "wrong_code", "n_actions"),
    [("too_few_steps", "max_steps = 5", "max_steps = 2", 2), ("never_over", "state.done[row] == 3", "False", 5)],
)
def test_a_plan_is_marked_if_the_episode_cannot_be_finished(module, correct_code, wrong_code, n_actions):
    Path(f"{module}.py").write_text(LATE_CODE.replace(correct_code, wrong_code))

    result = plan_late(module)

    assert result.cut_off
    assert len(result.solution.actions) == n_actions


def test_a_cost_that_is_not_a_number_is_refused():
    Path("nan_cost.py").write_text(LATE_CODE.replace("float(state.done[row])", "float('nan')"))

    with pytest.raises(ValueError, match=r"Late\.cost: expected a number, got nan"):
        plan_late("nan_cost")


def test_a_state_that_does_not_count_its_steps_is_refused_at_the_start(fails):
    code = LATE_CODE.replace("    steps: np.ndarray\n", "").replace("State(np.zeros(n, int), ", "State(")
    Path("uncounted.py").write_text(code)

    assert "Late.allocate_state: the state needs a field `steps`" in fails("evaluate", "uncounted:Late")


@pytest.mark.slow
def test_the_graph_of_the_guide_passes_the_check_and_trains(succeeds):
    (command,) = re.findall(r"^allocenv (train batched.*) --steps", GUIDE, re.M)
    allocenv.check_problem(allocenv.make_problem("batched:GraphPacking", n_items=8), episodes=2)

    out = succeeds(*command.split(), *SHORT_TRAINING, *EIGHT_ITEMS, "--set", "train.figures=false", "--no-progress")
    agent = allocenv.load(re.search(r"Saved in (\S+)\. Next", out)[1] + "/checkpoints/last")
    obs, _ = agent.make_env().reset(seed=0)

    assert agent.weights["shortcut"].all()  # it starts at zero
    assert obs["action_mask"][agent.predict(obs)[0]]


@pytest.mark.slow
@pytest.mark.parametrize("file_name", FILES)
def test_every_problem_in_the_files_of_the_guides_passes_the_check_without_a_note(file_name):
    """The files are found in the pages, so that none can be written here and then never run."""
    module = import_module(Path(file_name).stem)
    classes = [member for member in vars(module).values() if isinstance(member, type)]
    problem_classes = [
        cls for cls in classes if issubclass(cls, allocenv.Problem) and cls.__module__ == module.__name__
    ]

    notes = [note for cls in problem_classes for note in allocenv.check_problem(cls(), episodes=2)]

    assert problem_classes
    assert [note for note in notes if "are dead ends" not in note] == []  # the example explains that one
