"""Where a pretrained agent joins a table unasked, and when it counts as the start of a run."""

import json
import shutil
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.solvers.suitability import suitability
from allocenv.evaluation.inputs.against import MAIN, parse_against
from allocenv.evaluation.inputs.baselines import available_baselines, choose_baselines
from allocenv.utils.notes import Weight
from benchmarks.pages import other_settings
from benchmarks.pages.other_settings import GRIDS
from tests.support.notes import words
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

MAX_LOSS = 10.0  # in percent


@pytest.mark.parametrize(
    ("name", "params", "agent", "holds"),
    [
        ("vm", {"n_pms": 6, "objective": "cpu:8"}, "two_stage", True),
        ("vm", {"n_pms": 6, "objective": "empty"}, "general", True),
        ("vm", {"n_pms": 6, "objective": "cpu:16+empty"}, "vmr2l", False),
        ("storage", {"accounting": "background"}, "two_stage", True),
        ("storage", {"accounting": "free_evictions"}, "two_stage", False),
        ("storage", {"loop": "open"}, "two_stage", False),
        ("task", {"horizon": 25}, "two_stage", True),
        ("task/members", {"horizon": 80}, "members", True),
        ("task/members", {"horizon": 25}, "members", False),
        ("task/members", {"n_tasks": 100}, "members", False),
        ("task/members", {"speed": 0.3}, "members", False),
        ("task/members", {"preset": "material"}, "members", False),
        ("task/members", {"source": "varied"}, "members", False),
    ],
)
def test_an_agent_joins_unasked_only_where_it_holds_and_on_request_anywhere(name, params, agent, holds):
    problem = allocenv.make_problem(name, **params)
    available = available_baselines(problem, problem.validation_instances(1))

    def plays(against, beside_agents=False):
        return agent in choose_baselines(problem, available, parse_against(against, beside_agents)[0]).values()

    assert plays(MAIN) == plays(MAIN, beside_agents=True) == holds
    assert all(map(plays, (agent, f"main,{agent}", "pretrained", "main,pretrained", "naive,heuristic,pretrained")))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("against", "plays"), [(None, False), ("main", False), ("naive,heuristic,pretrained", True)], ids=str
)
def test_beside_an_agent_of_yours_the_unsuited_one_plays_only_if_you_name_it(against, plays):
    agents = {"mine": lambda obs: obs["action_mask"].argmax()}
    options = {"limit": 1, "seconds": 0.01, "progress": False}

    results = allocenv.evaluate("storage", agents, against=against, accounting="free", max_requests=200, **options)

    assert bool({"pretrained", "two_stage"} & set(results.methods)) == plays
    assert ("is left out" in words(results.notes)) == (not plays)


@pytest.mark.slow
@pytest.mark.parametrize("against", ["main", "main,members"])
def test_a_table_says_how_to_add_the_agent_that_it_has_left_out(against):
    results = allocenv.evaluate("task/members", against=against, limit=1, horizon=25, progress=False)

    assert ("--against main,members" in words(results.notes)) == ("members" not in results.methods)
    assert ("members" in results.methods) == (against != "main")


UNSUITED = {"accounting": "free", "max_requests": 200}
OBJECTION = "holds only where the accounting is charged or background, and here it is free"


@pytest.mark.slow
@pytest.mark.parametrize("named", [{"against": "naive,two_stage"}, {"agents": "storage_two_stage", "against": "naive"}])
def test_an_unsuited_agent_that_you_name_gets_a_caution_with_the_reason(named):
    results = allocenv.evaluate("storage", limit=1, progress=False, **named, **UNSUITED)

    assert [note.weight for note in results.notes if OBJECTION in note.text] == [Weight.CAUTION]


@pytest.mark.slow
def test_watch_shows_an_unsuited_agent_only_if_you_name_it_and_then_says_so():
    unasked = allocenv.watch("storage", frames=2, progress=False, **UNSUITED)
    asked = allocenv.watch("storage", agent="two_stage", frames=2, progress=False, **UNSUITED)

    assert "pretrained" not in unasked.caption
    assert OBJECTION in repr(asked)


