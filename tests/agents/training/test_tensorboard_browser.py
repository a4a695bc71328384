"""A real TensorBoard server shows the charts of runs with their baselines, and compares their hyperparameters."""

import json
import socket
import subprocess
import sys
import urllib.request

import pytest

from allocenv.agents.files.runs import BASELINES_FOLDER
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.tensorboard import BEST_SCORE_TAG, TensorBoardWriter
from allocenv.core.reporting.score import ObjectiveLabel
from tests.support.browser import visit
from tests.support.waiting import HUNG, wait_until

LEARNING_RATES = {"vm": 1e-2, "task": 1e-3}
LAST_STEP = 30


def score_at(step, learning_rate):
    return learning_rate * step


def write_run(folder, learning_rate):
    writer = TensorBoardWriter(folder / "two_stage", folder.name, ObjectiveLabel("cost"))
    for step in (10, 20, LAST_STEP):
        writer.record_scores({step: score_at(step, learning_rate)})
        writer.record_best(step, 0.5, score_at(step, learning_rate))
        writer.record("rollout", {"return": step})
        writer.flush(step)

    writer.draw_baselines(folder / BASELINES_FOLDER, BaselineResults({"greedy": {"score": 0.0}}), LAST_STEP)
    writer.set_config({"agent": "two_stage", "train": {"learning_rate": learning_rate}})
    writer.record_hparams()
    writer.flush(LAST_STEP)
    writer.close()


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def has_loaded_the_runs(address):
    try:
        with urllib.request.urlopen(f"{address}data/runs", timeout=60) as response:
            return b"two_stage" in response.read()
    except OSError:
        return False


@pytest.fixture
def address(tmp_path):
    """The address of a TensorBoard server with small runs on two problems."""
    for name, learning_rate in LEARNING_RATES.items():
        write_run(tmp_path / name, learning_rate)

    port = free_port()
    url = f"http://127.0.0.1:{port}/"
    command = [sys.executable, "-m", "tensorboard.main", "--logdir", str(tmp_path), "--port", str(port)]
    server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_until(lambda: has_loaded_the_runs(url))
        yield url
    finally:
        server.terminate()
        server.wait()


@pytest.mark.slow
def test_the_charts_show_a_run_and_its_baselines(address, tmp_path):
    page = visit(f"{address}#timeseries", tmp_path)

    # TensorBoard opens its first two groups of charts, and shows only the names of the others.
    for text in ("eval/vm/score", BEST_SCORE_TAG, 'title="rollout"', "vm/two_stage", "vm/~baselines/greedy"):
        assert text in page, text


@pytest.mark.slow
def test_the_table_of_hyperparameters_compares_the_runs(address):
    query = {
        "experimentName": "",
        "allowedStatuses": ["STATUS_SUCCESS", "STATUS_RUNNING", "STATUS_UNKNOWN"],
        "colParams": [{"hparam": "train.learning_rate"}, {"metric": {"group": "", "tag": BEST_SCORE_TAG}}],
        "startIndex": 0,
        "sliceSize": 10,
    }
    url = f"{address}data/plugin/hparams/session_groups"
    request = urllib.request.Request(url, json.dumps(query).encode(), {"Content-Type": "application/json"})

    with urllib.request.urlopen(request, timeout=HUNG) as response:
        rows = json.load(response)["sessionGroups"]

    assert {row["hparams"]["train.learning_rate"] for row in rows} == set(LEARNING_RATES.values())
    for row in rows:
        metrics = {metric["name"]["tag"]: metric["value"] for metric in row["metricValues"]}
        assert metrics[BEST_SCORE_TAG] == pytest.approx(score_at(LAST_STEP, row["hparams"]["train.learning_rate"]))
