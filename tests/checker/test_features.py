"""A feature from which an agent cannot learn is named with its remedy, and no other feature is."""

from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.checker.feature_statistics import Moments
from allocenv.checker.features import FeatureSurvey, feature_notes
from allocenv.examples.bin_packing import BinPacking
from allocenv.examples.job_shop import JobShop
from tests.support.due_dates import DUE_DATES, DueDates
from tests.support.sales_desk import Desk

UNIX_TIME = 1.8e9
YEAR_SECONDS = 3e7


class Clocked(Desk):
    def view(self, day):
        return replace(super().view(day), context={"now": UNIX_TIME + day.now})


@pytest.mark.parametrize(
    ("problem", "finding"),
    [
        (DueDates(shown_count=20), "context['count'] is 20 in all random episodes"),
        (DueDates(epoch=UNIX_TIME), "the differences in items['due'] are lost in float32"),
        (DueDates(epoch=UNIX_TIME, share_without=0.2, none=0), "the differences in items['due'] are lost in float32"),
        (Clocked(), "the differences in context['now'] are lost in float32"),
        (DueDates(epoch=UNIX_TIME, epoch_range=YEAR_SECONDS, unit=3_000), "items['due'] spreads by"),
        (DueDates(epoch_range=10_000), "items['due'] spreads by"),
    ],
)
def test_check_names_the_feature_once(problem, finding):
    (note,) = allocenv.check_problem(problem, episodes=2)

    assert finding in note


@pytest.mark.parametrize(
    "problem",
    [
        *(BinPacking(n_items=100), JobShop(), Desk()),
        *(DueDates(unit=1e9), DueDates(unit=1e-9), DueDates(epoch=1e4), DueDates(epoch_range=100)),
        *(DueDates(share_without=share, none=none) for share in (0.01, 0.2, 0.7) for none in (9999, 1e18)),
    ],
    ids=str,
)
def test_a_feature_that_an_agent_can_use_gets_no_note(problem):
    assert feature_notes(problem) == []


@pytest.mark.slow
@pytest.mark.parametrize("agent", ["two_stage", "cma_es"])
def test_train_gives_the_same_note_once(agent, tmp_path, caplog):
    count = 30 + len(agent)  # a process gives each note only once
    overrides = {"shown_count": count, "train.total_steps": 1, "train.figures": False}
    allocenv.train(f"{DUE_DATES}/{agent}", overrides=overrides, out=tmp_path, progress=False)

    (note,) = feature_notes(DueDates(shown_count=count))
    assert caplog.text.count(note) == 1


def scaling_of(values):
    moments = Moments(1)
    for part in np.array_split(values, 100):
        moments.add(part[:, None])
    return tuple(array.item() for array in moments.scaling())


@pytest.mark.parametrize("none", [999, 1e30, -1e4])
@pytest.mark.parametrize("share", [0.0002, 0.2, 0.8])
def test_a_stand_in_for_none_leaves_the_scale_of_the_other_values(share, none):
    rng = np.random.default_rng(0)
    values = np.where(rng.random(20_000) < share, none + rng.random(20_000), rng.normal(30, 10, 20_000))

    assert scaling_of(values) == pytest.approx((30, 10), rel=0.1)


def test_a_heavy_tail_is_scaled_by_the_median():
    centre, unit = scaling_of(np.random.default_rng(0).lognormal(0, 3, 20_000))

    assert (centre, unit) == pytest.approx((1, 1.48), rel=0.2)


def test_a_flag_and_a_mostly_zero_amount_keep_the_mean_and_the_standard_deviation():
    rng = np.random.default_rng(0)
    flags = (rng.random(20_000) < 0.2).astype(float)

    for values in (flags, flags * rng.exponential(5, 20_000).clip(0, 20)):
        assert scaling_of(values) == pytest.approx((values.mean(), values.std()))


class FarDates(DueDates):
    def sample_instance(self, rng):
        times, due, epoch = super().sample_instance(rng)
        return times, np.where(rng.random(len(due)) < 0.2, rng.uniform(9_000, 10_000, len(due)), due), epoch


@pytest.mark.parametrize("sign", [1.0, -1.0])
def test_a_wide_cluster_of_far_dates_does_not_set_the_scale_and_is_named(sign):
    survey = FeatureSurvey(FarDates(unit=sign), reads_graph=False)

    centres, units = survey.moments["slots"].scaling()

    assert (sign * centres[1], units[1]) == pytest.approx((27.5, 13), rel=0.2)
    assert "items['due'] is scaled for its values from" in survey.notes()[0]
