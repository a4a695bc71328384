"""Learning curves, as `allocenv compare` reads and shows them."""

import csv
import json
import re
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest
from matplotlib import pyplot
from matplotlib.collections import PolyCollection
from matplotlib.figure import Figure

import allocenv
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.loop import QUIET, Scoring, train
from allocenv.agents.training.summary import ValidationSummary
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.score import ObjectiveLabel, Scale
from allocenv.evaluation.report.curves import CurvePoint, StoredRun, curves_csv, learning_curves, read_training
from allocenv.evaluation.report.html import render_report
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.utils.errors import InputError
from tests.support.training import train_briefly


def constant_objective(objective):
    return lambda policy: {"objective": objective}


def test_a_run_has_its_baselines_even_if_it_never_improves(tiny, tmp_path):
    baselines = {"greedy": {"objective": 0.25}}
    train(
        tiny(total_steps=16),
        tmp_path,
        scoring=Scoring(evaluate_fn=constant_objective(0.25), baselines=BaselineResults(baselines)),
        display=QUIET,
    )

    run = read_training(tmp_path)

    assert {point.objective for point in run.evaluations} == {0.25}
    assert run.baselines == {"greedy": 0.25}


def test_a_run_without_evaluations_is_refused(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path, display=QUIET)

    with pytest.raises(InputError, match=r"evaluations: found 0, expected at least one evaluation"):
        read_training(tmp_path)


@pytest.mark.slow
def test_seeds_of_one_config_share_a_curve_and_other_configs_have_their_own(tiny, tmp_path):
    runs = []
    for name, seed, learning_rate in (("a", 0, 1e-3), ("b", 1, 1e-3), ("c", 0, 1e-4)):
        config = replace(tiny(total_steps=16, learning_rate=learning_rate), name=name, seed=seed)
        train(
            config, tmp_path / name, scoring=Scoring(evaluate_fn=constant_objective(0.25 + 0.1 * seed)), display=QUIET
        )
        runs.append(read_training(tmp_path / name))

    shared, single = (curve for group in learning_curves(runs) for curve in group.curves)

    assert shared.title == "a, 2 seeds"
    assert np.ptp(shared.values, axis=1) == pytest.approx(0.1)
    assert single.values.shape == (len(shared.values), 1)


@pytest.mark.slow
def test_the_table_of_training_runs_names_the_problem_and_the_best_rule(tiny, tmp_path, succeeds):
    costs = {"greedy": 0.5, "look_ahead": 0.375, "oracle_x": 0.125, "bound": 0.1}
    metrics = {name: {"objective": cost, "score": (0.5 - cost) / 0.125} for name, cost in costs.items()}
    baselines = BaselineResults(metrics, naive="greedy", rule="look_ahead")
    run = tmp_path / "mine"
    train(
        tiny(total_steps=16),
        run,
        scoring=Scoring(evaluate_fn=constant_objective(0.25), baselines=baselines),
        display=QUIET,
    )

    out = succeeds("compare", run)

    assert re.search(r"run +objective +result +heuristic +heuristic +minutes", out)
    assert re.search(r"vm mine +fragment rate ↓ +0\.2500 +0\.3750 +33\.3% better", out)
    assert "These instances chose the checkpoints" in out
    assert "have not been evaluated yet" in Path("out/report.html").read_text("utf-8")


@pytest.mark.slow
def test_only_runs_with_the_same_baselines_share_a_chart(tiny, tmp_path):
    runs = []
    for seed, rule_cost in enumerate([0.4, 0.4, 0.3]):
        config = replace(tiny(total_steps=16), seed=seed)
        baselines = BaselineResults({"look_ahead": {"objective": rule_cost}}, rule="look_ahead")
        train(
            config,
            tmp_path / str(seed),
            scoring=Scoring(evaluate_fn=constant_objective(0.25), baselines=baselines),
            display=QUIET,
        )
        runs.append(read_training(tmp_path / str(seed)))

    groups = learning_curves(runs)

    assert [(group.curves[0].n_seeds, group.baselines["look_ahead"]) for group in groups] == [(2, 0.4), (1, 0.3)]
    assert render_report([], groups).count(">look_ahead<") == 2 * 2  # two panels, by decisions and by minutes


def run_with(config, seed, gain_by_decisions, is_finished=True, **other_baselines):
    return StoredRun(
        config=replace(config, seed=seed),
        folder=Path(config.problem.replace(":", "."), f"base-seed{seed}"),
        code={},
        last_weights="",
        setting=config.problem,
        evaluations=[CurvePoint(decisions, 0.0, -gain) for decisions, gain in gain_by_decisions.items()],
        is_finished=is_finished,
        objective=ObjectiveLabel("value", higher_is_better=True),
        baselines={"naive": 0.0, "rule": -10.0, **other_baselines},
        summary=ValidationSummary(objective=max(gain_by_decisions.values()), naive="naive", heuristic="rule"),
        scale=Scale(0.0, -10.0),
    )


def test_seeds_are_interpolated_but_their_best_results_are_those_measured(tiny):
    runs = [run_with(tiny(), 0, {0: 0, 20: 12, 40: 8}), run_with(tiny(), 1, {0: 2, 10: 4, 30: 6})]

    (group,) = learning_curves(runs)
    lines = list(csv.DictReader(curves_csv([group]).splitlines()))

    assert [(line["decisions"], float(line["objective"])) for line in lines] == [("0", 1), ("10", 5), ("30", 8)]
    assert float(lines[1]["score"]) == pytest.approx(0.5)
    assert float(lines[1]["objective_margin"]) == pytest.approx(12.706, abs=1e-3)  # Student's t for two seeds
    assert group.curves[0].chosen.tolist() == [-12, -6]


