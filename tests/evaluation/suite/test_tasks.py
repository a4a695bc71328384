"""The benchmark's tasks are frozen, and each has a scale that means something."""

from contextlib import closing
from dataclasses import replace

import numpy as np
import pytest
from stable_baselines3.common.logger import Logger

from allocenv.agents.base import build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.two_stage.graph.linear_network import LinearGraphNetwork
from allocenv.agents.two_stage.linear_network import LinearNetwork
from allocenv.core.reporting.statistics import one_per_source
from allocenv.evaluation.suite.anchors import N_PROBES, baseline_objectives, stored_anchors
from allocenv.evaluation.suite.entries import as_algorithm
from allocenv.evaluation.suite.files import collect_results
from allocenv.evaluation.suite.task import REAL, SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS, VERSION, choose_tasks
from allocenv.problems.registry import REGISTRY, make_problem
from allocenv.problems.score_scale import scale_methods
from allocenv.utils.hashing import checksum

SCALE_BY_VERSION = {9: "b1146dacc1164b62", 10: "f07ad57a00c97ea0"}
COLLAPSE = 0.25  # of the score; healthy seeds lie within 0.15 of their median

EACH_TASK = pytest.mark.parametrize("task", TASKS, ids=lambda task: task.name)
EACH_TEST_SET = [
    pytest.param(task, track, id=f"{task.name}-{track}", marks=[pytest.mark.data] if track == REAL else [])
    for task in TASKS
    for track in task.test_sets
]


@pytest.fixture(scope="module")
def leaderboard(tmp_path_factory):
    empty_folder = tmp_path_factory.mktemp("benchmark")
    return collect_results(empty_folder, TASKS, is_quick=False, leaderboard=True, real=True, reference=None)


def test_the_tasks_cover_every_problem():
    assert {task.problem for task in TASKS} == set(REGISTRY) - {"budget/rounds"}


def test_a_problem_stands_for_its_tasks():
    assert [task.name for task in choose_tasks("voting, missions")] == [
        "missions-robots",
        "missions-technicians",
        "missions-projects",
        "voting",
    ]


@EACH_TASK
def test_a_task_separates_random_play_and_the_anchors(task, leaderboard):
    assert stored_anchors()[task.name][SYNTHETIC].standard_errors >= 10
    assert max(leaderboard.task_scores("random", task.name).values()) < 0.5


@EACH_TASK
@pytest.mark.parametrize("rival", ["maskable_ppo", "single_file_ppo", "linear_policy"])
def test_no_published_training_of_a_rival_has_collapsed(task, rival, leaderboard):
    """That would flatter our own agent. Mend the rival's config, and run all its seeds again."""
    scores = list(leaderboard.task_scores(rival, task.name).values())

    assert min(scores) >= np.median(scores) - COLLAPSE


@EACH_TASK
def test_a_test_set_is_large_enough_to_carry_a_claim(task, leaderboard):
    anchors = stored_anchors()[task.name][SYNTHETIC]
    records = [record for record in leaderboard.records if (record.algorithm, record.task) == ("two_stage", task.name)]

    for record in records:
        deviations = anchors.score_deviations(record.instance_costs(SYNTHETIC))
        assert 1.96 * deviations.std(ddof=1) / np.sqrt(len(deviations)) <= 0.08
    assert records


@pytest.mark.slow
@pytest.mark.parametrize(("task", "track"), EACH_TEST_SET)
def test_the_anchors_were_measured_on_these_instances(task, track):
    parts = replace(task.test_sets[track], size=N_PROBES).load(task.problem)

    objectives = baseline_objectives(parts, task.naive)

    anchors = stored_anchors()[task.name][track]
    expected = anchors.expected_probes(len(parts))
    np.testing.assert_allclose(objectives, expected, rtol=1e-6)


