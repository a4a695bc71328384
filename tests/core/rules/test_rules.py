"""The hooks with which a subclass changes a built-in problem's rules, in the environment."""

import pickle
from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.checker.future import cuts_at
from allocenv.core.batch import Batch
from allocenv.core.problem.transition import EpisodeState
from allocenv.core.rules.facts import describe_facts
from allocenv.core.rules.features import BEST_GAIN, gains_of
from allocenv.core.solving.replay import replay, states_along
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import GREEDY_UNDER_RULES, first_fit, greedy, random_legal
from allocenv.problems.registry import spec_of
from allocenv.utils.errors import UserError
from tests.support.own_rules import (
    COUNTING,
    RANDOM,
    SMALL,
    VM,
    Energy,
    RandomTask,
    ZonedEnergy,
    Zones,
    watts,
    with_hooks,
)

every_problem = pytest.mark.parametrize("name", RANDOM)

#: For each problem, something that grows during an episode.
COUNTS = {
    "vm": lambda s: s.moves,
    "storage": lambda s: s.pages_written,
    "task": lambda s: len(s.done_value),
    "budget": lambda s: s.n_groups.sum(),
}


def facts(problem, state):
    return problem.facts(EpisodeState(state, 0))


def values(s):
    return {name: np.asarray(getattr(s, name)).tolist() for name in dir(s)}


def started(problem, seed=0):
    batch = Batch(problem, 1, seed)
    batch.reset()
    return batch


def random_episode(problem, seed=0):
    instance = problem.sample_instance(np.random.default_rng(seed))
    problem = problem.for_instances([instance])
    (episode,) = rollout(problem, [instance], random_legal(np.random.default_rng(seed)))
    return problem, instance, episode


def all_masks(batch):
    return np.array([batch.placement_mask(np.array([slot]))[0] for slot in range(batch.problem.sizes.slots)])


# Constraints


@pytest.mark.slow
@pytest.mark.parametrize(
    "problem",
    [*(RANDOM[name](**SMALL[name]) for name in RANDOM), RandomTask(action="entity", **SMALL["task"])],
    ids=[*RANDOM, "entity"],
)
def test_the_masks_the_step_and_the_graph_agree(problem):
    notes = allocenv.check_problem(problem, episodes=4, seconds=4)

    assert not [note for note in notes if "shows the future" in note]


@pytest.mark.parametrize("name", ["vm", "storage", "budget"])
@pytest.mark.parametrize("seed", range(2))
def test_a_constraint_takes_away_the_forbidden_pairs_and_no_others(name, seed):
    problem = RANDOM[name](seed=seed, **SMALL[name])
    batch, usual = started(problem, seed), started(allocenv.make_problem(name, **SMALL[name]), seed)
    policy = random_legal(np.random.default_rng(seed))

    for _ in range(3):
        pairs = problem.forbidden(facts(problem, batch.state))
        pairs = pairs if name == "budget" else pairs.repeat(problem.sizes.variants, axis=1)
        expected = all_masks(usual)
        expected[: len(pairs), : pairs.shape[1]] &= ~pairs

        assert np.array_equal(all_masks(batch), expected)
        assert np.array_equal(batch.observe().slot_mask[0], usual.observe().slot_mask[0] & expected.any(axis=1))
        action = policy(batch)
        assert batch.step(action).rewards == usual.step(action).rewards


def test_a_forbidden_action_is_illegal_and_explained():
    problem = with_hooks("vm", forbidden=lambda self, s: np.ones((1, 1), bool))
    _, instance, episode = random_episode(allocenv.make_problem("vm", **SMALL["vm"]))

    result = replay(problem.for_instances([instance]), instance, episode.actions[:1])

    assert result.illegal[0]
    assert result.metrics["moves"] == 0
    assert "Mine.forbidden rules it out" in result.refused


def test_teams_are_built_anew_without_their_forbidden_members():
    usual = started(allocenv.make_problem("task"))
    (member, *_) = np.flatnonzero(usual.state.teams.team[0, usual.state.proposals.is_legal[0]].any(axis=0))
    members = {"forbidden": lambda self, s: (np.arange(len(s.task_of)) == member)[:, None]}

    state = started(type("Mine", (type(usual.problem),), members)()).state

    assert np.array_equal(state.proposals.is_legal, usual.state.proposals.is_legal)
    assert not state.teams.team[0, state.proposals.is_legal[0], member].any()


