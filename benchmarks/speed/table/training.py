"""The default trainings, extrapolated from a few iterations and two validations."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import FrameType
from typing import NamedTuple

from stable_baselines3 import PPO
from stable_baselines3.common.callbacks import BaseCallback

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.registry import agent_class
from allocenv.agents.training.schedule import EARLY_SHARES
from allocenv.agents.training.validation import Validation
from benchmarks.speed.table.measuring import measure, thread_seconds
from benchmarks.speed.table.players import SIZES

AGENTS = ("two_stage", "maskable_ppo")
CARTPOLE_STEPS = 512

#: A sample belongs to the first phase that has a function on its stack, and otherwise to the start.
PHASES = {
    "start": "baselines.py:_compute_baselines baselines.py:start_baselines planning.py:plan_trainings",
    "validation": "validation.py:__call__",
    "logging": "reporter.py:report_iteration reporter.py:report_evaluation reporter.py:report_end saver.py:save",
    "update": "ppo.py:train",
    "environment": "sb3.py:step_wait batch.py:graph batch.py:step batch.py:restart batch.py:observe "
    "batch.py:placement_mask batch.py:placement_features",
    "policy": "on_policy.py:run_iteration agent.py:run_iteration",
}
REPEATED_PHASES = ("update", "environment", "policy")
COMPILING = "dispatcher.py:compile"


class Training(NamedTuple):
    """A row of the table."""

    name: str
    n_steps: int
    seconds_by_phase: Mapping[str, float]
    cartpole_rate: float  # SB3's steps per second

    def cells(self) -> dict[str, str]:
        """Return the texts by their headers."""
        total = sum(self.seconds_by_phase.values())
        rate = self.n_steps / total
        shares = {phase: f"{seconds / total:.0%}" for phase, seconds in self.seconds_by_phase.items()}
        speed = {"time": f"{total:.0f} s", "steps/s": f"{rate:,.0f}", "ratio": f"{rate / self.cartpole_rate:.1f}"}
        return {"": self.name, **speed, **shares}


class _Profiler(BaseCallback):
    """The seconds of each phase, until the end of the first iteration and after it."""

    def __init__(self) -> None:
        super().__init__()
        self.n_iterations = 0
        self.first: Counter[str] = Counter()
        self.later: Counter[str] = Counter()
        self._last_sample = thread_seconds()

    def _on_rollout_start(self) -> None:
        self.n_iterations += 1

    def _on_step(self) -> bool:
        return True

    def add_sample(self, frame: FrameType | None) -> None:
        """Give the time since the last sample to the phase of this stack."""
        functions = set()
        while frame is not None:
            functions.add(f"{Path(frame.f_code.co_filename).name}:{frame.f_code.co_name}")
            frame = frame.f_back
        if COMPILING in functions:
            return

        phase = next((phase for phase, marks in PHASES.items() if not functions.isdisjoint(marks.split())), "start")
        now = thread_seconds()
        (self.later if self.n_iterations > 1 else self.first)[phase] += now - self._last_sample
        self._last_sample = now


def train() -> Iterator[Training]:
    model = PPO("MlpPolicy", "CartPole-v1", n_steps=CARTPOLE_STEPS)
    cartpole_rate = CARTPOLE_STEPS / measure(lambda: model.learn(CARTPOLE_STEPS)).seconds

    for problem in SIZES:
        for agent in AGENTS:
            name = f"{problem}/{agent}"
            config = RunConfig.load(name)
            yield Training(name, config.train.total_steps, _seconds_by_phase(name, config), cartpole_rate)


def _seconds_by_phase(name: str, config: RunConfig) -> dict[str, float]:
    total_steps = config.train.total_steps
    settings = {"train.total_steps": 2 * config.train.n_envs * config.agent_params.n_steps}
    settings["train.eval_every"] = total_steps

    profiler = _Profiler()
    options = {"overrides": settings, "out": "trainings", "progress": False, "callback": profiler}
    measure(lambda: allocenv.train(name, **options), profiler.add_sample)
    (results_file,) = Path("trainings", name).glob("*/results.json")
    validations = json.loads(results_file.read_text())["evaluations"]

    seconds = {phase: profiler.first[phase] + profiler.later[phase] for phase in PHASES}
    n_decisions = total_steps * agent_class(config.agent).decisions_per_step(config.make_problem())
    seconds["validation"] *= (Validation.of(config).n_affordable(n_decisions) + len(EARLY_SHARES)) / len(validations)

    n_iterations = profiler.n_iterations * total_steps / validations[-1]["step"]
    for phase in REPEATED_PHASES:
        seconds[phase] = profiler.first[phase] + profiler.later[phase] * (n_iterations - 1) / (
            profiler.n_iterations - 1
        )
    return seconds
