"""The generalist has one trunk for several problems, and a small adapter for each."""

from collections import Counter

import numpy as np
import pytest
import torch
from safetensors.numpy import load_file

import allocenv
from allocenv.agents import model_cards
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
from tests.support.training import untrained_agent

MEMBER_PARAMS = {
    "vm": "n_pms = 6\nmax_moves = 3",
    "task": 'action = "team"\nn_tasks = 3\nhorizon = 20\nstep_limit = 30',
}
SHORT_TRAINING = [
    "train.total_steps=16",
    "train.n_envs=2",
    "agent_params.n_steps=4",
    "agent_params.batch_size=8",
]


@pytest.fixture
def config(tmp_path):
    """A generalist for VMs and tasks."""
    member_files = []
    for name, params in MEMBER_PARAMS.items():
        file = tmp_path / f"{name}.toml"
        file.write_text(f'problem = "{name}"\nagent = "two_stage"\n[params]\n{params}')
        member_files.append(str(file))

    tables = {
        "problem": "vm",
        "agent": "generalist",
        "params": {"n_pms": 6, "max_moves": 3},
        "train": {"figures": False, "checkpoint_every": 1, "eval_every": 1},
        "agent_params": {"configs": member_files, "set": SHORT_TRAINING},
    }
    return RunConfig.from_dict(tables)


def copy_of_weights(agent):
    return {name: weight.clone() for name, weight in agent.weights().items()}


def parts_changed_by_an_iteration(agent):
    """Run an iteration, and return the parts whose weights it changed: `trunk`, or the names of problems."""
    before = copy_of_weights(agent)
    agent.run_iteration()
    return {name.split("/")[0] for name, weight in agent.weights().items() if not weight.equal(before[name])}


def test_the_problems_take_turns_and_each_changes_the_trunk_and_its_own_adapter(config):
    agent = untrained_agent(config)

    assert agent.networks["vm"].place_mix.weight is agent.networks["task"].place_mix.weight
    assert parts_changed_by_an_iteration(agent) == {"trunk", "vm"}
    assert parts_changed_by_an_iteration(agent) == {"trunk", "task"}


def test_the_compiled_network_gives_the_logits_of_the_torch_one(config):
    network = untrained_agent(config).network
    batch = Batch(config.make_problem(), 1)
    batch.reset()
    obs = batch.observe()

    expected = ForwardPass(network, {key: torch.from_numpy(array) for key, array in obs._asdict().items()})
    logits = Scorer(network.for_decoding(), obs).slot_logits(obs)

    np.testing.assert_allclose(logits, expected.slot_logits().detach(), rtol=1e-5, atol=1e-6)


def test_a_run_resumes_exactly_after_the_turn_of_either_problem(config, tmp_path):
    validation = Validation(config.make_problem(), 2)
    uninterrupted = train(config, tmp_path / "uninterrupted", progress=False, evaluate_fn=validation)

    for crash_step in (8, 24):

        def crash(step, best, crash_step=crash_step):
            if step > crash_step:
                raise RuntimeError("power cut")

        with pytest.raises(RuntimeError, match="power cut"):
            train(config, tmp_path / "resumed", progress=False, evaluate_fn=validation, score_callback=crash)
    resumed = train(config, tmp_path / "resumed", progress=False, evaluate_fn=validation)

    expected_weights = TrainedAgent.from_run(uninterrupted.folder).weights
    assert uninterrupted.best == uninterrupted.last
    torch.testing.assert_close(TrainedAgent.from_run(resumed.folder).weights, expected_weights, rtol=0, atol=0)


def test_a_run_and_its_export_act_on_its_second_problem(config, tmp_path, monkeypatch):
    run = train(config, tmp_path / "run", progress=False, evaluate_fn=Validation(config.make_problem(), 2)).folder
    agent = TrainedAgent.from_run(run)

    assert allocenv.evaluate("task", run, against=[], limit=1, n_tasks=3).rows[0].legal
    with pytest.raises(ValueError, match=r"expects slots .* but the environment has slots"):
        agent.build(make_problem("task", action="entity"))

    export_run(run, "best", "exported", tmp_path)
    monkeypatch.setattr(model_cards, "PRETRAINED_FOLDER", tmp_path)
    exported_policy = TwoStagePolicy(solvers.load_two_stage_network("exported", "task"))

    task = make_problem("task", action="team")
    mission = task.sample_instance(np.random.default_rng(0))
    (expected,) = rollout(task, [mission], agent.build(task).policy())
    (episode,) = rollout(task, [mission], exported_policy)
    np.testing.assert_array_equal(episode.actions, expected.actions)


@pytest.mark.parametrize("configs", ["[]", '["vm/two_stage", "vm/varied"]', '["vm/two_stage", "storage/ppo"]'])
def test_configs_that_cannot_share_a_trunk_are_refused(configs):
    with pytest.raises(ConfigError, match="one per problem"):
        RunConfig.load("vm/generalist", [f"agent_params.configs={configs}", "agent_params.set=[]"]).agent_params.load(0)


@pytest.mark.parametrize(
    ("name", "params"), [("vm", {}), ("storage", {"mode": "admission"}), ("task", {"action": "team"})]
)
def test_the_pretrained_generalist_improves_each_problem(name, params):
    problem = make_problem(name, **params)
    rng = np.random.default_rng(0)
    instance = problem.sample_instance(rng)

    solution = pretrained_solvers(problem)["generalist"].solver(problem, instance, SolverOptions(10.0, rng))

    replayed = replay(problem, instance, solution.actions)
    assert not replayed.illegal.any()
    assert replayed.costs[-1] < replayed.costs[0]


@pytest.mark.parametrize(("mode", "adapter"), [("admission", "storage"), ("migration", "storage.migration")])
def test_each_mode_of_storage_gets_its_own_adapter(mode, adapter):
    agent = allocenv.load("generalist")
    problem = make_problem("storage", mode=mode)

    assert "mode" not in agent.interface(type(problem))
    assert agent.build(problem).adapter == adapter


def test_an_adapter_has_less_than_a_sixth_of_the_weights_of_the_trunk():
    sizes = Counter()
    for name, weight in load_file(model_cards.PRETRAINED_FOLDER / "generalist.safetensors").items():
        sizes[name.split("/")[0]] += weight.size

    for problem in model_cards.model_cards()["generalist"]["adapters"]:
        assert 0 < sizes[problem] < sizes["trunk"] / 6


@pytest.mark.parametrize("setting", ["train.learning_rate=0.5", "params.n_pms=5"])
def test_a_setting_without_any_effect_is_refused(setting, tmp_path):
    with pytest.raises(ConfigError, match="agent_params"):
        train(RunConfig.load("vm/generalist", [setting]), tmp_path, progress=False)


def test_the_parameters_that_pretrained_weights_need_are_named():
    with pytest.raises(ValueError, match='problem parameters preset="rbf"'):
        allocenv.evaluate("task", against="preassign", limit=1, preset="material")