@pytest.mark.slow
@pytest.mark.parametrize("init", [None, "storage_two_stage"])
def test_a_run_starts_from_an_unsuited_agent_only_if_you_name_it_and_then_says_so(init, tmp_path, succeeds):
    succeeds("data", "generate", "storage", "--requests", 2_000, "--out", tmp_path / "trace.csv")
    layers = ConfigLayers.read("storage", {"params.accounting": "free", **({"init": init} if init else {})})

    adapted = adapt(layers, str(tmp_path / "trace.csv"), lambda *arguments: {})

    assert adapted.config.init == init
    assert any(OBJECTION in note for note in adapted.notes)


@pytest.mark.parametrize("name", model_cards())
def test_each_agent_suits_the_problem_that_it_is_offered_for(name):
    card = model_cards()[name]
    objective = {key: value for key, value in card["config"]["params"].items() if key == "objective"}

    assert suitability(name, allocenv.make_problem(card["problem"], **objective, **card["offer"]["params"])) == (
        True,
        "",
    )


@pytest.mark.parametrize("name", GRIDS)
def test_no_default_table_of_the_grid_plays_an_agent_that_is_far_behind(name):
    outcomes = other_settings.stored_outcomes()[name]

    for label, params in GRIDS[name].settings():
        lead, _ = outcomes[label]["leads"].get(other_settings.default_agent(GRIDS[name], params), (0.0, 0.0))
        assert lead >= -MAX_LOSS, label


@pytest.mark.slow
def test_the_stored_grid_is_that_of_the_present_agent_for_task():
    grid = GRIDS["task"]
    stored = other_settings.stored_outcomes()["task"]["horizon=25"]

    found = other_settings.measure(grid, {"horizon": 25})

    assert found["leads"] == {agent: pytest.approx(lead, abs=0.3) for agent, lead in stored["leads"].items()}


@pytest.fixture(scope="module")
def fine_tuned_run(tmp_path_factory):
    overrides = SHORT_TRAINING | SMALL_PARAMS["task"]
    out = tmp_path_factory.mktemp("runs")
    return Path(allocenv.train("task", init="task_two_stage", overrides=overrides, out=out, progress=False))


def start_row(run):
    results = allocenv.evaluate("task", {"mine": run}, limit=2, progress=False)
    return results.checkpoints["mine"][0].start_row


@pytest.mark.slow
def test_a_run_is_compared_with_the_pretrained_agent_from_which_it_started(fine_tuned_run):
    assert start_row(fine_tuned_run) == "pretrained"


@pytest.mark.slow
def test_a_run_that_began_before_the_agent_was_replaced_resumes_and_has_no_start_in_tables(fine_tuned_run, tmp_path):
    run = shutil.copytree(fine_tuned_run, tmp_path / "run")
    manifest = json.loads((run / "run.json").read_text())
    manifest["pretrained_weights"] = "0123456789abcdef"
    del manifest["checksum"]
    (run / "run.json").write_text(json.dumps(manifest))
    assert start_row(run) == ""

    step = allocenv.load(run / "checkpoints" / "last").checkpoint.step
    allocenv.train(run, overrides={"train.total_steps": 2 * step}, progress=False)

    assert allocenv.load(run / "checkpoints" / "last").checkpoint.step >= 2 * step
    assert start_row(run / "checkpoints" / "last") == ""


def test_a_note_says_why_the_pretrained_agent_cannot_play_although_you_have_asked_for_it():
    params = {"objective": "empty", "observation": "plain", "n_pms": 4}

    results = allocenv.evaluate("vm", against="greedy,pretrained", limit=1, params=params, progress=False)

    assert list(results.methods) == ["greedy"]
    assert "is left out" in words(results.notes)
