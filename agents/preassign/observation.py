"""Parsing of the task problem's raw observation, whose columns are defined in `problems/task/observation/raw.py`.

Shapes: B instances, M entities, T task slots, K abilities, F = 1 + K + 2 inputs of the networks.
"""

from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from allocenv.agents.acting.agent import Observations
from allocenv.core import LongArray

NO_TASK = -1
AMOUNTS = slice(1, -2)  # among the F inputs: cost or value, then abilities or needs, then the position
POSITION = slice(-2, None)
N_EXTRA_COLUMNS = 2  # columns after the F inputs in `slots` and `bins`
NORMS = (1, np.inf, 2)  # Manhattan, Chebyshev and Euclidean, as in `context`
STEPS_PER_UNIT = 1000
TIME_TOLERANCE = 1e-6  # fraction of the horizon; keeps float32 rounding from making a just-in-time arrival late


class Dispatches(NamedTuple):
    """B team dispatch decisions. A team is complete once its abilities add up to the task's need."""

    entities: Tensor  # [B, M, F]  cost, abilities, position
    tasks: Tensor  # [B, T, F]  value, need, position
    cost: Tensor  # [B, M, T]  cost of adding the entity to the task's team
    fits: Tensor  # [B, M, T]  the entity is available, helps the open task and arrives in time

    def take(self, indices: LongArray) -> "Dispatches":
        """Return the rounds at these indices, which may repeat."""
        return Dispatches(*(tensor[indices] for tensor in self))


class RawObservation:
    """Named columns of B raw observations, without the last slot (no entity) and the last bin (waiting)."""

    def __init__(self, obs: Observations) -> None:
        slots = obs["slots"][:, :-1]
        n_inputs = slots.shape[2] - N_EXTRA_COLUMNS
        self.entities = slots[..., :n_inputs]  # [B, M, F]
        self.entity_rate = slots[..., n_inputs]  # [B, M]
        self.available = slots[..., n_inputs + 1] > 0  # [B, M]  free, or in a team that has not left
        self.team = obs["slot_bin"][:, :-1]  # [B, M]  task slot, or NO_TASK

        bins = obs["bins"][:, :-1]
        self.tasks = bins[..., :n_inputs]  # [B, T, F]
        self.task_rate = bins[..., n_inputs]  # [B, T]
        self.time_left = bins[..., n_inputs + 1]  # [B, T]
        self.lacking = bins[..., n_inputs + N_EXTRA_COLUMNS :]  # [B, T, K]

        context = obs["context"]
        self.pace = context[:, : len(NORMS)]  # [B, 3]  travel time per distance, by each norm
        self.step = np.rint(context[:, -2] * STEPS_PER_UNIT).astype(np.int64)  # [B]
        self.over = context[:, -1] > 0  # [B]

    def rounds(self, rows: LongArray) -> Dispatches:
        """Return the rounds of these rows, as if no team were forming."""
        entities = self.entities[rows]
        tasks = self.tasks[rows]
        pace = self.pace[rows]

        offset = tasks[:, None, :, POSITION] - entities[:, :, None, POSITION]  # [B, M, T, 2]
        rate = self.entity_rate[rows, :, None] + self.task_rate[rows, None]
        cost = entities[..., :1] + rate * np.linalg.norm(offset, axis=3)

        distances = np.stack([np.linalg.norm(offset, norm, axis=3) for norm in NORMS], axis=3)
        travel = (distances * pace[:, None, None]).sum(axis=3)
        in_time = travel <= self.time_left[rows, None] + TIME_TOLERANCE
        helps = ((entities[:, :, None, AMOUNTS] > 0) & (tasks[:, None, :, AMOUNTS] > 0)).any(axis=3)

        # The networks see positions only where travel takes time.
        is_instant = ~pace.any(axis=1)
        entities[is_instant, :, POSITION] = 0.0
        tasks[is_instant, :, POSITION] = 0.0
        return Dispatches(*(torch.from_numpy(array) for array in (entities, tasks, cost, helps & in_time)))
