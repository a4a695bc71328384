"""The generalist has one trunk for several problems, and a small adapter for each."""

from dataclasses import replace

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.files import model_cards
from allocenv.agents.loading.export import export_run
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.solvers import pretrained
from allocenv.agents.training.loop import train
from allocenv.agents.training.validation import Validation
from allocenv.agents.two_stage import TwoStagePolicy
from allocenv.agents.two_stage.base_network import ForwardPass
from allocenv.agents.two_stage.compiled.inference import Scorer
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.evaluation.suite.anchors import baseline_objectives
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.problems.registry import REGISTRY, make_problem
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


@pytest.mark.slow
def test_a_run_resumes_exactly_after_the_turn_of_either_problem(config, tmp_path):
    validation = Validation(config.make_problem(), 2)
    uninterrupted = train(config, tmp_path / "uninterrupted", progress=False, evaluate_fn=validation)

    for crash_step in (8, 24):

        def crash(step, best, crash_step=crash_step):
            if step > crash_step:
                raise RuntimeError("power cut")

        with pytest.raises(RuntimeError, match="power cut"):
            train(config, tmp_path / "resumed", progress=False, evaluate_fn=validation, cost_callback=crash)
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
    exported_policy = TwoStagePolicy(pretrained.load_two_stage_network("exported", "task"))

    task = make_problem("task", action="team")
    mission = task.sample_instance(np.random.default_rng(0))
    (expected,) = rollout(task, [mission], agent.build(task).policy())
    (episode,) = rollout(task, [mission], exported_policy)
    np.testing.assert_array_equal(episode.actions, expected.actions)


@pytest.mark.parametrize("configs", ["[]", '["vm/vmr2l", "vm/varied"]', '["vm/vmr2l", "storage/ppo"]'])
def test_configs_that_cannot_share_a_trunk_are_refused(configs):
    with pytest.raises(ConfigError, match="one per problem"):
        RunConfig.load("vm/generalist", [f"agent_params.configs={configs}", "agent_params.set=[]"]).agent_params.load(0)


@pytest.mark.long
@pytest.mark.parametrize("problem_name", REGISTRY)
def test_the_pretrained_generalist_gains_more_than_half_as_much_on_the_naive_method_as_the_rule(problem_name):
    """Just beating the naive method would not do, since random play does that on some problems."""
    task = next(task for task in TASKS if task.problem == problem_name)
    test_set = task.test_sets[SYNTHETIC]
    problem, instances = replace(test_set, size=test_set.size // 10).load(problem_name)
    naive = baseline_objectives(problem, instances, task.naive).mean()
    rule = baseline_objectives(problem, instances, task.rule).mean()

    episodes = rollout(problem, instances, allocenv.load("generalist").policy(problem))

    assert all(episode.valid for episode in episodes)
    assert rule < naive
    assert np.mean([episode.cost for episode in episodes]) < (naive + rule) / 2


@pytest.mark.parametrize(("mode", "adapter"), [("placement", "storage"), ("migration", "storage.migration")])
def test_each_mode_of_storage_gets_its_own_adapter(mode, adapter):
    agent = allocenv.load("generalist")
    problem = make_problem("storage", mode=mode)

    assert "mode" not in agent.interface(type(problem))
    assert agent.build(problem).adapter == adapter


@pytest.mark.parametrize("setting", ["train.learning_rate=0.5", "params.n_pms=5"])
def test_a_setting_without_any_effect_is_refused(setting, tmp_path):
    with pytest.raises(ConfigError, match="agent_params"):
        train(RunConfig.load("vm/generalist", [setting]), tmp_path, progress=False)


def test_the_parameters_that_pretrained_weights_need_are_named():
    with pytest.raises(ValueError, match='problem parameters preset="rbf"'):
        allocenv.evaluate("task", against="preassign", limit=1, preset="material")
