"""One value says whether a test is fair, for every row with weights."""

from dataclasses import replace
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.data.exposure import Exposure
from allocenv.agents.data.overlaps import warn_of_seen_validation
from allocenv.agents.data.training_data import DataHistory, RunData, Split
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.core.instances.own_data import all_instances
from allocenv.evaluation.files.result_files import read_results
from allocenv.problems.storage.instances.sources import find_trace
from tests.support.own_inputs import write, write_days, write_log, write_trace

pytestmark = pytest.mark.usefixtures("cli")


def data_of(problem, settings):
    return RunData.plan(RunConfig.load(problem, settings), DataHistory())


@pytest.mark.parametrize(
    ("settings", "split"),
    [
        ({}, Split.GENERATED),
        ({"train_params.source": "days"}, Split.GENERATED),
        ({"source": "days"}, Split.ALL_TRAINING),
        ({"source": "days/1.json", "train_params.source": "days/0.json"}, Split.NO_TEST),
        ({"source": "days/0.json", "test_files": ["days/1.json"]}, Split.FILES),
    ],
)
def test_the_kind_of_a_split_is_stored(settings, split):
    write_days()

    assert data_of("missions", settings).split is split
    assert data_of("budget", {"source": write_log()}).split is Split.HALVES


@pytest.mark.parametrize(
    ("first", "last", "exposure"),
    [
        (0, 6_000, Exposure.TRAINED),
        (101, 900, Exposure.NEAR_COPY),
        (7_013, 11_000, Exposure.NEAR_COPY),  # half of its measured requests were trained on
        (9_000, 11_000, Exposure.NONE),  # those that were trained on only warm the devices up
        (0, 20_000, Exposure.NONE),
    ],
)
def test_a_piece_of_a_training_trace_is_noticed_wherever_it_begins(first, last, exposure):
    history = data_of("storage", {"source": write_trace(n_requests=20_000)}).history
    piece = write("piece.csv", Path("trace.csv").read_text().splitlines()[first:last])

    problem = allocenv.make_problem("storage", source=piece)

    assert history.exposures(problem, all_instances(problem)) == [exposure]


def test_validation_data_that_an_ancestor_has_trained_on_gets_a_warning(caplog):
    ancestor = data_of("missions", {"source": write_days("earlier", [7])})
    settings = {"source": write_days("checks", [7, 8]), "train_params.source": write_days()}
    config = RunConfig.load("missions", settings)

    warn_of_seen_validation(config, RunData.plan(config, ancestor.history))

    assert "1 of the 2 validation instances overlap" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("exposure", [Exposure.UNKNOWN, Exposure.NEAR_COPY, Exposure.VALIDATED, Exposure.TRAINED])
def test_a_row_is_as_exposed_as_any_of_its_seeds(exposure):
    seen = data_of("missions", {"source": write_days()}).history
    history = {
        Exposure.UNKNOWN: DataHistory(is_complete=False),
        Exposure.NEAR_COPY: replace(seen, training=""),
        Exposure.VALIDATED: DataHistory(validation=seen.training),
        Exposure.TRAINED: seen,
    }[exposure]

    first = allocenv.load("missions_two_stage")
    second = TrainedAgent(replace(first.config, seed=1), first.weights, "second", data=RunData(history=history))
    results = allocenv.evaluate("missions", {"mine": [first, second]}, instances="days", against="naive", out="out")

    assert results.exposures == read_results(Path("out")).exposures == {"mine": exposure}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("instances", "params", "exposure"),
    [
        ("validation", {}, Exposure.VALIDATED),
        ("validation", {"prompts": 32}, Exposure.NONE),
        ("test", {}, Exposure.NONE),
    ],
)
def test_the_pretrained_row_gets_no_verdict_on_its_own_validation_instances(instances, params, exposure):
    results = allocenv.evaluate("budget", instances=instances, against="pretrained", limit=2, params=params)

    assert results.exposures == {"pretrained": exposure}


@pytest.mark.slow
@pytest.mark.data
def test_the_pretrained_row_is_not_ranked_on_its_training_data_which_is_no_failure_of_the_command(cli):
    find_trace("hplajw")  # skips the test without the data
    settings = ["--set", "source=hplajw", "--set", "max_requests=1000"]

    status, output = cli("evaluate", "storage/migration", *settings, "--against", "naive,pretrained")[:2]

    assert status == 0
    assert "pretrained: trained on these instances" in output