# Objectives


@every_problem
@pytest.mark.parametrize(("direction", "sign"), [("minimises", 1), ("maximises", -1)])
def test_the_rewards_add_up_to_the_gain_in_an_own_objective(name, direction, sign):
    members = {direction: "things", "own_objective": lambda self, s: 7 + COUNTS[name](s)}
    problem, instance, episode = random_episode(with_hooks(name, **members))
    *_, state = states_along(problem, instance, episode.actions)
    count = COUNTS[name](facts(problem, state))

    assert count > 0
    assert episode.cost == episode.metrics["objective"] == sign * (7 + count)
    assert episode.rewards.sum() == pytest.approx(-sign * count)
    assert (problem.maximises or problem.minimises) == "things"


@every_problem
def test_an_added_cost_changes_the_return_at_the_built_in_rate(name):
    problem, instance, episode = random_episode(with_hooks(name, added_cost=lambda self, s: 0.01 * COUNTS[name](s)))
    usual = allocenv.make_problem(name, **SMALL[name]).for_instances([instance])
    same = replay(usual, instance, episode.actions)
    others = (rollout(usual, [instance], random_legal(np.random.default_rng(seed)))[0] for seed in range(1, 50))
    other = next(other for other in others if abs(other.cost - same.costs[-1]) > 1e-6)

    built_in_rate = (other.rewards.sum() - same.rewards.sum()) / (other.cost - same.costs[-1])
    added = episode.cost - same.costs[-1]

    assert added > 0
    assert (episode.rewards.sum() - same.rewards.sum()) / added == pytest.approx(built_in_rate, rel=1e-2)
    assert abs(episode.metrics["built_in_objective"]) == abs(same.costs[-1])
    assert "added cost" in problem.minimises


