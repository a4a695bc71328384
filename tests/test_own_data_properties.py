"""Properties of the whole path through a user's own files: `train --input`, `--init`, resume, `evaluate` and `compare`.

The properties of the recommendation are in `tests/evaluation/test_recommendation.py`.
"""

import re
import shlex
import shutil
from contextlib import contextmanager
from dataclasses import replace
from itertools import pairwise, product
from pathlib import Path
from tempfile import mkdtemp

import numpy as np
import pytest
from hypothesis import HealthCheck, Phase, example, given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.agents.config import RunConfig, config_names, find_config, format_assignments
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.config.overrides import apply_override, flatten_tables
from allocenv.agents.config.toml import format_toml
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.agents.loading.export import export_run
from allocenv.cli.options import parse_settings
from allocenv.evaluation.analysis.advice import describe_recommendation
from allocenv.evaluation.analysis.recommendation import recommend
from allocenv.evaluation.running.job import BUILT_IN_PREFIX
from allocenv.problems.registry import PROBLEMS, built_in_names, split_form
from allocenv.tools.registry import planners_params
from tests.support import own_inputs
from tests.support.own_inputs import BRIEF

every_problem = pytest.mark.parametrize("problem", built_in_names())

#: What keeps the episodes of each problem short.
SHORT_EPISODES = {
    "vm": {"max_moves": 2},
    "storage": {"episode": 20},
    "storage/migration": {"episode": 20},
    "task": {"step_limit": 20},
    "task/members": {"step_limit": 20},
    "missions": {},
    "budget": {"passes": 0.25},
    "budget/rounds": {"updates": 2},
    "voting": {"budget": 2},
}

names = st.from_regex(r"[a-zé][a-z0-9 ,.=é-]{0,8}[a-z0-9]", fullmatch=True).map("my {}".format)


#: Examples that train take seconds. `.ci/run` has those that are written out, and `.ci/full` draws further ones.
written_or_drawn = pytest.mark.parametrize(
    "phase", [Phase.explicit, pytest.param(Phase.generate, marks=pytest.mark.long)], ids=["written", "drawn"]
)


def examples(number, phase=Phase.generate):
    """Return the settings for so many examples. Each has a folder of its own, and is too slow to shrink."""
    unchecked = [HealthCheck.function_scoped_fixture, HealthCheck.too_slow]
    return settings(max_examples=number, phases=[phase], suppress_health_check=unchecked)


@pytest.fixture(autouse=True)
def _small_evaluations(monkeypatch):
    monkeypatch.setattr("allocenv.evaluation.inputs.setting.BUILT_IN_TEST_INSTANCES", 0)
    monkeypatch.setattr("allocenv.problems.budget.problem.INSTANCES_PER_SET", 3)
    monkeypatch.setattr("allocenv.evaluation.running.run.draw_pictures", lambda *arguments: [])


@contextmanager
def in_new_folder(parent):
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(mkdtemp(dir=parent))
        yield


def write_input(problem, path, seed=0):
    """Write the problem's kind of input: a log or a trace as a file, and six snapshots or days as a folder."""
    name, _ = split_form(problem)
    if name == "storage":
        return own_inputs.write_trace(path, n_requests=300, seed=seed)
    if name in ("budget", "voting"):
        return (own_inputs.write_log if name == "budget" else own_inputs.write_samples)(path, seed=seed)

    writers = {
        "vm": own_inputs.write_clusters,
        "task": own_inputs.write_task_files,
        "missions": own_inputs.write_days,
        "budget/rounds": own_inputs.write_runs,
    }
    return writers[name](path, range(10 * seed, 10 * seed + 6))


def train(problem, data, changes=(), **options):
    overrides = BRIEF | SHORT_EPISODES[problem] | dict(changes)
    return allocenv.train(problem, input=data, overrides=overrides, progress=False, **options)


def figures_of(result):
    (results,) = result.evaluations.values()
    return result.best.validation, [row.objective for row in results.rows], results.origin


def planned(config, overrides, data=None):
    """Return the config with which `train` would start, apart from its name."""
    return replace(adapt(ConfigLayers.read(config, overrides), data, planners_params).config, name="")


