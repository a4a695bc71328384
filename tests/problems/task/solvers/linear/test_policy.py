"""The linear policy: the teams that it sends, its weights and its fitness function."""

import json

import numpy as np
import pytest
from safetensors.numpy import save

from allocenv.core.batch import Batch
from allocenv.core.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.task.mission import build_mission
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.heuristics import RULES
from allocenv.problems.task.solvers.linear.policy import LinearPolicy, net_values
from allocenv.problems.task.solvers.linear.training import TeamFitness
from allocenv.problems.task.teams.features import SAVING_NEXT
from allocenv.problems.task.teams.weights import (
    TENSOR_SIZES,
    from_tensors,
    patience_weights,
    pretrained_path,
    pretrained_weights,
    read_weights,
    to_tensors,
)
from allocenv.utils.errors import InputError
from tests.support.task_rules import play

PRESETS = ("rbf", "material", "electric", "almighty")


def acted(problem, missions, weights):
    """The nets of missions that the policy acts on, choice by choice."""
    batch = Batch(problem.for_instances(missions), len(missions))
    batch.load(missions)
    policy = LinearPolicy(weights)
    while not batch.state.model.is_over.all():
        outcome = batch.step(policy(batch))
        assert not outcome.illegal[~batch.state.model.is_over].any()
    return -batch.costs()


def test_weights_that_say_patience_wait_for_the_cheap_entity():
    """As the rule does: the cheap one (cost 1) serves both tasks, one after the other: 2 * (10 - 1)."""
    mission = build_mission([1, 8], [[4], [4]], [10, 10], [[4], [4]], slots=2)
    assert net_values(Task(), [mission], patience_weights()[None])[0, 0] == pytest.approx(18.0)


def test_branch_and_bound_finds_the_cheaper_team():
    """Need 10. By ability per cost 6 for 1 comes first, then 5 for 0.9: 1.9. Instead of both 10 for 1.7 will do."""
    mission = build_mission([1.0, 0.9, 1.7], [[6], [5], [10]], [10], [[10]], slots=1)
    assert net_values(Task(), [mission], patience_weights(3.0)[None])[0, 0] == pytest.approx(8.3)


def far_and_near():
    """A cheap entity (1) is 40 away, a dear one (5) where three tasks of value 10 come up, one after the other."""
    return build_mission(
        [1, 5], [[4], [4]], [10] * 3, [[4]] * 3, slots=1, xy=[[40, 0], [0, 0]], task_xy=np.zeros((3, 2))
    )


def test_a_price_of_slot_time_sends_the_near_while_tasks_queue():
    """A tenth of the horizon costs ten mean values: the dear one serves two. None queues then: the cheap one comes.
    (10 - 5) * 2 + (10 - 1)."""
    problem = Task("material", action="entity")
    assert net_values(problem, [far_and_near()], patience_weights(9.0, 0.0, 10.0)[None])[0, 0] == pytest.approx(19.0)
    assert net_values(problem, [far_and_near()], patience_weights(9.0, 0.0, 1e-9)[None])[0, 0] == pytest.approx(27.0)


def test_who_would_come_too_late_is_left_out_of_the_team():
    """The cheap one takes 40 of 30; without a price of slot time its team is the only one that is looked at."""
    problem = Task("material", horizon=30, action="entity")
    assert net_values(problem, [far_and_near()], patience_weights(9.0, 0.0, 1e-9)[None])[0, 0] == pytest.approx(15.0)
    assert net_values(problem, [far_and_near()], patience_weights(9.0)[None])[0, 0] == 0.0


def test_files_of_before_slot_time_had_a_price_mean_none():
    parts = to_tensors(patience_weights(0.2, 0.4))
    del parts["slot_time"]
    np.testing.assert_array_equal(from_tensors(parts), patience_weights(0.2, 0.4))


def test_files_of_before_a_feature_was_known_do_not_weigh_it():
    parts = to_tensors(patience_weights(0.2))
    np.testing.assert_array_equal(from_tensors(parts | {"score": parts["score"][:26]}), patience_weights(0.2))


def test_a_policy_can_wait_for_the_cheap_who_are_about_to_return():
    """Each task needs the cheap one (1) and one of the dear (8), or two of these. The second task opens at 5, the cheap
    one is back at 7. Two dear ones earn 30 - 16 there, those who wait for it 30 - 9."""
    mission = build_mission([1, 8, 8, 8], [[4]] * 4, [30, 30], [[5], [5]], slots=2, work=[7, 1], arrival=[0, 1])
    weights = patience_weights(10.0)
    assert net_values(Task(), [mission], weights[None])[0, 0] == pytest.approx(35.0)
    weights[SAVING_NEXT] = -100.0
    assert net_values(Task(), [mission], weights[None])[0, 0] == pytest.approx(42.0)


def test_acting_choice_by_choice_earns_what_playing_in_one_go_does():
    problem = Task(n_entities=(10, 40), n_slots=(2, 6), n_tasks=(5, 12), n_abilities=(1, 4), action="entity")
    missions = [problem.sample_instance(np.random.default_rng(i)) for i in range(4)]
    weights = pretrained_weights("rbf")
    together = net_values(problem, missions, weights[None])[0]
    np.testing.assert_allclose(acted(problem, missions, weights), together)
    np.testing.assert_allclose([net_values(problem, [m], weights[None])[0, 0] for m in missions], together)


