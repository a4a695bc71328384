"""What both pre-assign agents share: reading rounds from observations, acting, and resuming a run."""

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.preassign.observation import AMOUNTS, NO_TASK, RawObservation
from allocenv.agents.training.loop import QUIET, train
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem
from allocenv.problems.task.solvers.rounds import observe_rounds
from allocenv.wrappers.conversion import as_dict
from tests.support.task_rules import earned_by_policy, sample_instances
from tests.support.training import untrained_agent

SMALL_MISSION = {"n_entities": 25, "n_slots": 3, "n_tasks": 6, "horizon": 30}

#: For each agent, hyperparameters with which a few episodes lead to updates.
BRIEF_PARAMS = {
    "preassign": {"width": 16, "updates": 2},
    "preassign_sac": {"width": 16, "learning_starts": 8, "updates_per_round": 0.125},
}


@pytest.fixture(scope="module", params=BRIEF_PARAMS)
def name(request):
    return request.param


@pytest.fixture(scope="module")
def pretrained(name):
    return allocenv.load(f"task_{name}")


def tiny_run(name):
    return {
        "problem": "task",
        "agent": name,
        "inherit": False,
        "params": SMALL_MISSION | {"action": "entity"},
        "train": {"total_steps": 12, "n_envs": 4, "figures": False, "checkpoint_every": 4, "learning_rate": 3e-3},
        "agent_params": BRIEF_PARAMS[name],
    }


# Training


def test_a_resumed_run_ends_with_the_same_weights(name, tmp_path):
    train(RunConfig.load(tiny_run(name)), tmp_path / "whole", display=QUIET)
    train(RunConfig.load(tiny_run(name), {"train.total_steps": 8}), tmp_path / "resumed", display=QUIET)
    halfway = TrainedAgent.from_run(tmp_path / "resumed", "last").weights
    result = train(RunConfig.load(tiny_run(name)), tmp_path / "resumed", display=QUIET)

    whole = TrainedAgent.from_run(tmp_path / "whole", "last").weights
    resumed = TrainedAgent.from_run(tmp_path / "resumed", "last").weights
    assert result.step == 12
    assert all(whole[key].equal(resumed[key]) for key in whole)
    assert not all(whole[key].equal(halfway[key]) for key in whole)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"problem": "vm", "params": {}}, "for the problem task"),
        ({"params": {"action": "team"}}, "params.action.*'entity'"),
    ],
)
def test_problems_without_rounds_are_refused(name, changes, message, tmp_path):
    with pytest.raises(ConfigError, match=message):
        train(RunConfig.load(tiny_run(name) | changes), tmp_path, display=QUIET)


# Acting


@pytest.mark.slow
def test_missions_are_decided_alike_alone_and_together(name):
    agent = untrained_agent(RunConfig.load(tiny_run(name), {"agent_params.tries": 4}))
    missions = sample_instances(agent.problem, 3)

    def earned(missions):
        return earned_by_policy(agent.problem, missions, agent.policy()).tolist()

    assert earned(missions) == [earned([mission])[0] for mission in missions]


def check_amounts(raw, state):
    opened_needs = [needs[:n_opened] for needs, n_opened in zip(state.task_need, state.next_task, strict=True)]
    mean_need = np.array([needs.mean() for needs in opened_needs])[:, None, None]
    abilities = state.alloc.demand[:, :, 0] * raw.available[..., None]
    lacking = (state.alloc.capacity - state.alloc.used).clip(0).transpose(0, 2, 1)

    np.testing.assert_allclose(raw.entities[..., AMOUNTS] * mean_need, abilities, rtol=1e-5)
    np.testing.assert_allclose(raw.lacking * mean_need, lacking, rtol=1e-5)


