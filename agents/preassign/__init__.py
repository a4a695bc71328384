"""Agent of the task allocation paper: entities are assigned to tasks first, then teams are selected among them.

Source: Gong et al., "A two-stage reinforcement learning-based approach for multi-entity task allocation", 2024
(arXiv 2407.00496), without the errors of its public code. Training plays whole episodes on fresh instances, with an
update after each decision.

The updates are those of discrete soft actor-critic (Christodoulou, arXiv 1910.07207). Differences from the published
code: targets are detached and come from the target network, the entropy is that of each choice (a sum of products),
stage two learns from a replay buffer, and features are in natural units.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from stable_baselines3.common.logger import Logger
from stable_baselines3.common.utils import set_random_seed
from torch import Tensor, nn

from allocenv.agents.base import Phase
from allocenv.agents.config import RunConfig, in_range
from allocenv.agents.preassign.policy import (
    PreassignNetwork,
    PreassignPolicy,
    Seen,
    Teams,
    preassigned,
    rounds_of,
    selected,
)
from allocenv.core import Problem
from allocenv.core.rollout import Batch, Policy

MOST_GRADIENT = 10.0  # maximum gradient norm of a stage


@dataclass
class Learner:
    """Network with one optimiser per stage."""

    network: PreassignNetwork
    learning_rate: float
    entropy: float  # weight of the entropy, in units of value
    tau: float  # update rate of the target network

    def __post_init__(self) -> None:
        x = self.network
        stages = ([x.assign, x.assign_value, x.mixing], [x.select, x.select_value])
        self.optimizers = [torch.optim.Adam(nn.ModuleList(stage).parameters(), self.learning_rate) for stage in stages]

    def assign(self, rows: dict[str, Tensor]) -> dict[str, float]:
        """Update stage one on rounds with their pre-assignment `choice` and net value `net`."""
        x, fits = self.network, rows["fits"]
        acting, chosen = fits.any(-1), rows["choice"].clamp_min(0)[..., None]
        values = x.assign_value(rows["entities"], rows["tasks"])  # [B, M, T]
        whole = x.mixing(values.gather(-1, chosen).squeeze(-1), rows["entities"], acting)
        critic = nn.functional.mse_loss(whole, rows["net"])
        logits = x.assign_logits(rows["entities"], rows["tasks"], fits)
        log_p = logits.log_softmax(-1)
        each = (log_p.exp() * (self.entropy * log_p - values.detach())).masked_fill(~fits, 0.0).sum(-1)
        actor = (each * acting).sum() / acting.sum().clamp_min(1)
        self._step(0, critic + actor)
        return {"assign_critic": critic.item(), "assign_actor": actor.item()}

    def select(self, rows: dict[str, Tensor]) -> dict[str, float]:
        """Update stage two on single draws."""
        x, entities = self.network, rows["entities"]
        with torch.no_grad():
            log_p = x.select_logits(entities, rows["next_task"], rows["next_candidates"]).log_softmax(-1)
            later = x.select_target(entities, rows["next_task"][:, None]).squeeze(-1) - self.entropy * log_p
            ahead = (log_p.exp() * later).masked_fill(~rows["next_candidates"], 0.0).sum(-1)
            target = rows["reward"] + ahead.where(~rows["over"], 0.0)
        values = x.select_value(entities, rows["task"][:, None]).squeeze(-1)  # [B, M]
        critic = nn.functional.mse_loss(values.gather(-1, rows["chosen"][:, None]).squeeze(-1), target)
        log_p = x.select_logits(entities, rows["task"], rows["candidates"]).log_softmax(-1)
        each = (log_p.exp() * (self.entropy * log_p - values.detach())).masked_fill(~rows["candidates"], 0.0)
        actor = each.sum(-1).mean()
        self._step(1, critic + actor)
        x.follow(self.tau)
        return {"select_critic": critic.item(), "select_actor": actor.item()}

    def _step(self, stage: int, loss: Tensor) -> None:
        optimizer = self.optimizers[stage]
        optimizer.zero_grad()
        loss.backward()  # type: ignore[no-untyped-call]
        nn.utils.clip_grad_norm_(optimizer.param_groups[0]["params"], MOST_GRADIENT)
        optimizer.step()


class Replay:
    """Replay buffer of at most `size` rows, sampled at random; tensors are allocated with the first rows."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.count = 0  # number of rows ever added
        self.rows: dict[str, Tensor] = {}

    def __len__(self) -> int:
        return min(self.count, self.size)

    def add(self, rows: Mapping[str, Tensor]) -> None:
        """Add n rows, each tensor [n, ...], and overwrite the oldest ones."""
        n = len(next(iter(rows.values())))
        if not self.rows:
            self.rows = {name: rows[name].new_zeros(self.size, *rows[name].shape[1:]) for name in rows}
        latest = min(n, self.size)
        where = torch.arange(self.count + n - latest, self.count + n) % self.size
        for name, tensor in rows.items():
            self.rows[name][where] = tensor[n - latest :]
        self.count += n

    def sample(self, n: int) -> dict[str, Tensor]:
        """Sample n rows with replacement."""
        which = torch.randint(len(self), (n,))
        return {name: tensor[which] for name, tensor in self.rows.items()}

    def state_dict(self) -> dict[str, Any]:
        return {"count": self.count, "rows": {name: tensor[: len(self)].clone() for name, tensor in self.rows.items()}}

    def load_state_dict(self, saved: Mapping[str, Any]) -> None:
        self.count, self.rows = saved["count"], {}
        for name, kept in saved["rows"].items():
            self.rows[name] = kept.new_zeros(self.size, *kept.shape[1:])
            self.rows[name][: len(kept)] = kept


