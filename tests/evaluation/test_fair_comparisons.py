"""A table says how its agents were trained, and the report is enough to train them again."""

import html
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.training.run_dir import read_evaluations
from allocenv.problems.registry import PROBLEMS
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS, assert_same_weights

pytestmark = pytest.mark.slow

SETTINGS = {key: value for key, value in SHORT_TRAINING.items() if key != "train.total_steps"}
VOTING = SETTINGS | SMALL_PARAMS["voting"]
IDEA = {"agent_params.algorithm": "my_idea:Doubled", "agent_params.clip_range": 0.125}
LOSS = """
import allocenv
from my_weights import WEIGHT

class Doubled(allocenv.PPO):
    def policy_loss(self, batch):
        return WEIGHT * super().policy_loss(batch)
"""


@pytest.fixture(autouse=True)
def _own_code(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    Path("my_idea.py").write_text(LOSS)
    Path("my_weights.py").write_text("WEIGHT = 2.0")
    yield
    forget_own_code()


def forget_own_code():
    for name in ("my_idea", "my_weights"):
        sys.modules.pop(name, None)


def train(name, steps, changes=None, **options):
    overrides = VOTING | {"name": name} | (changes or {})
    return allocenv.train("voting", steps=steps, overrides=overrides, progress=False, **options)


def decisions(run):
    return int(read_evaluations(Path(run))[-1]["decisions"])


def table_rows(file):
    lines = [line for line in Path(file).read_text(encoding="utf-8").splitlines() if line.startswith("|")]
    header, _, *rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]
    return [dict(zip(header, row, strict=True)) for row in rows]


@pytest.mark.parametrize("problem", PROBLEMS)
def test_one_length_gives_both_agents_the_same_decisions_within_a_rollout(problem):
    overrides = SETTINGS | SMALL_PARAMS[problem] | {"train.n_envs": 8}
    result = allocenv.train(f"{problem}/two_stage,maskable_ppo", steps=512, overrides=overrides, progress=False)

    for run in result.runs:
        rollout = run.config.train.n_envs * run.config.agent_params.n_steps
        assert 512 <= decisions(run.folder) <= 512 + 2 * rollout  # a group plays its episodes to their end
        assert f"{decisions(run.folder):,} decisions" in repr(result)


def test_an_agent_that_counts_episodes_shares_no_length(fails):
    assert "decisions for two_stage and episodes for preassign" in fails(
        "train", "task", "task/preassign", "--steps", 8
    )
    assert "set twice" in fails("train", "task", "--steps", 8, "--set", "train.total_steps=8")


def test_every_format_shows_the_lengths_the_parameters_and_what_else_differs(succeeds):
    lengths = [decisions(train("control", 1_100)), decisions(train("idea", 64, IDEA))]
    printed = succeeds("evaluate", "runs", "--against", "naive", "--limit", 2)
    succeeds("compare", "runs", "--markdown", "table.md", "--latex", "table.tex")

    files = [Path(name).read_text(encoding="utf-8") for name in ("table.md", "table.tex", "out/report.html")]
    for text in (printed, *files):
        text = text.replace("{,}", ",").replace("\\_", "_")
        assert all(f"{length:,}" in text for length in lengths)
        assert all(part in text for part in ("questions=4", "algorithm=my_idea:Doubled", "clip_range=0.125"))


def test_agents_that_were_trained_alike_get_no_further_column(succeeds):
    train("first", 64)
    train("second", 64, seed=1)

    printed = succeeds("evaluate", "runs", "--against", "naive", "--limit", 2)
    assert "decisions" not in printed
    assert "was trained with" not in printed