@pytest.mark.slow
@every_problem
@written_or_drawn
def test_renaming_or_moving_the_data_changes_no_figure(problem, phase, tmp_path):
    with in_new_folder(tmp_path):
        expected = figures_of(train(problem, write_input(problem, "plain")))

    @examples(3, phase)
    @given(path=st.lists(names, min_size=1, max_size=2).map("/".join))
    @example(path=PROBLEMS[split_form(problem)[0]].built_in_sources[-1])
    @example(path="a, b/model2.5,7b.v1")
    def has_the_same_figures(path):
        with in_new_folder(tmp_path):
            assert figures_of(train(problem, write_input(problem, path))) == expected

    has_the_same_figures()


def figures_on(problem, source, **params):
    results = allocenv.evaluate(problem, instances=source, against="naive,heuristic", limit=2, progress=False, **params)
    return [row.objective for row in results.rows]


@pytest.mark.slow
@examples(15)
@given(
    cuts=st.sets(st.integers(1, 599), min_size=1, max_size=4).map(sorted),
    file_names=st.lists(names, min_size=5, max_size=5, unique=True),
    max_requests=st.sampled_from([None, 150, 450]),
)
def test_cutting_a_trace_into_files_changes_no_figure(cuts, file_names, max_requests, tmp_path):
    with in_new_folder(tmp_path):
        lines = Path(own_inputs.write_trace("whole.csv", n_requests=600)).read_text("utf-8").splitlines()
        for name, (begin, end) in zip(file_names, pairwise([0, *cuts, len(lines)]), strict=False):
            own_inputs.write(f"pieces/{name}.csv", lines[begin:end])

        expected = figures_on("storage", "whole.csv", max_requests=max_requests)

        assert figures_on("storage", "pieces", max_requests=max_requests) == expected


def write_generations(folder, n_writes, form):
    """Write a file for each step, as TRL does. The generation i is written at `n_writes[i]` steps in a row."""
    header = {"responses": "prompt,completion,reward", "rewards": "prompt,reward", "counts": "prompt,correct,rollouts"}
    for generation, n_steps in enumerate(n_writes):
        lines = []
        for prompt, n_correct in enumerate(np.random.default_rng(generation).integers(5, size=16)):
            name = f"question {generation % 2}.{prompt}"
            lines += {
                "responses": [f"{name},answer {generation}.{index},{index < n_correct}" for index in range(4)],
                "rewards": [f"{name},{index < n_correct}" for index in range(4)],
                "counts": [f"{name},{n_correct},4"],
            }[form]

        for step in range(10 * generation, 10 * generation + n_steps):
            own_inputs.write(f"{folder}/{step}.csv", [f"step,{header[form]}", *(f"{step},{line}" for line in lines)])
    return folder


@pytest.mark.slow
@examples(10)
@given(
    n_writes=st.lists(st.integers(1, 4), min_size=1, max_size=4),
    form=st.sampled_from(["responses", "rewards", "counts"]),
)
def test_repeating_the_generations_of_a_log_changes_no_figure(n_writes, form, tmp_path):
    with in_new_folder(tmp_path):
        once = write_generations("once", [1] * len(n_writes), form)
        repeated = write_generations("repeated", n_writes, form)

        assert figures_on("budget", repeated) == figures_on("budget", once)
        assert allocenv.plan("budget", repeated).rollouts == allocenv.plan("budget", once).rollouts


SETTINGS = st.fixed_dictionaries(
    {},
    optional={
        "seed": st.integers(0, 9),
        "train.total_steps": st.integers(1, 10**6),
        "train.learning_rate": st.sampled_from([0.01, 0.005, 0.004, 0.0003]),  # some equal the built-in rate
        "train.n_envs": st.sampled_from([4, 48]),
        "agent_params.gamma": st.floats(0, 1),
        "agent_params.optimizer": st.sampled_from(["adam", "soap"]),
        "agent_params.optimizer_kwargs.weight_decay": st.floats(0, 1),
    },
)


@pytest.mark.slow
@every_problem
@examples(8)
@given(changes=SETTINGS, has_input=st.booleans())
def test_a_file_a_dictionary_and_set_give_the_same_config(problem, changes, has_input, tmp_path):
    name, form_params = split_form(problem)
    params = {f"params.{key}": value for key, value in (form_params | SHORT_EPISODES[problem]).items()}
    tables = {"problem": name, "agent": "two_stage"}
    for dotted_key, value in (changes | params).items():
        apply_override(tables, dotted_key, value)

    with in_new_folder(tmp_path):
        data = write_input(problem, "data") if has_input else None
        file = own_inputs.write("mine.toml", [format_toml(tables)])

        expected = planned(name, parse_settings(format_assignments(changes | params)), data)

        assert planned(file, {}, data) == planned(tables, {}, data) == expected
        assert (expected.init is not None) == has_input
        assert expected.train.learning_rate == changes.get("train.learning_rate", expected.train.learning_rate)