def test_a_cluster_that_is_played_with_three_chunk_sizes_counts_once():
    anchors = stored_anchors()["vm-chunks"][REAL]
    objectives = anchors.rule_objectives

    assert (len(objectives), len(anchors.score_deviations(objectives))) == (60, 20)


def test_the_scale_stays_the_same_within_a_version():
    """Others cite scores by the version. A better rule gets a score above 1, and does not become the anchor."""
    scales = [
        (task.key, track, anchors.naive, anchors.rule)
        for task in TASKS
        for track, anchors in stored_anchors()[task.name].items()
    ]

    assert checksum(repr(scales)) == SCALE_BY_VERSION[VERSION]


@EACH_TASK
def test_the_anchors_hold_the_objective_of_every_instance(task):
    for track, anchors in stored_anchors()[task.name].items():
        test_set = task.test_sets[track]
        for mean, objectives in [(anchors.naive, anchors.naive_objectives), (anchors.rule, anchors.rule_objectives)]:
            assert len(objectives) == test_set.size * len(test_set.variations)
            assert one_per_source(objectives, anchors.sources).mean() == pytest.approx(mean, rel=1e-6)


def test_the_leaderboard_is_of_these_tasks_and_anchors(leaderboard):
    # Records of a task that has changed since are left out, and their algorithm is then not ranked.
    assert set(leaderboard.scores()) == set(leaderboard.algorithms) >= {"random", "maskable_ppo", "two_stage"}

    for record in leaderboard.records:
        assert record.higher_is_better == (record.task in ("task", "task-members", "budget"))
        for track, score in record.scores.items():
            cost = -record.objectives[track] if record.higher_is_better else record.objectives[track]
            anchors = stored_anchors()[record.task][track]
            assert one_per_source(record.instance_costs(track), anchors.sources).mean() == pytest.approx(cost)
            assert anchors.score(cost) == pytest.approx(score)


@EACH_TASK
def test_our_agent_never_borrows_the_config_of_maskable_ppo(task):
    own_config = RunConfig.load(task.configs.get("two_stage", task.problem))

    assert as_algorithm("two_stage", {}).config(task, seed=0).agent_params == own_config.agent_params


@EACH_TASK
def test_every_agent_gets_the_same_number_of_decisions(task):
    one_step = as_algorithm("two_stage", {}).config(task, seed=0)
    two_steps = as_algorithm("stable_baselines3:A2C", {}).config(task, seed=0)
    steps_per_decision = 2 if one_step.make_problem().sizes.slots > 1 else 1

    assert one_step.train.total_steps == task.decisions
    assert two_steps.train.total_steps == steps_per_decision * task.decisions
    assert one_step.make_problem() == two_steps.make_problem()


@EACH_TASK
@pytest.mark.slow
def test_the_linear_entry_trains_as_two_stage_does(task):
    two_stage = as_algorithm("two_stage", {}).config(task, seed=0)
    linear = as_algorithm("linear_policy", {}).config(task, seed=0)

    with closing(build_agent(linear.for_acting(), linear.make_problem(), Logger(None, []))) as agent:
        assert (
            type(agent.network) is {"tree": LinearNetwork, "graph": LinearGraphNetwork}[two_stage.agent_params.network]
        )
    assert (linear.train, linear.agent_params.gamma) == (two_stage.train, two_stage.agent_params.gamma)


@pytest.mark.parametrize("task", choose_tasks("all"), ids=lambda task: task.name)
def test_the_anchors_are_those_of_every_other_table(task):
    problem = make_problem(task.problem, **task.test_sets[SYNTHETIC].params)

    naive, (rule, *other_rules) = scale_methods(problem, with_rivals=False)

    assert (naive, rule) == (task.naive, task.rule)
    for other_rule in other_rules:  # elsewhere, the best of the rules scores 1
        parts = replace(task.test_sets[SYNTHETIC], size=N_PROBES).load(task.problem)
        assert baseline_objectives(parts, rule).mean() < baseline_objectives(parts, other_rule).mean()
