"""The parameter `heat_settings`, and the search for it."""

from dataclasses import replace

import pytest

from allocenv.core.solving.rollout import rollout
from allocenv.problems.score_scale import scale_methods
from allocenv.problems.storage.instances.sets import replay_of
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.heat_settings import (
    BACKGROUND_SETTINGS,
    PREFETCH_SETTINGS,
    heat_settings_of,
    prefetch_settings_of,
)
from allocenv.problems.storage.solvers.heat_tuning import tune_heat
from allocenv.problems.storage.solvers.registry import replay_policy
from allocenv.problems.storage.solvers.step_policies import heat_policy
from allocenv.utils.errors import UserError

CHANGES = "min_reserve=0.4,count_weight_1=0.5,bias=-0.5"


@pytest.fixture(scope="module")
def window():
    return replay_of(find_trace("workstation").head(1200))


def problem_on(window, heat_settings=""):
    return Storage.on(window, mode="migration", devices="H,L_SSD", heat_settings=heat_settings)


def cost(name, window, heat_settings=""):
    problem = problem_on(window, heat_settings)
    return rollout(problem, [window], replay_policy(name, problem))[0].cost


def test_only_the_named_settings_change():
    system = Storage(mode="migration", heat_settings=CHANGES).system
    first, _, *others = BACKGROUND_SETTINGS.count_weights

    expected = BACKGROUND_SETTINGS._replace(min_reserve=0.4, count_weights=(first, 0.5, *others), burst_reserve=1.0)
    assert heat_settings_of(system) == expected
    assert prefetch_settings_of(system) == PREFETCH_SETTINGS._replace(bias=-0.5)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("reserve=1", "found 'reserve', expected one of .*min_reserve"),
        ("max_run_pages=99", "found 'max_run_pages'"),
        ("bias", "expected a number"),
        ("bias=inf", "expected a number"),
    ],
)
def test_invalid_settings_are_refused(text, message):
    with pytest.raises(UserError, match=message):
        Storage(heat_settings=text)


@pytest.mark.parametrize(("reserve", "message"), [(1.0, "loop=open"), (-1.0, "at least 0")])
def test_a_reserve_that_cannot_be_kept_is_refused(reserve, message):
    with pytest.raises(UserError, match=message):
        Storage(burst_reserve=reserve)


def test_the_settings_hold_in_the_environment_and_for_tuned_heat_but_not_for_heat(window):
    (through_actions,) = rollout(problem_on(window, CHANGES), [window], heat_policy)

    assert through_actions.cost == pytest.approx(cost("tuned_heat", window, CHANGES))
    assert through_actions.cost != pytest.approx(cost("heat", window))
    assert cost("heat", window, CHANGES) == cost("heat", window)


def test_tuned_heat_competes_for_the_reference_only_if_there_are_settings(window):
    _, rules = scale_methods(problem_on(window))
    _, rules_with_settings = scale_methods(problem_on(window, CHANGES))

    assert {"heat", "linear", "readahead"} <= set(rules)
    assert set(rules_with_settings) ^ set(rules) == {"tuned_heat"}


def test_the_search_gains_what_it_reports_and_goes_on_from_earlier_settings(window):
    system = problem_on(window).system

    first = tune_heat([window.trace], [system], steps=[0.8])
    second = tune_heat([window.trace], [replace(system, heat_settings=first.settings)], steps=[0.4])

    costs = [cost("tuned_heat", window, settings) for settings in ("", first.settings, second.settings)]
    assert first.gain > 0.02
    assert costs[1] == pytest.approx((1 - first.gain) * costs[0])
    assert costs[2] == pytest.approx((1 - second.gain) * costs[1])