def test_a_second_episode_of_the_same_row_starts_afresh():
    problem = Task(n_tasks=6, action="entity")
    missions = [problem.sample_instance(np.random.default_rng(i)) for i in range(2)]
    batch = Batch(problem.for_instances(missions), 1)
    policy = LinearPolicy(pretrained_weights("rbf"))
    found = []
    for mission in missions:
        batch.load([mission])
        while not batch.state.model.is_over.all():
            batch.step(policy(batch))
        found.append(-batch.costs()[0])
    np.testing.assert_allclose(found, net_values(problem, missions, pretrained_weights("rbf")[None])[0])


@pytest.mark.parametrize("preset", PRESETS)
def test_pretrained_weights_earn_what_their_card_says(preset):
    """On the first three validation instances of the card."""
    card = json.loads(pretrained_path(preset).with_suffix(".json").read_text())
    problem = Task(preset, action="entity")
    missions = [problem.sample_instance(np.random.default_rng([900_000, i])) for i in range(3)]
    np.testing.assert_allclose(-net_values(problem, missions, pretrained_weights(preset)[None])[0], card["reproduce"])


@pytest.mark.parametrize(("preset", "rule"), [("rbf", "patience"), ("material", "rate"), ("electric", "greedy")])
def test_pretrained_weights_earn_more_than_the_best_rule(preset, rule):
    problem = Task(preset, action="entity")
    missions = [mission for _, mission in problem.instance_set("test")]
    assert (
        net_values(problem, missions, pretrained_weights(preset)[None]).mean()
        > -play(problem, missions, RULES[rule]).mean()
    )


def test_the_price_of_slot_time_earns_a_sixth_more_than_the_rate_rule():
    problem = Task("material", action="entity")
    missions = [mission for _, mission in problem.instance_set("test")]
    rate = -play(problem, missions, RULES["rate"]).mean()
    assert net_values(problem, missions, pretrained_weights("material")[None]).mean() > 7 / 6 * rate


@pytest.mark.data
def test_the_published_material_preset_is_played_well_in_both_modes():
    """Rate greedy: 462; the best of its variants: 485."""
    for mode in ("paper", "fixed"):
        problem = Task("material", mode, "published", action="entity")
        missions = [mission for _, mission in problem.instance_set("published")]
        assert acted(problem, missions, pretrained_weights("material"))[0] >= 485


def test_the_trap_of_the_generalist_is_avoided_whatever_the_seed():
    problem = Task("almighty", action="entity")
    missions = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(10)]
    assert (net_values(problem, missions, pretrained_weights("almighty")[None]) == 35.0).all()


def test_a_task_that_nobody_can_cover_is_left_alone():
    mission = build_mission([1, 1], [[4], [4]], [10, 10], [[40], [4]], slots=2)
    assert net_values(Task(), [mission], patience_weights()[None])[0, 0] == pytest.approx(9.0)


def test_the_solver_plans_what_the_policy_earns():
    problem = Task(n_tasks=6, action="entity")
    mission = problem.sample_instance(np.random.default_rng(0))
    found = solvers_of(problem)["linear_cma"].solver(
        problem.for_instances([mission]), mission, SolverOptions(10.0, np.random.default_rng(0))
    )
    assert found.objective == pytest.approx(-net_values(problem, [mission], pretrained_weights("rbf")[None])[0, 0])


def test_weights_survive_a_file(tmp_path):
    weights = np.arange(sum(TENSOR_SIZES.values()), dtype=float)
    (tmp_path / "x.safetensors").write_bytes(save(to_tensors(weights)))
    np.testing.assert_array_equal(read_weights(tmp_path / "x.safetensors"), weights)


def test_a_wrong_file_is_named(tmp_path):
    path = tmp_path / "x.safetensors"
    with pytest.raises(InputError, match=r"x\.safetensors.*the file"):
        read_weights(path)
    path.write_bytes(b"nothing")
    with pytest.raises(InputError, match=r"x\.safetensors.*safetensors"):
        read_weights(path)
    with pytest.raises(InputError, match="tensors"):
        from_tensors({"score": np.zeros(3)})
    with pytest.raises(InputError, match="shape of prices"):
        from_tensors(to_tensors(patience_weights()) | {"prices": np.zeros(3)})
    with pytest.raises(InputError, match="not finite"):
        from_tensors(to_tensors(patience_weights()) | {"prices": np.full(TENSOR_SIZES["prices"], np.nan)})


def test_training_starts_at_patience_and_varies_sizes_and_load():
    fitness = TeamFitness(Task(n_tasks=4, action="entity"), n_instances=4, varied=0.5)
    np.testing.assert_array_equal(fitness.start(), patience_weights())
    np.testing.assert_array_equal(
        TeamFitness(Task(n_tasks=4, action="entity"), start_at="pretrained").start(), pretrained_weights("rbf")
    )
    shares = fitness.returns(np.stack([fitness.start()] * 2), np.random.default_rng(0))
    assert shares.shape == (2, 4)
    np.testing.assert_array_equal(shares[0], shares[1])
    varied = fitness.sample_varied_mission(np.random.default_rng(0))
    assert (varied.n_entities, varied.slots) != (60, 5)
    assert varied.n_abilities == 3
    assert len(varied.impossible_tasks) == 0