def check_rounds(raw, batch):
    is_forming = (raw.available & (raw.team != NO_TASK)).any(axis=1)
    rows = np.flatnonzero(~is_forming)
    rounds = raw.rounds(rows)
    expected = observe_rounds(batch, rows)

    np.testing.assert_array_equal(rounds.fits, expected.can_serve)
    np.testing.assert_allclose(rounds.cost[rounds.fits], expected.cost[expected.can_serve], rtol=1e-5)
    np.testing.assert_allclose(rounds.tasks[..., 0], expected.value * expected.is_open, rtol=1e-5)

    state = batch.state.model
    n_free = expected.is_free.sum(axis=1)
    n_under_way = state.alloc.n_held[rows].sum(axis=1)
    np.testing.assert_allclose(rounds.free_share * (n_free + n_under_way), n_free, rtol=1e-5)


@pytest.mark.parametrize("preset", ["rbf", "material", "electric"])
def test_the_raw_observation_gives_the_rounds_of_the_simulator(preset):
    params = {"preset": preset, "n_entities": (5, 9), "n_slots": (2, 3), "n_tasks": 6, "horizon": 25}
    batch = Batch(make_problem("task", action="entity", **params), 8)
    batch.reset(0)
    policy = allocenv.HEURISTICS["random"](np.random.default_rng(0))

    for _ in range(60):
        raw = RawObservation(as_dict(batch.observe()))
        check_amounts(raw, batch.state.model)
        check_rounds(raw, batch)

        batch.step(policy(batch))


def play(agent, state=None, keeps_state=True, deterministic=True, exploration=0.0, **params):
    """Return the net value on a fixed mission, and the agent's last state. The episode must end by legal actions."""
    env = agent.make_env(**SMALL_MISSION | params)
    rng = np.random.default_rng([777, 0])
    obs, info = env.reset(options={"instance": env.problem.sample_instance(rng)})

    terminated = False
    while not terminated:
        action, state = agent.predict(obs, state if keeps_state else None, deterministic=deterministic)
        if rng.random() < exploration:
            action = rng.choice(np.flatnonzero(obs["action_mask"]))

        obs, _, terminated, truncated, info = env.step(action)
        assert not info["illegal"]
        assert not truncated
    return info["metrics/objective"], state


@pytest.mark.slow
@pytest.mark.parametrize("n_slots", [SMALL_MISSION["n_slots"], 2])
def test_a_state_from_an_earlier_episode_of_any_size_changes_nothing(pretrained, n_slots):
    expected, _ = play(pretrained)
    _, earlier_state = play(pretrained, n_slots=n_slots)

    net_value, _ = play(pretrained, earlier_state)

    assert net_value == expected


@pytest.mark.slow
def test_without_its_state_it_earns_about_as_much(pretrained):
    with_state, _ = play(pretrained)
    without_state, _ = play(pretrained, keeps_state=False)

    assert without_state == pytest.approx(with_state, rel=0.15)


@pytest.mark.slow
@pytest.mark.parametrize("keeps_state", [True, False])
def test_it_goes_on_after_actions_that_it_did_not_choose(pretrained, keeps_state):
    net_value, _ = play(pretrained, keeps_state=keeps_state, exploration=0.1)

    assert net_value > 0


@pytest.mark.slow
def test_the_best_of_many_attempts_has_a_row_of_its_own(name, pretrained):
    rows = f"{name},{name}_sampled"
    results = allocenv.evaluate("task", {"loaded": pretrained}, against=rows, limit=2, **SMALL_MISSION)
    objectives = results.to_pandas().objective

    assert pretrained.config.agent_params.tries == 1
    assert objectives[name] == objectives["loaded"]
    assert objectives[f"{name}_sampled"] != objectives[name]


@pytest.mark.slow
def test_sampled_episodes_differ(pretrained):
    torch.manual_seed(0)
    first, _ = play(pretrained, deterministic=False)
    second, _ = play(pretrained, deterministic=False)

    assert first != second


@pytest.mark.parametrize("params", [{}, {"action": "entity", "n_abilities": 4}])
def test_an_observation_that_does_not_fit_is_refused_with_both_shapes(name, pretrained, params):
    env = allocenv.make("task", **params)
    obs, _ = env.reset(seed=0)
    message = rf"^task_{name}: the agent expects slots \(61, 8\).* has slots .*action=.?entity.*$"

    with pytest.raises(ValueError, match=message):
        pretrained.predict(obs)
    with pytest.raises(ValueError, match=message):
        pretrained.policy(env.problem)