#: For each problem, a parameter to which its built-in config gives another value in training, with two more values
IN_TRAINING = {
    "vm": ("max_moves", [2, 3]),
    "storage": ("warm", [1, 2]),
    "storage/migration": ("episode", [20, 30]),
    "task": ("step_limit", [20, 30]),
    "task/members": ("step_limit", [20, 30]),
    "missions": ("n_tasks", [5, 6]),
    "budget": ("offered", [8, 12]),
    "budget/rounds": ("updates", [2, 3]),
    "voting": ("reward", ["gain"]),
}


@st.composite
def divided_settings(draw, problem):
    """Draw settings with sources and `train_params` among them, and the keys of those that go into the file."""
    name, values = IN_TRAINING[problem]
    choices = {f"{table}.{name}": st.sampled_from(values) for table in ("params", "train_params")}
    choices |= {"params.source": st.just("validation"), "train_params.source": st.just("training")}

    changes = draw(SETTINGS) | draw(st.fixed_dictionaries({}, optional=choices))
    return changes, {key for key in changes if draw(st.booleans())}


@pytest.mark.slow
@every_problem
def test_dividing_settings_between_a_file_and_set_changes_nothing_and_loses_none(problem, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_input(problem, "training")
    write_input(problem, "validation", seed=1)

    @settings(max_examples=60)
    @given(divided_settings(problem))
    def holds(division):
        changes, file_keys = division
        tables = {"problem": problem, "agent": "two_stage"}
        for key in file_keys:
            apply_override(tables, key, changes[key])
        file = own_inputs.write("mine.toml", [format_toml(tables)])

        config = RunConfig.load(file, {key: changes[key] for key in changes.keys() - file_keys})

        assert replace(config, name="") == replace(RunConfig.load(problem, changes), name="")
        assert changes.items() <= flatten_tables(config.to_dict()).items()

    holds()


@pytest.mark.slow
@pytest.mark.parametrize("name", config_names())
@examples(3)
@given(changes=st.fixed_dictionaries({}, optional={"seed": st.integers(0, 9), "init": st.just("some/run")}))
def test_a_copy_of_a_built_in_config_is_that_config(name, changes, tmp_path):
    with in_new_folder(tmp_path):
        copy = shutil.copy(find_config(name), "mine.toml")
        original = planned(name, changes)

        assert planned(copy, changes) == original
        if "init" in original.own_data:
            data = write_input(original.problem_name, "data")
            assert planned(copy, changes, data) == planned(name, changes, data)


@st.composite
def two_rounds(draw):
    """Draw the paths of two inputs that are easily confused, and how the second round follows the first."""
    name = draw(names)
    paths = draw(st.sampled_from([(f"north/{name}", f"south/{name}"), (f"{name}2.5-7b", f"{name}2.5-32b")]))
    return {
        "paths": paths,
        "init": draw(st.sampled_from(["run", "checkpoint", "exported"])),
        "resume": draw(st.booleans()),
        "is_extended": draw(st.booleans()),
    }


@pytest.mark.slow
@every_problem
@written_or_drawn
def test_no_ancestors_data_gets_a_verdict_and_no_run_or_result_is_lost(problem, phase, tmp_path):
    @examples(3, phase)
    @given(rounds=two_rounds())
    @example(rounds={"paths": ("a/log", "b/log"), "init": "exported", "resume": False, "is_extended": True})
    def holds(rounds):
        with in_new_folder(tmp_path):
            check_two_rounds(problem, rounds)

    holds()


def check_two_rounds(problem, rounds):
    first_data, second_data = (write_input(problem, path, seed) for seed, path in enumerate(rounds["paths"]))
    first = train(problem, first_data)
    kept_files = {file: file.read_bytes() for file in Path("runs").rglob("*.json")}

    init = first / "checkpoints/last" if rounds["init"] == "checkpoint" else first
    if rounds["init"] == "exported":
        init = export_run(first.best.folder, "best", "first", Path("sent"))
    second = train(problem, second_data, init=init, resume=rounds["resume"])
    if rounds["is_extended"]:
        second = train(problem, second_data, {"train.total_steps": 64}, init=init)

    for config in (first.best.config, second.best.config):
        for seen in (config.make_problem(), config.make_validation_problem()):
            results = allocenv.evaluate(second, instances=seen.validation_instances(2), against="naive,heuristic")
            assert not results.is_fair_to(second.best.folder.name)
            assert recommend(results).method is None

    on_first_test = allocenv.evaluate(second, instances=first.best.data.test, against="naive,heuristic", save=True)
    assert on_first_test.is_fair_to(second.best.folder.name)
    assert (recommend(on_first_test).baseline is None) == (problem == "budget")  # its objective is a proxy
    assert {file: file.read_bytes() for file in kept_files} == kept_files

    with pytest.raises(allocenv.UserError, match="holds a run on other data"):
        train(problem, second_data, {"name": first.best.folder.name}, resume=False)
    with pytest.raises(allocenv.UserError, match="would be lost"):
        allocenv.evaluate(second, out=first.evaluations[first.best.problem].folder)


#: Names that look like a role, a search or a baseline
LOADED_NAMES = [
    "initial",
    "initial agent",
    "pretrained",
    "naive",
    "heuristic",
    "random",
    "linear",
    "mine_beam",
    "oracle_x",
]


@pytest.mark.slow
def test_renaming_an_agent_changes_no_figure_and_no_verdict(tmp_path):
    days = own_inputs.write_days(tmp_path / "days", range(6))

    def untrained(observation):
        return int(observation["action_mask"].nonzero()[0][-1])

    def outcome(name, agent):
        results = allocenv.evaluate("missions", {name: agent}, instances=days, against="naive,heuristic,random")
        table = results.to_pandas().drop(columns="seconds").reset_index(drop=True)
        advice = describe_recommendation(results, names={name: "AGENT"}).replace(BUILT_IN_PREFIX, "")
        return table.to_csv(), advice

    expected = {agent: outcome("mine", agent) for agent in ("missions_two_stage", untrained)}
    for name, agent in product(LOADED_NAMES, expected):
        assert outcome(name, agent) == expected[agent]


@pytest.mark.slow
def test_training_on_own_data_suggests_a_short_command_that_shows_no_other_runs(tmp_path, succeeds):
    options = [f"--set={setting}" for setting in format_assignments(BRIEF | SHORT_EPISODES["missions"])]

    def suggestion(name):
        out = succeeds("train", "missions", "--input", write_input("missions", name), *options)
        return shlex.split(out.rpartition("Next: allocenv ")[2])

    with in_new_folder(tmp_path):
        assert suggestion("days") == ["compare", "runs"]

        shutil.copytree("runs", "unrelated")
        shutil.move("unrelated", "runs")
        command, folder = suggestion("others")
        assert Path(folder) == Path("runs/missions")
        assert "others" in succeeds(command, folder, "--details")


@pytest.mark.slow
def test_a_quick_look_replaces_nothing_and_compare_shows_the_largest_evaluation(tmp_path, succeeds):
    with in_new_folder(tmp_path):
        run = train("missions", write_input("missions", "days"))
        saved = run.evaluations[run.best.problem].folder / "results.json"
        content = saved.read_bytes()

        quick_look = allocenv.evaluate(run, limit=1, save=True)
        allocenv.evaluate(run, save=True)

        assert saved.read_bytes() == content
        assert len(list(saved.parents[1].iterdir())) == 3
        assert re.findall(r"on (\d+) instances? of", succeeds("compare", "runs")) == ["2"]
        assert "on 1 instance of" in succeeds("compare", quick_look.folder)

        allocenv.evaluate(run, instances="days", save=True)  # larger, but with the training days
        assert "on 2 instances of" in succeeds("compare", "runs", "--details")


@pytest.mark.slow
@pytest.mark.parametrize("order", ["ab", pytest.param("ba", marks=pytest.mark.long)])
def test_compare_shows_every_evaluation_that_was_saved(order, tmp_path, succeeds):
    with in_new_folder(tmp_path):
        options = BRIEF | {"n_entities": 4, "n_tasks": 5}
        runs = {
            name: allocenv.train("missions", overrides=options | {"name": f"run-{name}", "train.n_envs": n_envs})
            for name, n_envs in (("a", 2), ("b", 4))
        }

        for name in order:
            succeeds("evaluate", runs[name], "--limit", 2, "--against", "naive,heuristic")
        succeeds("evaluate", "missions", "--limit", 1, "--against", "random", "--out", runs["a"] / "inside")
        succeeds("compare", "runs", "--markdown", "table.md")

        assert all(f"| {row} " in Path("table.md").read_text("utf-8") for row in ("run-a", "run-b", "random"))