def test_the_report_and_the_users_files_are_enough_to_repeat_a_run_that_was_made_longer(succeeds, monkeypatch):
    train("idea", 64, IDEA)
    run = Path(train("idea", 160, IDEA)).absolute()
    succeeds("evaluate", "runs", "--against", "naive", "--limit", 2)
    succeeds("compare", "runs")

    page = Path("out/report.html").read_text(encoding="utf-8")
    commands = re.findall("<code>(.*?)</code>", re.search('class="commands">(.*?)</div>', page, re.DOTALL)[1])
    assert "my_idea.py, my_weights.py" in page
    assert "WEIGHT" not in page
    assert not list(run.rglob("*.py"))

    Path("elsewhere").mkdir()
    for file in Path().glob("my_*.py"):
        shutil.copy(file, "elsewhere")
    monkeypatch.chdir("elsewhere")
    for command in commands:
        succeeds(*shlex.split(html.unescape(command))[1:])

    assert [command.split()[1] for command in commands] == ["train", "train", "evaluate"]
    assert_same_weights(run, next(Path().rglob("run.json")).parent)


@pytest.mark.parametrize("decays", [True, False])
def test_a_config_says_so_if_it_cannot_repeat_its_extended_run(caplog, decays):
    changes = {"train.learning_rate_decay": decays, "agent_params.ent_coef_decay": False}
    train("longer", 64, changes)
    run = Path(train("longer", 160, changes))

    again = allocenv.train(run / "config.toml", out=f"again_{decays}", progress=False)

    advice = "train with train.total_steps=64, and then with train.total_steps=160"
    assert (advice in (run / "config.toml").read_text()) == (advice in caplog.text) == decays
    if not decays:
        assert_same_weights(run, again)


def test_the_error_about_missing_code_names_all_of_its_files(fails):
    run = Path(train("idea", 64, IDEA))
    forget_own_code()
    for file in Path().glob("my_*.py"):
        file.unlink()

    for command in (["evaluate", run], ["train", run], ["train", run / "config.toml", "--out", "again"]):
        assert "my_idea.py, my_weights.py" in fails(*command)


def test_show_picks_orders_and_labels_rows_and_curves_without_changing_a_figure(succeeds, fails):
    for name, changes in (("control", {}), ("idea", IDEA), ("dropped", {"agent_params.clip_range": 0.3})):
        train(name, 64, changes)
    succeeds("evaluate", "runs", "--against", "naive,heuristic", "--limit", 8)
    succeeds("compare", "runs", "--markdown", "all.md")

    picks = ["--show", "Ours (x=2)=idea", "--show", "control", "--show", "Rule=heuristic"]
    printed = succeeds("compare", "runs", *picks, "--markdown", "some.md", "--latex", "some.tex")

    ours, control, rule = table_rows("some.md")
    idea = next(row for row in table_rows("all.md") if row["method"].startswith("idea"))
    assert [row["method"].split(" (at")[0] for row in (ours, control, rule)] == ["Ours (x=2)", "control", "Rule"]
    assert (ours["objective"], ours.get("score")) == (idea["objective"], idea.get("score"))
    assert ours["vs. Rule"] in idea.values()

    texts = [
        Path(name).read_text(encoding="utf-8") for name in ("some.tex", "out/report_curves.csv", "out/report.html")
    ]
    for text in (printed, *texts):
        assert text.index("Ours (x=2)") < text.index("control")
        assert "dropped" not in re.sub(r"<(p |code>).*", "", text)  # the report keeps its notes and commands

    assert "did you mean `idea`" in fails("compare", "runs", "--show", "Ours=idae")
    assert "two methods would be called" in fails("compare", "runs", "--show", "A=idea", "--show", "A=control")


def test_the_newest_reference_counts(succeeds):
    train("control", 64)
    train("idea", 64, IDEA)
    succeeds("evaluate", "runs", "--against", "heuristic", "--reference", "idea", "--limit", 2)
    succeeds("evaluate", "runs", "--against", "naive", "--reference", "control", "--limit", 2)

    assert "vs. control" in succeeds("compare", "runs")


def test_the_objectives_intervals_are_over_seeds_if_any_row_has_several(succeeds):
    train("ours", 64, seeds=2)
    succeeds("evaluate", "runs", "--against", "naive", "--limit", 4)
    succeeds("compare", "runs", "--markdown", "table.md")

    assert all("±" not in row["objective"] for row in table_rows("table.md") if row["kind"] != "yours")
