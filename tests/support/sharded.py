"""A short training with shards on a user's problem, in whose workers a test can cause faults."""

import os
import time
from dataclasses import dataclass, replace
from pathlib import Path

import torch

from allocenv.agents.config import RunConfig
from allocenv.agents.files.checkpoint import Checkpoints, read_header
from allocenv.agents.shards.shard import FIRST_SEED
from allocenv.examples.lot_sizing import LotSizing
from tests.support.waiting import HUNG

STEPS_BEFORE_A_FAULT = 100  # of one process
_n_steps = 0


@dataclass(frozen=True)
class FaultyLots(LotSizing):
    """Its episodes differ in length, and one of its features varies only in training."""

    def view(self, plant):
        view = super().view(plant)
        return replace(view, context={**view.context, "rare": _is_in_a_shard() and plant.period == 1})

    def decide(self, plant, product, place):
        if _is_in_a_shard():
            _fail_if_asked()
        super().decide(plant, product, place)


def sharded_config(**train: object) -> RunConfig:
    """Return a config with three shards of two groups each. The keywords go into [train]."""
    settings = {"shards": 3, "n_envs": 12, "total_steps": 500, "checkpoint_every": 1, "figures": False}
    overrides = {
        "params.n_periods": 3,
        "train": settings | {"n_eval_episodes": 2, "eval_every": 10_000, "keep_checkpoints": 100} | train,
        "agent_params": {"group_size": 2, "n_steps": 10, "batch_size": 40, "width": 8},
    }
    return RunConfig.load(f"{__name__}:FaultyLots/two_stage", overrides)


def last_saved_step(run: Path) -> int:
    checkpoint = Checkpoints(run / "checkpoints").find("last")
    return read_header(checkpoint).step if checkpoint else 0


def _is_in_a_shard() -> bool:
    """Return whether the caller runs in a shard's rollout, which has that shard's random generators."""
    return torch.initial_seed() >= FIRST_SEED


def _fail_if_asked() -> None:
    """Fail as the file that $FAULT_FILE names says. Only one process does, since it takes the file away."""
    global _n_steps
    _n_steps += 1
    if _n_steps != STEPS_BEFORE_A_FAULT:
        return

    try:
        request = Path(os.environ["FAULT_FILE"])
        fault = request.rename(request.with_name("taken")).read_text()
    except KeyError, FileNotFoundError:
        return

    if fault == "die":
        os._exit(1)
    if fault == "hang":
        time.sleep(HUNG)
    raise ZeroDivisionError("a bug of the user's")