@pytest.mark.parametrize("problem_class", [Energy, ZonedEnergy])
@pytest.mark.parametrize("source", ["calibrated", "roomy"])
def test_the_estimated_gains_are_those_of_the_best_moves(problem_class, source):
    batch = started(problem_class(source=source, **SMALL["vm"]))
    problem, s = batch.problem, facts(batch.problem, batch.state)
    gains = gains_of(problem, batch.state, 0)

    for vm, mask in enumerate(all_masks(batch)[: len(s.vm_cores)]):
        placements = np.flatnonzero(mask & (np.arange(len(mask)) // problem.sizes.variants != s.machine_of[vm]))
        trials = batch.take(np.zeros(max(len(placements), 1), int))
        rewards = trials.step([(vm, each) for each in placements]).rewards if len(placements) else [0.0]
        assert gains.best[vm] == pytest.approx(max(rewards), abs=1e-4)
    assert gains.best.any()


def crowding(self, s):
    return np.bincount(s.machine_of, np.arange(len(s.machine_of)) % 7 == 0, len(s.cores)) ** 2 + watts(s) / 1000


@pytest.mark.parametrize(
    "objective",
    [lambda self, s: watts(s), lambda self, s: watts(s).sum(), lambda self, s: watts(s) * watts(s).std(), crowding],
    ids=["by machine", "one number", "coupled machines", "by VM"],
)
def test_greedy_takes_the_best_move_whether_or_not_the_estimates_hold(objective):
    problem = with_hooks("vm", minimises="cost", own_objective=objective)
    for seed in range(3):
        batch = started(problem, seed)
        action = GREEDY_UNDER_RULES.make(problem, np.random.default_rng(0))(batch)

        assert batch.take(np.zeros(1, int)).step(action).rewards == pytest.approx(batch.step(greedy(batch)).rewards)


@pytest.mark.parametrize("hook", ["own_objective", "added_cost"])
def test_under_another_objective_an_agent_sees_its_gains_the_own_data_and_all_vms(hook):
    own_data = lambda self, s, rng: {"is_old": np.arange(len(s.vm_cores)) % 2 == 0}  # noqa: E731
    problem = with_hooks("vm", minimises="cost", own_data=own_data, **{hook: lambda self, s: watts(s)})
    obs = started(problem).observe()
    plain = started(VM(observation="plain", **SMALL["vm"])).observe()

    assert np.array_equal(obs.slot_mask, plain.slot_mask)
    assert obs.slots[0, :, -3].any()
    assert obs.slots[0, :4, -1].tolist() == [1, 0, 1, 0]
    assert started(problem).graph().choices.features[:, -1].any()
    assert Zones(**SMALL["vm"]).sizes == VM(**SMALL["vm"]).sizes


def test_the_rules_of_two_classes_combine_in_either_order():
    for bases in [(Zones, Energy), (Energy, Zones)]:
        problem, _, episode = random_episode(type("Both", bases, {})(**SMALL["vm"]))

        assert episode.cost > 500
        assert episode.metrics["strays"] == 0
        assert started(problem).observe().slots[0, :, -1].any()
        assert spec_of(problem).problem is type(problem)


# What the hooks see


@every_problem
def test_s_has_the_documented_names_and_is_read_only(name):
    problem = RANDOM[name](**SMALL[name])
    s = facts(problem, started(problem).state)

    support = problem.rule_support
    assert set(dir(s)) == {*describe_facts(support.facts_class), *support.proposal_facts, "barred"}
    assert not any(getattr(s, each).flags.writeable for each in dir(s) if isinstance(getattr(s, each), np.ndarray))
    with pytest.raises(AttributeError, match="did you mean `barred`"):
        s.bared  # noqa: B018


def test_s_has_no_padding_and_the_names_of_the_instance():
    clusters = [VM(n_pms=n_pms).sample_instance(np.random.default_rng(0)) for n_pms in (3, 8)]
    batch = Batch(Zones(source=clusters), 1)
    batch.load(clusters[:1])
    s = facts(batch.problem, batch.state)

    assert (tuple(s.vm_names), tuple(s.machine_names)) == (clusters[0].vm_ids, clusters[0].pm_ids)
    assert np.allclose(np.bincount(s.machine_of, s.vm_cores), s.used_cores)
    assert s.cores.shape == s.zone.shape == (3,)


@pytest.mark.parametrize("name", ["storage", "task", "budget"])
@pytest.mark.parametrize("seed", range(3))
def test_s_does_not_depend_on_the_hidden_future(name, seed):
    problem, instance, episode = random_episode(RANDOM[name](**SMALL[name]), seed)
    steps = range(0, len(episode.actions), 3)

    for step, variant in cuts_at(problem, instance, episode.actions, steps, np.random.default_rng(seed)):
        seen = []
        for each in (instance, variant):
            own_problem = problem.for_instances([each])
            *_, state = states_along(own_problem, each, episode.actions[:step])
            seen.append(values(facts(own_problem, state)))
        assert seen[0] == seen[1]


def test_the_budgets_value_waits_for_the_end_of_the_update():
    problem = with_hooks("budget", own_metrics=lambda self, s: {"known": s.value})
    _, instance, episode = random_episode(problem)

    n_ahead, last_known = 0, 0.0
    for state in states_along(problem, instance, episode.actions):
        metrics = problem.metrics(state, 0)
        is_finished = state.alloc.n_held[0, 0] == 0
        assert metrics["known"] == (metrics["value"] if is_finished else last_known)
        n_ahead += metrics["value"] > metrics["known"]
        last_known = metrics["known"]
    assert n_ahead > 0
    assert last_known == episode.metrics["value"]


@every_problem
def test_own_data_depends_on_the_instance_alone(name):
    problem = RANDOM[name](**SMALL[name])
    instances = [problem.sample_instance(np.random.default_rng(seed)) for seed in (0, 1)]
    batch = Batch(problem.for_instances(instances), 3, seed=5)
    batch.load([*instances, instances[0]])

    first, second, again = (batch.problem.facts(EpisodeState(batch.state, row)).barred for row in range(3))

    assert np.array_equal(first, again)
    assert not np.array_equal(first, second)


@every_problem
def test_own_data_survives_a_checkpoint_and_a_pickle(name):
    batch, other = (started(RANDOM[name](**SMALL[name]), seed) for seed in (0, 1))
    batch.step(random_legal(np.random.default_rng(0))(batch))

    other.load_state_dict(batch.state_dict())

    for state in (other.state, pickle.loads(pickle.dumps(batch.state))):
        assert values(facts(batch.problem, state)) == values(facts(batch.problem, batch.state))


# Data that remembers


@every_problem
def test_a_memory_is_part_of_the_state(name):
    batch, other = (started(COUNTING[name](**SMALL[name]), seed) for seed in (0, 1))
    batch.step(first_fit(batch))
    other.load_state_dict(batch.state_dict())
    copies = [other, batch.take(np.zeros(1, int)), pickle.loads(pickle.dumps(batch))]

    batch.step(first_fit(batch))

    for copy in copies:
        assert facts(copy.problem, copy.state).steps == 1
        copy.step(first_fit(copy))
        assert values(facts(copy.problem, copy.state)) == values(facts(batch.problem, batch.state))


@every_problem
def test_an_illegal_step_and_a_step_after_the_end_change_no_data(name):
    batch = started(COUNTING[name](**SMALL[name]))
    assert batch.step(np.array([[-1, -1]])).illegal[0]
    assert facts(batch.problem, batch.state).steps == 0

    while not (batch.outcome.terminated[0] or batch.outcome.truncated[0]):
        batch.step(first_fit(batch))
    n_steps = facts(batch.problem, batch.state).steps
    batch.step(np.array([batch.problem.noop_action]))

    assert facts(batch.problem, batch.state).steps == n_steps > 0


def test_the_proposed_team_is_the_one_that_leaves():
    batch = started(RandomTask(**SMALL["task"]))
    for _ in range(10):
        before, action = facts(batch.problem, batch.state), first_fit(batch)
        batch.step(action)
        has_left = facts(batch.problem, batch.state).last_task != before.last_task

        assert np.array_equal(has_left, np.pad(before.proposed_team, ((0, 0), (0, 1)))[:, action[0, 0]])


def test_a_beam_tells_the_orders_of_moves_apart_only_under_a_memory():
    def keys(problem):
        return problem.decision_keys(started(problem).state, np.zeros(1, np.int32), np.zeros((1, 2), np.int32))

    assert keys(COUNTING["vm"](**SMALL["vm"])) is None
    assert keys(Energy(**SMALL["vm"])) is not None


HEATING = {
    "own_data": lambda self, s, rng: {"heat": np.zeros(len(s.cores))},
    "next_data": lambda self, before, s: {"heat": s.heat + (s.n_vms > before.n_vms)},
}


@pytest.mark.parametrize(
    ("members", "is_shown"),
    [
        ({"own_objective": lambda self, s: watts(s) + np.bincount(s.machine_of, s.machine_of != s.home_of)}, False),
        ({"own_objective": lambda self, s: watts(s) + s.heat, **HEATING}, False),
        ({"own_objective": lambda self, s: watts(s), **HEATING}, True),
        ({"own_objective": lambda self, s: watts(s) + 0.1 * s.moves}, True),
    ],
    ids=["by VM", "by memory", "beside a memory", "by move"],
)
def test_an_agent_sees_either_the_true_gain_or_none(members, is_shown):
    batch = started(with_hooks("vm", minimises="cost", **members))
    roots = batch.observe().slots[0, :, batch.problem.feature_names.slots.index(BEST_GAIN)]
    vm = np.abs(roots).argmax()

    reward = batch.step([(vm, gains_of(batch.problem, batch.state, 0).best_placement[vm])]).rewards[0]

    assert roots[vm] * abs(roots[vm]) == pytest.approx(reward * is_shown, abs=1e-4)
    assert roots.any() == is_shown


@pytest.mark.parametrize(
    ("name", "mean_so_far", "as_sum"),
    [
        ("storage", lambda s: s.pages_written / max(s.n_served, 1), lambda s: s.pages_written / s.n_requests),
        ("budget", lambda s: s.n_rollouts / (s.budget * max(s.progress, 1e-9)), lambda s: s.n_rollouts / s.budget),
    ],
)
def test_a_mean_so_far_is_charged_like_a_sum(name, mean_so_far, as_sum):
    costs = [lambda self, s: mean_so_far(s), lambda self, s: as_sum(s)]
    (*_, first), (*_, second) = (random_episode(with_hooks(name, added_cost=cost)) for cost in costs)

    assert first.cost == pytest.approx(second.cost)
    assert first.rewards == pytest.approx(second.rewards)


def test_a_price_on_wasted_groups_is_charged_to_those_groups():
    problem = with_hooks("budget", added_cost=lambda self, s: 100 * (s.n_groups - s.n_mixed).sum() / s.budget)
    problem, instance, episode = random_episode(problem)

    charges = (replay(problem.without_hooks, instance, episode.actions).rewards - episode.rewards).round(4)

    assert set(charges) == {0, 1}
    assert charges.sum() > 0


def test_greedy_asks_for_the_forbidden_pairs_once_for_each_move():
    calls = []
    forbidden = lambda self, s: calls.append(s) or np.zeros((1, 1), bool)  # noqa: E731
    batch = started(with_hooks("vm", forbidden=forbidden, added_cost=lambda self, s: s.moves))
    assert batch.problem.sizes  # finding the features takes a call too
    calls.clear()

    GREEDY_UNDER_RULES.make(batch.problem, np.random.default_rng(0))(batch)

    assert len(calls) == 1


# Refusals


@pytest.mark.parametrize(
    ("name", "members", "message"),
    [
        ("vm", {"forbidden": lambda self, s: s.used_cores > 9}, r"forbidden: .*\[VMs, machines\]"),
        ("vm", {"forbidden": lambda self, s: np.zeros((1, 1))}, "forbidden: expected booleans"),
        ("vm", {"own_objective": lambda self, s: 1}, "either `minimises"),
        ("vm", {"own_objective": lambda self, s: 1, "minimises": "a", "maximises": "b"}, "either `minimises"),
        ("vm", {"own_objective": lambda self, s: 1, "added_cost": lambda self, s: 1}, "add the cost there"),
        ("vm", {"added_cost": lambda self, s: None}, "added_cost: expected one number"),
        ("vm", {"added_cost": lambda self, s: s.vm_cores}, "each of the 6 machines"),
        ("vm", {"added_cost": lambda self, s: np.nan}, "finite"),
        ("task", {"added_cost": lambda self, s: 1, "minimises": "cost"}, "Name it with `maximises`"),
        ("vm", {"own_metrics": lambda self, s: {"moves": 1}}, "has a metric 'moves'"),
        ("vm", {"own_metrics": lambda self, s: {"load": s.used_cores}}, "one number for each name"),
        ("vm", {"own_data": lambda self, s, rng: {"cores": [1]}}, "does not have yet"),
        ("vm", {"own_data": lambda self, s, rng: {"zone": [None]}}, "numbers, booleans or strings"),
        ("vm", {"forbiden": lambda self, s: 0}, "did you mean `forbidden`"),
        ("vm", {"minimises": "watts"}, "`own_objective`"),
        ("storage", {"forbidden": lambda self, s: np.ones((1, 1), bool)}, "slowest device"),
    ],
)
def test_a_faulty_hook_is_explained(name, members, message):
    with pytest.raises(UserError, match=message):
        allocenv.make(with_hooks(name, **members)).reset(seed=0)


@pytest.mark.parametrize(
    ("problem", "params", "message"),
    [
        (Energy(), {"goal": 0.1}, "`goal`"),
        (Energy(), {"move_price": 1.0}, "`move_price`"),
        (Zones(), {"objective": "pending"}, "objective=pending"),
        (RandomTask(), {"action": "member"}, "action=team"),
        (RANDOM["storage"](), {"mode": "migration", "loop": "open"}, "mode=placement"),
    ],
)
def test_parameters_that_cannot_work_with_the_rules_are_refused(problem, params, message):
    with pytest.raises(UserError, match=message):
        replace(problem, **params)


def test_a_problem_with_fixed_rules_refuses_the_hooks():
    with pytest.raises(UserError, match="has fixed rules"):
        allocenv.make(type("Mine", (allocenv.PROBLEMS["voting"],), {"forbidden": lambda self, s: 0})())


def test_a_shaped_reward_must_come_after_the_rules():
    shaping = {"shape_reward": lambda self, step: 2 * step.reward}
    _, _, usual = random_episode(Energy(**SMALL["vm"]))
    _, _, shaped = random_episode(type("Shaped", (Energy,), shaping)(**SMALL["vm"]))

    assert np.array_equal(shaped.rewards, 2 * usual.rewards)
    with pytest.raises(UserError, match="Define the rules first"):
        type("Mine", (type("Shaped", (VM,), shaping), Energy), {})
