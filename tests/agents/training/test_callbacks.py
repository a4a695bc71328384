"""`allocenv.train` calls Stable-Baselines3's callbacks as `learn` does."""

import re

import numpy as np
import pytest
from stable_baselines3.common.callbacks import BaseCallback, CheckpointCallback, EvalCallback
from stable_baselines3.common.logger import CSVOutputFormat, KVWriter, Logger

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.event_file import read_scalars
from allocenv.core.reporting.score import Scale
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS, assert_same_weights

AGENTS = {
    "two_stage": ("two_stage", {}),
    "graph": ("graph", {}),
    "groups": ("two_stage", {"agent_params.group_size": 2}),
    "maskable_ppo": ("maskable_ppo", {}),
    "dqn": ("stable_baselines3:DQN", {}),
}


class Recorder(BaseCallback):
    """Writes a training as <...>, a rollout as (...), and a step as s."""

    def __init__(self, last_call=None):
        super().__init__()
        self.last_call = last_call
        self.events = ""

    def _on_training_start(self):
        assert self.locals["total_timesteps"] == 32
        self.events += "<"

    def _on_rollout_start(self):
        self.events += "("

    def _on_step(self):
        assert {len(self.locals[name]) for name in ("actions", "rewards", "dones", "infos")} == {2}
        assert ("row" if hasattr(self.training_env, "graph") else "slots") in self.locals["new_obs"]
        self.events += "s"
        return self.n_calls != self.last_call

    def _on_rollout_end(self):
        self.events += ")"

    def _on_training_end(self):
        self.events += ">"


@pytest.fixture(params=AGENTS)
def name(request):
    return request.param


@pytest.fixture
def train(name, tiny, tmp_path, monkeypatch):
    """A function that trains one of the agents with a callback."""
    monkeypatch.setattr("allocenv.agents.engines.trainings.start_baselines", lambda *args: iter([]))
    agent, overrides = AGENTS[name]
    config = RunConfig.load(tiny(agent, total_steps=32, n_eval_episodes=1).to_dict(), overrides).to_dict()
    return lambda callback, out="runs", **options: allocenv.train(
        config, callback=callback, out=tmp_path / out, progress=False, **options
    )


@pytest.mark.slow
def test_a_callback_sees_every_event_and_changes_no_weight(train):
    recorder = Recorder()
    run = train(recorder)

    assert re.fullmatch(r"<(\(s+\)){2,}>", recorder.events)
    assert recorder.num_timesteps == allocenv.load(run).checkpoint.last_step
    assert_same_weights(run, train(None, out="control"))


@pytest.mark.slow
def test_false_ends_the_training_at_once_and_it_can_be_resumed(train):
    recorder = Recorder(last_call=1)
    run = train(recorder)

    assert recorder.events == "<(s>"
    assert allocenv.load(run).checkpoint.last_step == 2
    assert allocenv.load(train(None)).checkpoint.last_step >= 32


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Training and eval env are not of the same type")
def test_the_callbacks_of_sb3_evaluate_and_save(name, train, tmp_path):
    params = {"n_pms": 3, "max_moves": 4}
    env = allocenv.make("vm", graph=True, **params) if name == "graph" else allocenv.make_sb3("vm", 1, **params)
    evaluation = EvalCallback(
        env, n_eval_episodes=1, eval_freq=10, best_model_save_path=str(tmp_path), warn=False, verbose=0
    )

    run = train([evaluation, CheckpointCallback(10, str(tmp_path))])

    assert evaluation.best_mean_reward > -float("inf")

    obs, _ = allocenv.make("vm", graph=name == "graph", n_pms=5).reset(seed=0)
    for file in (tmp_path / "best_model.zip", max(tmp_path.glob("rl_model_*.zip"))):
        action, _ = allocenv.load(file).predict(obs)
        assert obs["action_mask"][action]

    evaluation.model.save(tmp_path / "last.zip")
    tuned = train(None, out="tuned", init=tmp_path / "last.zip")
    expected = allocenv.load(run / "checkpoints/last").action_probabilities(obs)
    for source in (tmp_path / "last.zip", evaluation.model, tuned / "checkpoints/step-0000000000"):
        np.testing.assert_allclose(allocenv.load(source).action_probabilities(obs), expected, atol=1e-6)


class Tracker(KVWriter):
    """Like the output for MLflow in SB3's guide, it has no `close`."""

    def __init__(self):
        self.curves = {}

    def write(self, key_values, key_excluded, step=0):
        for key, value in key_values.items():
            self.curves.setdefault(key, []).append((step, value))


@pytest.mark.slow
@pytest.mark.parametrize("sets_logger", [False, True])
def test_an_output_that_a_callback_adds_gets_the_curves_of_tensorboard(sets_logger, tmp_path, monkeypatch):
    late_baselines = iter(
        [BaselineResults(), BaselineResults({"greedy": {"objective": -100.0}}, scale=Scale(100.0, -100.0))]
    )
    monkeypatch.setattr("allocenv.agents.engines.trainings.start_baselines", lambda *args: late_baselines)
    tracker = Tracker()
    table = CSVOutputFormat(str(tmp_path / "progress.csv"))  # it refuses pictures

    class Attach(Recorder):
        def _on_training_start(self):
            if sets_logger:
                self.model.set_logger(Logger(None, [tracker, table]))
            else:
                self.logger.output_formats += [tracker, table]

    settings = SMALL_PARAMS["task"] | SHORT_TRAINING | {"agent_params.group_size": 2, "train.figures": True}
    run = allocenv.train("task", overrides=settings, callback=Attach(), out=tmp_path / "runs", progress=False)
    table.close()

    assert "train/loss" in tracker.curves
    for prefix, name in (("eval/", "score"), ("eval_objective/", "objective"), ("eval-summary/best_score", "")):
        points = [(event.step, event.value) for event in read_scalars(run.best.folder, prefix)]
        np.testing.assert_allclose(tracker.curves[prefix + name], points, rtol=1e-6)


@pytest.mark.parametrize(
    ("config", "options", "message"),
    [
        ("task/preassign", {"callback": Recorder()}, "takes none"),
        ("vm", {"callback": Recorder(), "widen": 2}, "shards"),
        ("vm", {"callback": Recorder}, "an instance"),
    ],
)
def test_a_callback_that_would_not_be_called_is_refused(config, options, message, tmp_path):
    with pytest.raises(allocenv.UserError, match=message):
        allocenv.train(config, out=tmp_path / "runs", **options)

    assert not (tmp_path / "runs").exists()
