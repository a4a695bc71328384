"""One trunk for several problems: what is shared, what PPO may change, resuming, and acting on each problem."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from safetensors.numpy import load_file
from stable_baselines3.common.logger import Logger

import allocenv
from allocenv.agents import model_cards
from allocenv.agents.base import build_agent
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.export import export_run
from allocenv.agents.pretrained import solvers
from allocenv.agents.pretrained.solvers import pretrained_solvers
from allocenv.agents.trained import TrainedAgent
from allocenv.agents.training.loop import train
from allocenv.agents.training.validation import Validation
from allocenv.agents.two_stage import TwoStagePolicy
from allocenv.agents.two_stage.base_network import ForwardPass
from allocenv.agents.two_stage.inference import Scorer
from allocenv.core.batch import Batch
from allocenv.core.replay import replay
from allocenv.core.rollout import rollout
from allocenv.core.solver import SolverOptions
from allocenv.problems.registry import make_problem

PARAMS = {"vm": "n_pms = 6\nmax_moves = 3", "task": 'action = "team"\nn_tasks = 3\nhorizon = 20\nstep_limit = 30'}
SMALL = ["train.total_steps=16", "train.n_envs=2"]
SMALL += [f"agent_params.{each}" for each in ("n_steps=4", "batch_size=8", "imitation_rounds=2", "imitation_rows=2")]


@pytest.fixture
def config(tmp_path):
    for name, params in PARAMS.items():
        (tmp_path / f"{name}.toml").write_text(f'problem = "{name}"\nagent = "two_stage"\n[params]\n{params}')
    members = {"configs": [str(tmp_path / f"{name}.toml") for name in PARAMS], "set": SMALL}
    own = {"params": {"n_pms": 6, "max_moves": 3}, "train": {"figures": False, "checkpoint_every": 1, "eval_every": 1}}
    return RunConfig.from_dict({"problem": "vm", "agent": "generalist", "agent_params": members, **own})


def test_imitation_changes_the_trunk_and_ppo_only_its_own_adapter(config):
    agent, changed = build_agent(config, config.make_problem(), Logger(None, [])), []
    assert agent.networks["vm"].place_mix.weight is agent.networks["task"].place_mix.weight
    for phase in agent.phases:
        before = {name: weight.clone() for name, weight in agent.weights().items()}
        for _ in range(2 if phase.name == "all problems" else 1):
            phase.run_iteration()
        changed.append({name.split("/")[0] for name, now in agent.weights().items() if not now.equal(before[name])})
    assert changed == [{"trunk", "vm", "task"}, {"vm"}, {"task"}]


def test_without_a_teacher_ppo_trains_the_trunk(config):
    params = replace(config.agent_params, set=(*SMALL, "agent_params.imitation_rounds=0"))
    agent = build_agent(replace(config, agent_params=params), config.make_problem(), Logger(None, []))
    before = agent.networks["task"].place_mix.weight.clone()

    (phase,) = agent.phases
    phase.run_iteration()

    assert agent.members["vm"].model.num_timesteps > 0
    assert not agent.networks["task"].place_mix.weight.equal(before)


def test_an_adapter_that_ppo_made_worse_is_taken_back(config, monkeypatch):
    agent, scores = build_agent(config, config.make_problem(), Logger(None, [])), iter([1.0, 2.0])
    monkeypatch.setattr(agent, "_validate", lambda problem: next(scores))
    before, ppo = {name: weight.clone() for name, weight in agent.weights().items()}, agent.phases[1]
    while not ppo.is_finished:
        ppo.run_iteration()
    torch.testing.assert_close(agent.weights(), before, rtol=0, atol=0)


def test_the_network_acts_on_the_context_as_it_learns_on_it(config):
    network, batch = (
        build_agent(config, config.make_problem(), Logger(None, [])).network,
        Batch(config.make_problem(), 1),
    )
    batch.reset()
    seen, acting = batch.observe(), network.for_decoding()
    expected = ForwardPass(
        network, {key: torch.from_numpy(array) for key, array in seen._asdict().items()}
    ).slot_logits()
    np.testing.assert_allclose(Scorer(acting, seen).slot_logits(seen), expected.detach(), rtol=1e-5, atol=1e-6)


def test_a_run_resumes_exactly_and_serves_each_of_its_problems(config, tmp_path, monkeypatch):
    judge, cuts = Validation(config.make_problem(), 2), [70, 150]  # in imitation, and in PPO

    def cut(step, best):
        if cuts and step > cuts[0]:
            raise RuntimeError(cuts.pop(0))

    whole = train(config, tmp_path / "global_view", False, evaluate_fn=judge)
    for _ in range(2):
        with pytest.raises(RuntimeError):
            train(config, tmp_path / "cut", False, evaluate_fn=judge, score_callback=cut)
    train(config, tmp_path / "cut", False, evaluate_fn=judge)
    assert whole.best == whole.last
    torch.testing.assert_close(
        *(TrainedAgent.from_run(tmp_path / run).weights for run in ("global_view", "cut")), rtol=0, atol=0
    )

    results = allocenv.evaluate("task", whole.folder, against=[], limit=1)
    assert (results.params["n_tasks"], results.rows[0].legal) == ("3", True)
    with pytest.raises(ValueError, match=r"expects slots .* but the environment has slots"):
        TrainedAgent.from_run(whole.folder).build(make_problem("task", action="entity"))
    export_run(whole.folder, "best", "both", tmp_path)
    monkeypatch.setattr(model_cards, "PRETRAINED_FOLDER", tmp_path)
    task = make_problem("task", action="team")
    policies = (
        TrainedAgent.from_run(whole.folder).build(task).policy(),
        TwoStagePolicy(solvers.load_two_stage_network("both", "task")),
    )
    mission = task.sample_instance(np.random.default_rng(0))
    np.testing.assert_array_equal(*(rollout(task, [mission], policy)[0].actions for policy in policies))


@pytest.mark.parametrize("configs", ["[]", '["vm/two_stage", "vm/varied"]', '["vm/two_stage", "storage/ppo"]'])
def test_configs_that_cannot_share_a_trunk_are_refused(configs):
    with pytest.raises(ConfigError, match="one per problem"):
        RunConfig.load("vm/generalist", [f"agent_params.configs={configs}", "agent_params.set=[]"]).agent_params.load(0)


@pytest.mark.parametrize(
    ("name", "params"), [("vm", {}), ("storage", {"mode": "admission"}), ("task", {"action": "team"}), ("budget", {})]
)
def test_the_shipped_generalist_improves_each_problem(name, params):
    problem, rng = make_problem(name, **params), np.random.default_rng(0)
    instance = problem.sample_instance(rng)
    plan = pretrained_solvers(problem)["generalist"].solver(problem, instance, SolverOptions(10.0, rng))
    played = replay(problem, instance, plan.actions)
    assert not played.illegal.any()
    assert played.costs[-1] < played.costs[0]


def test_an_adapter_has_less_than_an_eighth_of_the_weights_of_the_trunk():
    weights = load_file(model_cards.PRETRAINED_FOLDER / "generalist.safetensors")
    trunk, *adapters = (
        sum(weight.size for name, weight in weights.items() if name.startswith(part))
        for part in ("trunk/", "vm/", "storage/", "task/", "budget/")
    )
    assert 0 < min(adapters) <= max(adapters) < trunk / 8


@pytest.mark.parametrize("setting", ["train.learning_rate=0.5", "params.n_pms=5"])
def test_a_setting_that_would_change_no_training_is_refused(setting, tmp_path):
    with pytest.raises(ConfigError, match="agent_params"):
        train(RunConfig.load("vm/generalist", [setting]), tmp_path, False)


def test_the_parameters_that_shipped_weights_need_are_named():
    with pytest.raises(ValueError, match='problem parameters action="team"'):
        allocenv.evaluate("task", against="generalist", limit=1, action="entity")
