"""Masked PPO in a single file, in the style of CleanRL: a start for an algorithm of your own.

    allocenv export example                      # writes this file
    allocenv benchmark single_file_ppo:train     # trains and scores it on every task

The benchmark calls `train(task, seed)`, and tests the agent that it returns. Every task has the same observation keys,
but other numbers of slots and bins. So the network scores each action from that action's own features and a summary.

Shapes: B environments, T steps of a rollout, A actions, W hidden units.

Sources: Schulman et al., "Proximal Policy Optimization Algorithms", 2017; Huang et al., "CleanRL", JMLR 2022.
"""

from typing import Any, NamedTuple

import numpy as np
import torch
from gymnasium.wrappers.utils import RunningMeanStd
from torch import Tensor, nn
from torch.distributions import Categorical

import allocenv

NUM_ENVS = 64
NUM_STEPS = 32  # per environment and rollout
LEARNING_RATE = 5e-3  # falls to zero
LEARNING_RATE_FACTORS = {"voting": 3.0}  # by task; on validation, seeds differed less with it
GAMMA = 0.95
GAE_LAMBDA = 0.8
UPDATE_EPOCHS = 2
MINIBATCH_SIZE = 512
CLIP_COEF = 0.2
ENT_COEF = 0.003
VF_COEF = 0.25
MAX_GRAD_NORM = 0.5
WIDTH = 32

ILLEGAL = -1e8  # the logit of an illegal action

Observation = dict[str, Tensor]


