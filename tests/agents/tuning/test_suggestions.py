"""A search spends each trial on something new. A formula stands in for the training."""

import math
from dataclasses import replace

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.tuning.journal import JOURNAL_FILE, Journal
from allocenv.agents.tuning.trials import COMPLETE, FAILED, STOPPED

RATE = "train.learning_rate"
EPOCHS = "agent_params.n_epochs"
RATES = {RATE: {"low": 1e-4, "high": 1.0, "log": True}}


def search(folder, ranges, n_trials, config="budget", seed=0, fails=lambda values: False):
    folder.mkdir(exist_ok=True)
    journal = Journal(RunConfig.load(config, {"search": ranges}, seed), folder)
    while trial := journal.claim(n_trials):
        cost = abs(math.log(trial.values.get(RATE, 1.0) / 0.003))
        journal.record(
            replace(trial, state=FAILED) if fails(trial.values) else replace(trial, state=COMPLETE, objective=cost)
        )
    return journal.trials()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ranges", "n_trials"),
    [
        ({RATE: {"choices": [0.001, 0.005, 0.03]}, EPOCHS: {"low": 1, "high": 4}}, 12),
        ({RATE: {"choices": [0.001, 0.03]}}, 3),
        ({"agent_params.gamma": {"low": 0.6, "high": 1.0, "step": 0.05}}, 9),
        ({"agent_params.gae_lambda": {"low": 0.1, "high": 0.9, "step": 0.2}}, 5),
        ({EPOCHS: {"low": 1, "high": 16, "log": True}}, 16),
        ({"params.n_pms": {"choices": [100, 20]}}, 3),
    ],
    ids=["grid", "without the config", "steps", "steps with rounding", "logarithmic", "the config trains on another"],
)
def test_each_setting_is_tried_once_and_then_the_search_ends(ranges, n_trials, tmp_path):
    trials = search(tmp_path, ranges, n_trials + 5, config="vm")

    assert len(trials) == n_trials
    assert len({tuple(trial.values.values()) for trial in trials[1:]}) == n_trials - 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_search_leaves_values_that_fail(seed, tmp_path):
    trials = search(tmp_path, RATES, 40, seed=seed, fails=lambda values: values[RATE] > 0.1)

    assert sum(trial.state == FAILED for trial in trials[20:]) <= 6


def test_searches_with_neighbouring_seeds_share_no_values(tmp_path):
    first, second = (search(tmp_path / str(seed), RATES, 4, seed=seed)[1:] for seed in (0, 1))

    assert {trial.values[RATE] for trial in first}.isdisjoint(trial.values[RATE] for trial in second)


@pytest.mark.slow
def test_a_journal_that_is_cut_off_anywhere_goes_on(tmp_path):
    ranges = {RATE: {"choices": [0.001, 0.01, 0.03]}, EPOCHS: {"choices": [1, 2]}}
    search(tmp_path, ranges, 3)
    content = (tmp_path / JOURNAL_FILE).read_bytes()
    line_ends = [index for index, byte in enumerate(content) if byte == ord("\n")]

    for end in line_ends:
        (tmp_path / JOURNAL_FILE).write_bytes(content[: end - 9])
        trials = search(tmp_path, ranges, 9)

        assert STOPPED not in {trial.state for trial in trials}
        assert len({tuple(sorted(trial.values.items())) for trial in trials}) == len(trials) == 6