def test_an_unfinished_seed_does_not_cut_the_others_short(tiny):
    finished = [run_with(tiny(), seed, {0: 0, 20: 9}) for seed in (0, 1)]

    (group,) = learning_curves([*finished, run_with(tiny(), 2, {0: 0}, is_finished=False)])

    ends = {curve.title: curve.decisions[-1] for curve in group.curves}
    assert ends == {"base, 2 seeds": 20, "base-seed2 (unfinished)": 0}


def test_seeds_from_before_and_after_an_edit_are_not_pooled(tiny):
    (group,) = learning_curves(
        [run_with(tiny(), 0, {0: 0}), run_with(tiny(), 1, {0: 0})._replace(code={"mine:Network": "edited"})]
    )

    assert [curve.n_seeds for curve in group.curves] == [1, 1]


@dataclass(frozen=True)
class Variant(VMRescheduling):
    penalty: float = 0.5


def test_a_variant_shares_a_chart_with_its_control_and_the_lines_that_hold_for_both(tiny):
    variant = run_with(replace(tiny(), problem=f"{__name__}:Variant"), 0, {0: 0}, search=-11.0)

    (group,) = learning_curves([variant, run_with(tiny(), 0, {0: 0}, search=-12.0)])

    assert [curve.name for curve in group.curves] == [
        "base-seed0 [vm]",
        "base-seed0 [Variant, penalty=0.5]",
    ]
    assert list(group.baselines) == ["naive", "rule"]


@pytest.mark.slow
def test_compare_refuses_an_empty_table_and_spares_other_files(tiny, tmp_path, fails):
    train(tiny(total_steps=16), tmp_path / "run", scoring=Scoring(evaluate_fn=constant_objective(0.25)), display=QUIET)
    (tmp_path / "mine_curves.pdf").write_text("a figure of my own")

    assert "need an evaluation" in fails("compare", "run", "--latex", "table.tex")
    assert "would be overwritten" in fails("compare", "run", "--html", "mine.html")


@pytest.mark.slow
def test_pooled_seeds_show_the_mean_of_their_trainings(succeeds):
    settings = {"n_pms": 10, "max_moves": 4, "train.total_steps": 1024, "train.n_eval_episodes": 10}
    runs = [train_briefly(settings | {"name": f"base-seed{seed}"}, seed=seed) for seed in (0, 1)]
    first, second = (json.loads((run / "results.json").read_text())["evaluations"] for run in runs)
    assert first[-1]["decisions"] != second[-1]["decisions"]

    chosen_cost = np.mean([read_training(run).summary.objective for run in runs])
    heuristic_cost = read_training(runs[0]).scale.rule
    lead = format_difference(chosen_cost - heuristic_cost, heuristic_cost)

    assert re.search(rf"base, 2 seeds +fragment rate ↓ +{chosen_cost:.4f} .* {lead}", succeeds("compare", "runs"))
    assert len(Path("out/report_curves.csv").read_text().splitlines()) > 2
    assert b"/FontFile2" in Path("out/report_curves.pdf").read_bytes()  # an embedded TrueType font


@pytest.mark.slow
def test_plot_curves_draws_each_setting_of_a_result_or_a_folder_with_its_rule(tiny, tmp_path):
    small = tiny(total_steps=16)
    larger = replace(small, name="larger", params={"n_pms": 4, "max_moves": 4})
    result = allocenv.train([small.to_dict(), larger.to_dict()], out=tmp_path, progress=False)

    for runs in (result, tmp_path, [run.folder for run in result.runs]):
        figure = allocenv.plot_curves(runs)
        pyplot.close(figure)

        for panel, run in zip(figure.axes, result.runs, strict=True):
            training = read_training(run.folder)
            heights = {line.get_label(): line.get_ydata()[-1] for line in panel.lines}
            assert heights[run.folder.name] == training.evaluations[-1].objective
            assert heights["look_ahead (best heuristic)"] == training.baselines["look_ahead"]


@pytest.mark.slow
def test_the_band_of_several_seeds_is_their_range(tiny, tmp_path):
    for seed, objective in enumerate([0.2, 0.3, 0.7]):
        config = replace(tiny(total_steps=16), name=f"mine-seed{seed}", seed=seed)
        train(config, config.folder(tmp_path), scoring=Scoring(constant_objective(objective)), display=QUIET)

    figure = allocenv.plot_curves(tmp_path)
    pyplot.close(figure)

    (band,) = (each for each in figure.axes[0].collections if isinstance(each, PolyCollection))
    assert set(band.get_paths()[0].vertices[:, 1]) == {0.2, 0.7}


@pytest.mark.slow
def test_plot_curves_keeps_the_settings_that_the_backend_of_a_notebook_makes(tiny, tmp_path, monkeypatch):
    train(tiny(total_steps=16), tmp_path, scoring=Scoring(evaluate_fn=constant_objective(0.25)), display=QUIET)

    def first_figure_of_a_notebook(**options):
        pyplot.rcParams["interactive"] = True
        return Figure(**options)

    monkeypatch.setitem(pyplot.rcParams, "interactive", False)
    monkeypatch.setattr(pyplot, "figure", first_figure_of_a_notebook)
    allocenv.plot_curves(tmp_path)

    assert pyplot.isinteractive()


def test_plot_curves_refuses_a_folder_that_does_not_exist(tmp_path):
    with pytest.raises(allocenv.UserError, match="runs, which does not exist"):
        allocenv.plot_curves(tmp_path / "runs")


def test_plot_curves_refuses_a_folder_without_runs(tmp_path):
    with pytest.raises(allocenv.UserError, match="expected a run or a folder of runs"):
        allocenv.plot_curves(tmp_path)
