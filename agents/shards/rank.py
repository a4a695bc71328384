"""A rank: a process that works through some of the shards, and exchanges their gradients with the other ranks."""

import math
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from datetime import timedelta
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor

from allocenv.agents.config import RunConfig
from allocenv.agents.files.weights import Weights
from allocenv.agents.sb3.base import EpisodeInfo
from allocenv.agents.sb3.ppo import History
from allocenv.agents.shards.settings import shard_config
from allocenv.agents.shards.shard import Shard
from allocenv.core import Problem
from allocenv.utils.errors import ArgumentError


class RankLostError(ArgumentError):
    """The process or the machine of a rank has died."""

    def __str__(self) -> str:
        return (
            "A worker process of the training has died. To go on from the last checkpoint, repeat the command without "
            "`resume=False`. With `processes` set to 1, it needs less memory, and shows why it crashes."
        )


class Iteration(NamedTuple):
    """A rank's results of one rollout and the update on it."""

    step: int  # the steps of the whole training so far
    episodes: list[EpisodeInfo]  # the episodes that have ended in the rank's shards
    logged: dict[str, Any]  # the values for TensorBoard
    centres_rewards: bool
    weights: Weights  # empty, except from the first rank


def rank_count(n_shards: int, n_processes: int) -> int:
    """Return the fewest ranks that work through the shards as quickly as this many processes could."""
    return math.ceil(n_shards / math.ceil(n_shards / max(n_processes, 1)))


class Rank:
    """The shards of one process. Several ranks must `connect`, and then call `iterate` together.

    Only the first shard of the first rank runs its optimiser, since other machines might round differently.
    """

    def __init__(self, config: RunConfig, problem: Problem, index: int = 0, n_ranks: int = 1) -> None:
        torch.set_num_threads(config.train.num_threads)
        self.config = config
        self.index = index
        self.n_ranks = n_ranks
        self._group: Any = None

        self.shards_per_rank = math.ceil(config.train.shards / n_ranks)  # the last rank may have fewer
        self.own = slice(index * self.shards_per_rank, (index + 1) * self.shards_per_rank)
        self.shards = [Shard(shard_config(config), problem, shard) for shard in range(config.train.shards)[self.own]]

    def connect(self, open_store: Callable[[], Any], own_address: Callable[[], str]) -> None:
        """Meet the other ranks at a store of `torch.distributed`, and listen to them at this IP address only."""
        gloo: Any = torch.distributed.ProcessGroupGloo
        options = gloo._Options()
        options._devices = [gloo.create_device(hostname=own_address())]
        options._timeout = timedelta(seconds=2 * self.config.train.shard_timeout)  # the caller's timeout comes first
        self._group = gloo(open_store(), self.index, self.n_ranks, options)

    def iterate(self, step: int, weights: Weights) -> Iteration:
        """Collect a rollout in each shard with these weights, and update them together with the other ranks."""
        for shard in self.shards:
            shard.agent.load_weights(weights)
        self._share_parameters()  # a user's loss may have parameters outside the network

        lengths = self._gather([torch.tensor(shard.collect_rollout(step)) for shard in self.shards]).tolist()
        for shard in self.shards:
            shard.model.num_timesteps = step + sum(lengths)
        self._agree_on_centring()

        # The statistics of features and of batch normalisation are those of the first shard.
        first = self.shards[0]
        with first.agent.updating() if self.index == 0 else nullcontext():
            first.model.train_epochs(partial(self._train_epoch, lengths))

        episodes = [episode for shard in self.shards for episode in shard.agent.recent_episodes]
        logged = dict(first.model.logger.name_to_value)
        first.model.logger.dump()
        new_weights = first.agent.weights() if self.index == 0 else {}
        return Iteration(step + sum(lengths), episodes, logged, first.agent.centres_rewards, new_weights)

    def states(self) -> list[dict[str, Any]]:
        """Return the state of each of its shards."""
        return [shard.state_dict() for shard in self.shards]

    def load_states(self, all_states: Sequence[dict[str, Any]]) -> None:
        """Take its own out of the states of all shards."""
        for shard, state in zip(self.shards, all_states[self.own], strict=True):
            shard.load_state_dict(state)
            shard.model._n_updates = all_states[0]["counters"].get("_n_updates", 0)

    def _agree_on_centring(self) -> None:
        """Once a shard has met a wait, let all centre their rewards, since they train one critic."""
        if self._gather([torch.tensor(int(shard.agent.centres_rewards)) for shard in self.shards]).any():
            for shard in self.shards:
                shard.agent.start_centring()

    def _train_epoch(self, lengths: Sequence[int], history: History) -> bool:
        """Take a gradient step on each minibatch. Return False after an early stop, at which all ranks agree."""
        first = self.shards[0]

        # Groups of episodes give rollouts of unequal lengths, and a longer one gets a larger share of each minibatch.
        shares = [math.ceil(self.config.agent_params.batch_size * length / sum(lengths)) for length in lengths]
        n_minibatches = max(math.ceil(length / share) for length, share in zip(lengths, shares, strict=True))
        minibatches = {}
        for shard, share in zip(self.shards, shares[self.own], strict=True):
            minibatches[shard] = shard.model.rollout_buffer.get(share)
            shard.model._n_updates = first.model._n_updates

        for _ in range(n_minibatches):
            contributions = [shard.next_contribution(minibatches[shard], history) for shard in self.shards]
            approx_kl = first.take_mean_gradient(self._gather(contributions))
            if first.model.has_moved_too_far(approx_kl):
                return False

            if self.index == 0:
                with first.own_generators():  # a user's optimiser may draw random numbers
                    first.model.step_optimizer()
            self._share_parameters()
        return True

    def _gather(self, own_values: Sequence[Tensor]) -> Tensor:
        """Return the values of all shards, stacked in order. An all-reduce would round differently for other ranks."""
        padding = [own_values[0]] * (self.shards_per_rank - len(own_values))
        block = torch.stack([*own_values, *padding])
        if self._group is None:
            return block

        blocks = [torch.empty_like(block) for _ in range(self.n_ranks)]
        _wait_for(self._group.allgather([blocks], [block]))
        return torch.cat(blocks)[: self.config.train.shards]

    @torch.no_grad()
    def _share_parameters(self) -> None:
        """Give every shard the parameters of the first shard of all."""
        parameters = self.shards[0].parameters
        vector = torch.cat([parameter.flatten() for parameter in parameters])
        if self._group is not None:
            _wait_for(self._group.broadcast([vector]))

        all_values = torch.split(vector, [parameter.numel() for parameter in parameters])
        for shard in self.shards:
            for parameter, values in zip(shard.parameters, all_values, strict=True):
                parameter.copy_(values.view_as(parameter))


def _wait_for(exchange: Any) -> None:
    try:
        exchange.wait()
    except RuntimeError as error:  # gloo has no class of its own for a closed connection
        raise RankLostError from error
