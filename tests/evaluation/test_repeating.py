"""The commands of a report give the report's table, once the runs that it was made from are gone."""

import html
import re
import shlex
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.event_file import read_scalars
from allocenv.agents.training.tensorboard import BEST_SCORE_TAG
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS, assert_same_weights, train_briefly

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cli")]

OPTIONS = ("--limit", 3, "--against", "greedy,look_ahead")
USUAL_NAME = "vmr2l-max_moves=3-n_pms=4-n_eval_episodes=2"


def report_of(*arguments, **options):
    allocenv.compare(*arguments, html="report.html", **options)
    return html.unescape(Path("report.html").read_text("utf-8"))


def figures(output):
    return re.findall(r"\d\.\d+", output.partition("Charts and details")[0])


@pytest.fixture
def repeat(succeeds):
    """A function that deletes `runs`, runs the first commands of a page, and returns what the last one prints."""

    def run(page):
        block = re.search(r'<div class="commands">(.*?)</div>', page, re.DOTALL)[1]
        Path("runs").rename("original")
        *_, output = [succeeds(*shlex.split(command)[1:]) for command in re.findall("<code>(.*?)</code>", block)]
        return output

    return run


@pytest.mark.parametrize(
    "subject",
    [["runs"], ["runs", "--reference", USUAL_NAME], ["vm", "--agent", "my one=runs", "--set", "n_pms=4"]],
)
def test_several_seeds(succeeds, repeat, subject):
    train_briefly(seeds=2)
    table = succeeds("evaluate", *subject, *OPTIONS, "--set", "max_moves=2", "--out", "tested")

    assert figures(repeat(report_of("tested"))) == figures(table)


def test_a_stopped_run(succeeds, repeat):
    settings = SHORT_TRAINING | {"train.total_steps": 256, "name": "ours"}
    run = train_briefly(settings, "vm", stop_at_step=64)
    table = succeeds("evaluate", "runs", *OPTIONS)

    repeated_table = repeat(report_of("runs"))

    (repeated_run,) = find_runs(Path("repeated"))
    assert_same_weights("original" / run.relative_to("runs"), repeated_run)
    assert figures(repeated_table) == figures(table)
    assert re.search(r"ours\S* \(.*unfinished\)", repeated_table)


def test_a_run_that_was_stopped_at_a_step_resumes_to_the_weights_of_a_whole_one():
    settings = SHORT_TRAINING | {"train.total_steps": 128}
    whole = train_briefly(settings, "vm", out="whole")

    assert allocenv.load(train_briefly(settings, "vm", stop_at_step=50)).checkpoint.last_step == 64
    assert_same_weights(train_briefly(settings, "vm"), whole)


def test_evaluations_by_a_parameter(succeeds, repeat):
    train_briefly()
    for n_pms in (4, 5):
        succeeds("evaluate", "runs", *OPTIONS, "--set", f"n_pms={n_pms}")
    table = str(allocenv.compare("runs", by="n_pms", reference="greedy"))

    repeated_table = repeat(report_of("runs", by="n_pms", reference="greedy"))

    assert "n_pms=5" in repeated_table
    assert figures(repeated_table) == figures(table)


def test_a_search(succeeds, repeat):
    settings = SHORT_TRAINING | SMALL_PARAMS["vm"] | {"n_pms": 10, "train.n_eval_episodes": 8}
    options = [f"--set={key}={str(value).lower()}" for key, value in settings.items()]
    succeeds("tune", "vm", "--trials", 2, *options)
    first, second = find_runs(Path("runs"))
    table = succeeds("evaluate", second, first, "--reference", "trial-0000", *OPTIONS)

    page = report_of("runs")

    assert re.search(r"Your agent trial-0001 (beats|ties with|loses to) trial-0000", page)
    assert re.search(r"A lower fragment rate is better\. The best is trial-000[01]\.", page)
    assert all(read_scalars(run, BEST_SCORE_TAG) for run in (first, second))
    assert sorted(figures(repeat(page))) == sorted(figures(table))
