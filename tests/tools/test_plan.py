"""`allocenv.plan` does what the command `plan` does, for every problem that can plan."""

import inspect
import re
from pkgutil import resolve_name

import pytest
import typer

import allocenv
from allocenv.cli.app import app
from allocenv.core.solving.replay import replay
from allocenv.problems.registry import REGISTRY
from allocenv.tools.registry import PLANNERS
from allocenv.utils.errors import UserError

OPTIONS = {
    "vm": {"seconds": 0.2, "max_moves": 3},
    "storage": {"stack": "lvm", "fast": 0.2},
    "missions": {"seconds": 0.1, "horizon": 300},
    "budget": {"total": 6, "group": 3},
}
GENERATOR_OPTIONS = {"vm": ("--machines", 12), "storage": ("--requests", 1200), "missions": ()}
SEARCH_TIME = re.compile(r"[\d.]+ s\.$", re.MULTILINE)


@pytest.fixture
def input_file(cli, tmp_path):
    """Return a function that writes an input file. Its suffix does not reveal the format."""

    def write(problem):
        path = tmp_path / ("input.json" if problem == "storage" else "input.csv")
        if problem == "budget":
            path.write_text("prompt_id,correct,rollouts\neasy,8,8\nhard,2,8\n")
        else:
            status, _, _ = cli("data", "generate", problem, "--out", path, *GENERATOR_OPTIONS[problem])
            assert status == 0
        return path

    return write


def plan_command(problem):
    return typer.main.get_command(app).get_command(None, "plan").get_command(None, problem)


@pytest.mark.parametrize("problem", PLANNERS)
def test_the_function_has_the_options_and_defaults_of_the_command(problem):
    parameters = dict(inspect.signature(resolve_name(PLANNERS[problem])).parameters)
    del parameters["on_progress"]
    options = {option.name: option for option in plan_command(problem).params}

    assert parameters.keys() == options.keys()
    for name, option in options.items():
        if not option.required and name != "out":
            assert parameters[name].default == option.default, name


@pytest.mark.slow
@pytest.mark.parametrize("problem", PLANNERS)
def test_the_function_is_silent_and_returns_the_report_of_the_command(problem, input_file, cli, capsys, tmp_path):
    path = input_file(problem)

    plan = allocenv.plan(problem, path, **OPTIONS[problem])
    assert capsys.readouterr() == ("", "")
    assert list(tmp_path.iterdir()) == [path]

    flags = [f"--{name.replace('_', '-')}={value}" for name, value in OPTIONS[problem].items()]
    status, out, _ = cli("plan", problem, "--input", path, "--out", "plan", *flags)
    report, _, file_names = out.partition("\nWritten: ")
    assert status == 0
    assert SEARCH_TIME.sub("", str(plan)) == SEARCH_TIME.sub("", report)

    saved_plan = allocenv.plan(problem, path, out="plan", **OPTIONS[problem])
    assert ", ".join(map(str, saved_plan.files)) == file_names.strip()


@pytest.mark.slow
def test_the_solution_of_a_vm_plan_reaches_its_objective_in_the_environment(input_file):
    plan = allocenv.plan("vm", input_file("vm"), seconds=0.2)
    episode = replay(plan.planned.problem, plan.planned.cluster, plan.solution.actions)

    assert plan.solution.objective < plan.start
    assert not episode.illegal.any()
    assert episode.costs[-1] == pytest.approx(plan.solution.objective)


@pytest.mark.slow
def test_a_repeatable_option_takes_a_single_name(input_file):
    plan = allocenv.plan("vm", input_file("vm"), seconds=0.2, drain="pm_1")
    assert list(plan.document.drain) == ["pm_1"]


@pytest.mark.parametrize("problem", PLANNERS)
def test_a_missing_file_is_named(problem):
    with pytest.raises(UserError, match=r"nowhere\.json"):
        allocenv.plan(problem, "nowhere.json", **OPTIONS[problem])


@pytest.mark.parametrize(
    ("problem", "options", "message"),
    [
        ("vm", {"max_move": 3}, "has no option `max_move` (did you mean `max_moves`?)"),
        ("vm", {"seconds": "5s"}, "`seconds`: expected a positive number"),
        ("vm", {"export": "kubectl"}, "`export`: requires `out`"),
        ("vm", {"overcommit": 0}, "--overcommit: expected 1 to 1000, got 0"),
        ("storage", {"seconds": 1}, "`plan storage` has no option `seconds`"),
        ("task", {}, "one of vm, storage, missions, budget; got 'task'"),
        (object(), {}, "call `allocenv.planner.run_portfolio`"),
    ],
)
def test_a_wrong_call_is_refused_before_the_file_is_read(problem, options, message):
    with pytest.raises(UserError, match=re.escape(message)):
        allocenv.plan(problem, "nowhere.json", **options)


@pytest.mark.parametrize("problem", sorted(REGISTRY.keys() - PLANNERS.keys()))
def test_a_problem_that_cannot_plan_has_no_command(problem, fails):
    assert plan_command(problem) is None
    assert "one of vm, storage, missions, budget" in fails("plan", problem, "--input", "mission.json")