@dataclass(frozen=True)
class PreassignParams:
    """Hyperparameters with the names and defaults of the published code, except for the learning rate.

    Training steps are episodes.
    """

    width: int = 64
    replay_rounds: int = 1_000
    replay_draws: int = 20_000
    learning_starts: int = 100  # rounds
    batch_rounds: int = 32
    batch_draws: int = 128
    updates: int = 1  # per stage, after each decision of the batch
    entropy: float = 0.01
    tau: float = 0.005
    tries: int = 1  # in evaluation: pre-assignments sampled per round, of which the best is used

    def __post_init__(self) -> None:
        for name in ("width", "replay_rounds", "replay_draws", "batch_rounds", "batch_draws", "updates", "tries"):
            in_range(self, name, 1, 1e7)
        in_range(self, "learning_starts", 1, self.replay_rounds)
        in_range(self, "entropy", 0, 1e3)
        in_range(self, "tau", 0, 1)


class PreassignAgent:
    """Agent that pre-assigns entities to tasks, then selects teams."""

    Params = PreassignParams
    unused_settings = ("learning_rate_decay", "device", "env_threads")

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        self.config, self.problem, self.logger = config, problem, logger
        params = config.agent_params
        set_random_seed(config.seed)
        self.batch = Batch(problem, config.train.n_envs, config.seed)
        self.batch.reset()
        columns = rounds_of(problem, self.batch).due()[1].entities.shape[2]
        self.network = PreassignNetwork(columns, params.width)
        self.learner = Learner(self.network, config.train.learning_rate, params.entropy, params.tau)
        self.rounds, self.draws = Replay(params.replay_rounds), Replay(params.replay_draws)
        self.units = 0
        self.recent: dict[str, float] = {}

    @property
    def phases(self) -> tuple[Phase, ...]:
        return (Phase("preassign", self.unit, lambda: self.units * self.batch.n, self.config.train.total_steps),)

    def unit(self) -> None:
        """Play a batch of fresh episodes to the end, sampling actions, and learn after every decision."""
        batch, problem = self.batch, self.problem
        batch.seed(self.config.seed + 1_000_003 * (self.units + 1))  # above every seed of evaluation instances
        batch.reset()
        rounds, losses = rounds_of(problem, batch), []
        over, nothing = np.zeros(batch.n, np.bool_), np.full(2, problem.noop_action)
        while not over.all():
            rows, seen = rounds.due()
            if len(rows):
                rounds.plan(rows, self._decide(Seen.of(seen)).assignment.numpy())
                losses += self._learn()
            actions = rounds.actions()
            actions[over] = nothing
            outcome = batch.step(actions)
            over |= outcome.terminated | outcome.truncated
        self.units += 1
        figures = [problem.metrics(batch.state, b) for b in range(batch.n)]
        means = {name: float(np.mean([one[name] for one in figures])) for name in figures[0]}
        for name, value in means.items():
            self.logger.record(f"rollout/{name}", value)
        for name in losses[0] if losses else ():
            self.logger.record(f"loss/{name}", float(np.mean([one[name] for one in losses])))
        self.recent = {"objective": means["objective"]}

    @torch.no_grad()
    def _decide(self, x: Seen) -> Teams:
        """Sample teams, and store rounds and draws for replay."""
        sampling = torch.zeros(len(x.entities), dtype=torch.bool)
        choice = preassigned(self.network, x, sampling)
        teams = selected(self.network, x, choice, sampling)
        rows = {"entities": x.entities, "tasks": x.tasks, "fits": x.fits, "choice": choice, "net": teams.net}
        self.rounds.add(rows)
        for draw in teams.draws:
            self.draws.add({"entities": x.entities[teams.rounds[draw.pair]]} | draw._asdict())
        return teams

    def _learn(self) -> list[dict[str, float]]:
        params, learner = self.config.agent_params, self.learner
        if self.rounds.count < params.learning_starts or not len(self.draws):
            return []
        return [
            learner.assign(self.rounds.sample(params.batch_rounds))
            | learner.select(self.draws.sample(params.batch_draws))
            for _ in range(params.updates)
        ]

    def figures(self) -> dict[str, float]:
        return self.recent

    def policy(self) -> Policy:
        return PreassignPolicy(self.network, self.config.agent_params.tries)

    def state_dict(self) -> dict[str, Any]:
        return {
            "weights": self.weights(),
            "optimizers": [optimizer.state_dict() for optimizer in self.learner.optimizers],
            "replays": [replay.state_dict() for replay in (self.rounds, self.draws)],
            "units": self.units,
        }

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.load_weights(saved["weights"])
        for optimizer, state in zip(self.learner.optimizers, saved["optimizers"], strict=True):
            optimizer.load_state_dict(state)
        for replay, state in zip((self.rounds, self.draws), saved["replays"], strict=True):
            replay.load_state_dict(state)
        self.units = saved["units"]

    def weights(self) -> Mapping[str, Any]:
        return self.network.state_dict()

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        self.network.load_state_dict(weights)

    def close(self) -> None:
        """Stop the worker threads."""
        self.batch.close()
