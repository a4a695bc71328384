"""Verdicts away from the default parameters: the reference's rivals, cautions, and the cost of large instances."""

import json
import shutil
from dataclasses import dataclass, replace

import numpy as np
import pytest

import allocenv
from allocenv.agents.data.feature_ranges import describe_departures, ranges_in_training
from allocenv.agents.files.model_cards import weights_file
from allocenv.core.solving.rollout import reporting_steps
from allocenv.evaluation.analysis.summary import best_rule
from allocenv.evaluation.inputs import setting
from allocenv.evaluation.tables.sentences import cautions, legend
from allocenv.examples.admission import Admission
from allocenv.examples.bin_packing import BinPacking
from allocenv.examples.inventory import Inventory
from allocenv.examples.job_shop import JobShop
from allocenv.examples.lot_sizing import LotSizing
from allocenv.examples.tardiness import Tardiness
from allocenv.problems.registry import built_in_names, solvers_of, spec_of, split_form
from allocenv.problems.score_scale import scale_methods
from tests.support.notes import words
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS


def evaluate(problem, against, limit=2, **params):
    return allocenv.evaluate(problem, against=against, limit=limit, params=params, progress=False)


# Rivals


@pytest.mark.parametrize("name", built_in_names())
def test_rivals_and_the_naive_baseline_count_only_away_from_the_defaults(name):
    default = allocenv.make_problem(name)
    changed = allocenv.make_problem(name, **SMALL_PARAMS[split_form(name)[0]])
    baselines = spec_of(changed).report.baselines(changed)

    assert set(scale_methods(default)[1]) <= {baselines.rule, baselines.second_rule}
    assert set(scale_methods(changed)[1]) >= {baselines.rule, baselines.naive, *baselines.rivals}


def test_the_cache_policies_that_never_win_are_baselines_but_no_rivals():
    problem = allocenv.make_problem("storage")

    assert scale_methods(problem, with_rivals=True)[1] == ["heat", "frequency", "slow_only"]
    assert {"s3fifo", "cde"} <= solvers_of(problem).keys()


def test_resizing_a_problem_for_its_instances_adds_no_rivals():
    assert evaluate("task", "heuristic").methods == ["linear_cma"]


@pytest.mark.parametrize("params", [{"preset": "material"}, {"horizon": 40.0}])
def test_the_best_heuristic_for_the_setting_is_the_reference(params):
    results = evaluate("task", "heuristic,greedy,patience,tuned_patience", limit=4, **params)

    assert best_rule(results) == results.to_pandas().objective.idxmax() == "greedy"


def test_there_is_no_score_where_the_naive_baseline_wins():
    results = evaluate("task", "naive,heuristic", limit=4, horizon=40.0)

    assert legend(results)[0] == "No score: on these instances, no heuristic beats the naive baseline, greedy."


def test_emptying_machines_has_a_heuristic_to_compare_with():
    assert scale_methods(allocenv.make_problem("vm", objective="empty")) == (
        "random",
        ["greedy", "fewest_first", "shortest_drain"],
    )


# Cautions


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "params", "caution"),
    [
        ("storage", {"devices": "H,M,L_SSD", "max_requests": 1200}, "was trained with 2 devices, not 3"),
        ("storage/migration", {"devices": "H,L", "max_requests": 1200}, "was trained with SSDs only"),
        ("task", {"preset": "electric"}, "was trained on the preset rbf, not on electric"),
        ("task/members", {"horizon": 35.0}, "was trained with horizon=100, and may wait too long with horizon=35"),
        ("task/members", {"horizon": 80.0}, None),
        ("task", {"horizon": 35.0}, None),
        ("storage", {"devices": "H,L", "max_requests": 1200}, None),
        ("task", {"n_tasks": 5}, None),
    ],
)
def test_an_agent_outside_its_training_gets_a_caution(problem, params, caution, tmp_path):
    name = problem.replace("/", "_") if "/" in problem else f"{problem}_two_stage"
    agent = tmp_path / "mine.safetensors"  # for our own agents, their cards decide
    shutil.copy(weights_file(name), agent)
    shutil.copy(weights_file(name).with_suffix(".json"), agent.with_suffix(".json"))

    results = allocenv.evaluate(problem, {"mine": agent}, against=[], limit=2, params=params, progress=False)
    found = [str(note) for note in cautions(results) if "trained" in note.text]

    assert [caution in note for note in found] == ([True] if caution else [])


@pytest.mark.parametrize(
    ("training_params", "is_cautioned"),
    [
        ({}, True),
        ({"horizon": 40.0}, False),
        ({"source": "varied"}, False),
        ({"action": "entity"}, False),
        ({"preset": "rbf", "source": "days"}, False),
    ],
    ids=["the default", "a similar horizon", "varied days", "pre-assign", "unknown files"],
)
def test_a_short_horizon_in_a_file_is_compared_with_that_of_the_training(training_params, is_cautioned, tmp_path):
    file = tmp_path / "day.json"
    file.write_text(json.dumps({"preset": "rbf", "horizon": 35, "entities": [{}], "tasks": [{}]}))
    problem = allocenv.make_problem("task", source=str(file))

    assert ("horizon=35" in spec_of(problem).report.outside_training(problem, training_params)) == is_cautioned


