"""Learning curves, as `allocenv compare` reads and shows them."""

import re
from dataclasses import replace

import numpy as np
import pytest

from allocenv.agents.training.loop import train
from allocenv.evaluation.curves import learning_curves, read_training
from allocenv.evaluation.html import render_report
from allocenv.utils.errors import InputError


def constant_objective(objective):
    return lambda policy: {"objective": objective}


def test_a_run_has_its_baselines_even_if_it_never_improves(tiny, tmp_path):
    baselines = {"greedy": {"objective": 0.25}}
    train(tiny(total_steps=16), tmp_path, progress=False, evaluate_fn=constant_objective(0.25), baselines=baselines)

    run = read_training(tmp_path)

    assert {point.objective for point in run.evaluations} == {0.25}
    assert run.baselines == {"greedy": 0.25}


def test_a_run_without_evaluations_is_refused(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path, progress=False)

    with pytest.raises(InputError, match=r"evaluations: found 0, expected at least one evaluation"):
        read_training(tmp_path)


def test_seeds_of_one_config_share_a_curve_and_other_configs_have_their_own(tiny, tmp_path):
    runs = []
    for name, seed, learning_rate in (("a", 0, 1e-3), ("b", 1, 1e-3), ("c", 0, 1e-4)):
        config = replace(tiny(total_steps=16, learning_rate=learning_rate), name=name, seed=seed)
        train(config, tmp_path / name, progress=False, evaluate_fn=constant_objective(0.25 + 0.1 * seed))
        runs.append(read_training(tmp_path / name))

    shared, single = learning_curves(runs)

    assert shared.name == "a, 2 seeds"
    assert np.ptp(shared.values, axis=1) == pytest.approx(0.1)
    assert single.values.shape == (len(shared.values), 1)


def test_the_table_of_training_runs_names_the_problem_and_the_best_rule(tiny, tmp_path, succeeds):
    costs = {"greedy": 0.5, "look_ahead": 0.375, "oracle_x": 0.125, "bound": 0.1}
    baselines = {name: {"objective": cost, "score": (0.5 - cost) / 0.125} for name, cost in costs.items()}
    run = tmp_path / "mine"
    train(tiny(total_steps=16), run, progress=False, evaluate_fn=constant_objective(0.25), baselines=baselines)

    out = succeeds("compare", run)

    assert "Training runs of vm" in out
    assert re.search(r"run +score +best +last +best rule", out)
    assert re.search(r"mine +2\.00 +0\.2500 +0\.2500 +look_ahead 0\.3750", out)


def test_only_runs_with_the_same_baselines_share_a_chart(tiny, tmp_path):
    runs = []
    for seed, rule_cost in enumerate([0.4, 0.4, 0.3]):
        config = replace(tiny(total_steps=16), seed=seed)
        baselines = {"look_ahead": {"objective": rule_cost}}
        train(config, tmp_path / str(seed), progress=False, evaluate_fn=constant_objective(0.25), baselines=baselines)
        runs.append(read_training(tmp_path / str(seed)))

    curves = learning_curves(runs)

    assert [(curve.values.shape[1], curve.baselines["look_ahead"]) for curve in curves] == [(2, 0.4), (1, 0.3)]
    assert render_report([], curves).count("<svg") == 2 * 2  # by steps and by minutes