class Network(nn.Module):
    """The actor and the critic. A decision has two stages: first a slot is chosen, and then its placement."""

    def __init__(self, space: Any) -> None:
        super().__init__()
        n_slot_features = space["slots"].shape[1]
        n_bin_features = space["bins"].shape[1]
        n_placement_features = space["placements"].shape[1]
        n_context_features = space["context"].shape[0]

        n_summary_inputs = n_slot_features + n_bin_features + n_context_features
        self.summary = nn.Sequential(nn.Linear(n_summary_inputs, WIDTH), nn.ReLU(), nn.Linear(WIDTH, WIDTH))
        self.critic = nn.Sequential(nn.ReLU(), nn.Linear(WIDTH, 1))

        self.embed_slot = nn.Linear(n_slot_features + n_bin_features, WIDTH)
        self.slot_head = nn.Sequential(nn.ReLU(), nn.Linear(WIDTH, 1))

        self.embed_chosen = nn.Linear(n_slot_features, WIDTH)
        self.embed_placement = nn.Linear(n_placement_features + n_bin_features, WIDTH)
        self.placement_head = nn.Sequential(nn.ReLU(), nn.Linear(WIDTH, 1))

    def forward(self, obs: Observation) -> tuple[Categorical, Tensor]:
        """Return the distribution of the actions, [B, A], and the values, [B]."""
        slots = obs["slots"]
        bins = obs["bins"]
        is_legal = obs["action_mask"].bool()
        is_placing = obs["stage"].bool()

        summary = self.summary(torch.cat([mean_of_rows(slots), mean_of_rows(bins), obs["context"]], dim=1))  # [B, W]
        logits = torch.full(is_legal.shape, ILLEGAL)

        # Stage 0: score each legal slot, together with the bin that holds it, if one does.
        rows, actions = (is_legal & ~is_placing).nonzero(as_tuple=True)
        holders = obs["slot_bin"][rows, actions].long()
        features = torch.cat([slots[rows, actions], bins[rows, holders] * (holders >= 0)[:, None]], dim=1)
        logits[rows, actions] = self.slot_head(self.embed_slot(features) + summary.index_select(0, rows))[:, 0]

        # Stage 1: score each legal placement of the chosen slot, together with the bin that it leads to.
        rows, actions = (is_legal & is_placing).nonzero(as_tuple=True)
        placements_per_bin = obs["placements"].shape[1] // bins.shape[1]
        features = torch.cat([obs["placements"][rows, actions], bins[rows, actions // placements_per_bin]], dim=1)
        chosen_slots = slots[torch.arange(len(slots)), obs["chosen"][:, 0].long()]
        shared = (summary + self.embed_chosen(chosen_slots)).index_select(0, rows)
        logits[rows, actions] = self.placement_head(self.embed_placement(features) + shared)[:, 0]

        return Categorical(logits=logits, validate_args=False), self.critic(summary)[:, 0]


class GreedyAgent(allocenv.Agent):
    """The trained network as the benchmark tests it: it takes the most likely action in each environment."""

    def __init__(self, network: Network) -> None:
        super().__init__("single_file_ppo")
        self.network = network

    @torch.no_grad()
    def act(self, obs: Any, state: None, episode_start: Any, deterministic: bool) -> tuple[Any, None]:
        policy, _ = self.network(as_tensors(obs))
        actions = policy.logits.argmax(dim=1) if deterministic else policy.sample()
        return actions.numpy(), None


class Rollout(NamedTuple):
    """The experience of one iteration, with T * B entries."""

    obs: Observation
    actions: Tensor
    log_probs: Tensor
    advantages: Tensor
    returns: Tensor


def train(task: allocenv.TrainingTask, seed: int) -> allocenv.Agent:
    """Train a network for `task.total_steps` steps."""
    torch.manual_seed(seed)
    envs = task.make_vec(NUM_ENVS, autoreset_mode="SameStep")
    network = Network(envs.single_observation_space)
    learning_rate = LEARNING_RATE * LEARNING_RATE_FACTORS.get(task.name, 1.0)
    optimizer = torch.optim.Adam(network.parameters(), learning_rate, eps=1e-5)
    scaler = RewardScaler()

    obs = as_tensors(envs.reset(seed=seed)[0])
    num_iterations = max(1, task.total_steps // (NUM_ENVS * NUM_STEPS))

    for iteration in range(num_iterations):
        optimizer.param_groups[0]["lr"] = learning_rate * (1 - iteration / num_iterations)
        rollout, obs = collect_rollout(network, envs, obs, scaler)

        for _ in range(UPDATE_EPOCHS):
            for indices in torch.randperm(NUM_ENVS * NUM_STEPS).split(MINIBATCH_SIZE):
                optimizer.zero_grad()
                ppo_loss(network, rollout, indices).backward()
                nn.utils.clip_grad_norm_(network.parameters(), MAX_GRAD_NORM)
                optimizer.step()

        task.report(GreedyAgent(network))  # for the learning curve

    return GreedyAgent(network)


class RewardScaler:
    """Divides rewards by their running standard deviation. Between tasks, they differ by orders of magnitude."""

    def __init__(self) -> None:
        self.statistics = RunningMeanStd(epsilon=1e-12)

    def __call__(self, rewards: Tensor) -> Tensor:
        self.statistics.update(rewards.flatten().numpy())
        return rewards / float(np.sqrt(self.statistics.var) + 1e-8)


@torch.no_grad()
def collect_rollout(network: Network, envs: Any, obs: Observation, scaler: RewardScaler) -> tuple[Rollout, Observation]:
    """Play `NUM_STEPS` steps in each environment. Return the rollout, and the observation from which to go on."""
    observations = []
    actions = torch.zeros(NUM_STEPS, NUM_ENVS, dtype=torch.long)
    log_probs, values, rewards, dones = torch.zeros(4, NUM_STEPS, NUM_ENVS)

    for step in range(NUM_STEPS):
        observations.append(obs)
        policy, values[step] = network(obs)
        actions[step] = policy.sample()
        log_probs[step] = policy.log_prob(actions[step])

        next_obs, reward, terminated, truncated, _ = envs.step(actions[step].numpy())
        rewards[step] = torch.as_tensor(reward)
        dones[step] = torch.as_tensor(terminated | truncated)
        obs = as_tensors(next_obs)

    _, last_values = network(obs)
    advantages = estimate_advantages(scaler(rewards), values, dones, last_values)

    rollout = Rollout(
        obs={key: torch.cat([observation[key] for observation in observations]) for key in obs},
        actions=actions.flatten(),
        log_probs=log_probs.flatten(),
        advantages=advantages.flatten(),
        returns=(advantages + values).flatten(),
    )
    return rollout, obs


def estimate_advantages(rewards: Tensor, values: Tensor, dones: Tensor, last_values: Tensor) -> Tensor:
    """Return the generalised advantage estimates, [T, B]."""
    advantages = torch.zeros_like(rewards)
    next_values = last_values
    next_advantages = torch.zeros_like(last_values)

    for step in reversed(range(len(rewards))):
        discount = GAMMA * (1 - dones[step])
        errors = rewards[step] + discount * next_values - values[step]
        advantages[step] = errors + discount * GAE_LAMBDA * next_advantages

        next_values = values[step]
        next_advantages = advantages[step]
    return advantages


def ppo_loss(network: Network, rollout: Rollout, indices: Tensor) -> Tensor:
    """Return the loss on a minibatch."""
    policy, values = network({key: tensor[indices] for key, tensor in rollout.obs.items()})
    ratios = (policy.log_prob(rollout.actions[indices]) - rollout.log_probs[indices]).exp()

    advantages = rollout.advantages[indices]
    advantages = (advantages - advantages.mean()) / (advantages.std() + 1e-8)

    policy_loss = -torch.min(ratios * advantages, ratios.clamp(1 - CLIP_COEF, 1 + CLIP_COEF) * advantages).mean()
    value_loss = (values - rollout.returns[indices]).square().mean()
    loss: Tensor = policy_loss + VF_COEF * value_loss - ENT_COEF * policy.entropy().mean()
    return loss


def mean_of_rows(features: Tensor) -> Tensor:
    """Return the mean [B, F] of features [B, n, F]. Rows of zeros are padding, and do not count."""
    n_rows = features.any(dim=2).sum(dim=1, keepdim=True)
    return features.sum(dim=1) / n_rows.clamp(min=1)


def as_tensors(obs: Any) -> Observation:
    """Return a batch of observations as tensors."""
    return {key: torch.as_tensor(array) for key, array in obs.items()}