@pytest.mark.parametrize(("step_limit", "is_cut"), [(10, True), (3000, False)])
def test_episodes_that_the_step_limit_cuts_short_get_a_caution(step_limit, is_cut):
    assert ("step_limit" in words(cautions(evaluate("task", "greedy", step_limit=step_limit)))) == is_cut


@dataclass(frozen=True)
class CountingLots(LotSizing):
    """Lot sizing with a feature that grows with the horizon."""

    n_periods: int = 6

    def view(self, plant):
        view = super().view(plant)
        return replace(view, context={**view.context, "periods left": len(plant.demands) - plant.period})


@pytest.fixture(scope="module", params=["two_stage", "cma_es"])
def counting_run(request, tmp_path_factory):
    overrides = SHORT_TRAINING if request.param == "two_stage" else {"train.total_steps": 200, "train.figures": False}
    config = f"{__name__}:CountingLots/{request.param}"
    return allocenv.train(config, overrides=overrides, out=tmp_path_factory.mktemp("runs"), progress=False)


@pytest.mark.slow
@pytest.mark.parametrize(("n_periods", "is_named"), [(6, False), (8, False), (30, True)])
def test_a_feature_far_outside_its_training_range_is_named_under_the_table(counting_run, n_periods, is_named):
    results = allocenv.evaluate(counting_run, against="naive", limit=2, n_periods=n_periods, progress=False)

    assert ("`periods left` reaches 30, but training saw 1 to 6." in words(cautions(results))) == is_named
    assert is_named or "periods left" not in words(cautions(results))


@pytest.mark.slow
def test_decide_names_such_a_feature_once_even_after_an_export(counting_run, caplog, tmp_path, succeeds):
    succeeds("export", "weights", counting_run, "--name", "lots", "--out", tmp_path)
    agent = allocenv.load(tmp_path / "lots.safetensors")

    for n_periods, n_warnings in [(6, 0), (30, 1), (40, 1)]:
        problem = CountingLots(n_periods)
        agent.decide(problem.view(problem.start(problem.sample_instance(np.random.default_rng(0)))))
        assert caplog.text.count("`periods left` reaches") == n_warnings


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "size"),
    [
        (Admission(), "n_requests"),
        (BinPacking(), "n_items"),
        (Inventory(), "n_periods"),
        (JobShop(), "n_jobs"),
        (LotSizing(), "n_periods"),
        (Tardiness(), "n_jobs"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_no_feature_of_our_examples_grows_with_the_instance(problem, size):
    def ranges_of(problem):
        heuristic = solvers_of(problem)[next(iter(spec_of(problem).rules))].solver
        return ranges_in_training(problem, heuristic.make(problem, np.random.default_rng(0)), reads_graph=False)

    larger = replace(problem, **{size: 5 * int(np.max(getattr(problem, size)))})

    assert describe_departures(ranges_of(larger), ranges_of(problem)) == ""


# Large instances


def test_a_policy_of_the_users_is_not_warmed_up_on_a_whole_episode():
    calls = []

    def first_legal(obs):
        calls.append(None)
        return int(obs["action_mask"].argmax())

    results = allocenv.evaluate(
        "vm", {"mine": first_legal}, against=[], limit=1, n_pms=60, max_moves=40, progress=False
    )

    assert len(calls) < 1.3 * 2 * results.rows[0].decisions


def test_the_steps_of_a_batch_are_reported():
    problem = allocenv.make_problem("task")
    instances = problem.validation_instances(3)
    reports = []

    with reporting_steps(lambda n_episodes, step, expected_steps: reports.append((n_episodes, step))):
        solutions = solvers_of(problem)["greedy"].batch_solver(problem, instances)

    assert reports == [(3, step + 1) for step in range(max(len(solution.actions) for solution in solutions))]


def test_without_a_limit_large_instances_are_drawn_only_as_far_as_they_fit(monkeypatch):
    monkeypatch.setattr(setting, "MAX_SET_BYTES", 1)

    chosen = setting.choose_setting("missions", {}, "test", None, {})

    assert (len(chosen.instances), chosen.n_for_verdict) == (setting.MIN_LARGE_INSTANCES, 0)
    assert "--limit draws more" in chosen.notes[-1].text
    assert len(setting.choose_setting("missions", {}, "test", 7, {}).instances) == 7


# Advice before training


@pytest.mark.parametrize(
    ("problem", "params", "agent", "discount", "config"),
    [
        ("task", {"action": "entity"}, "two_stage", 1.0, "task/members"),
        ("task", {"action": "entity"}, "preassign", 1.0, None),
        ("task", {"action": "entity"}, "preassign_sac", 1.0, None),
        ("task/members", {}, "two_stage", 1.0, None),
        ("storage", {"reward": "saving"}, "two_stage", 0.0, "storage/saving"),
        ("storage", {"reward": "saving"}, "two_stage", 0.99, None),
    ],
)
def test_a_hard_variant_with_an_unsuitable_learner_names_the_right_config(problem, params, agent, discount, config):
    problem = allocenv.make_problem(problem, **params)
    advice = spec_of(problem).training_advice(problem, agent, discount)

    assert config in advice if config else advice == ""
