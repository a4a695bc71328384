"""The learner: SB3's PPO update, on one or several workers."""

from typing import Any, TypeAlias

import torch
from ray.rllib.algorithms.ppo import PPOConfig
from ray.rllib.algorithms.ppo.torch.ppo_torch_learner import PPOTorchLearner
from ray.rllib.core import DEFAULT_MODULE_ID
from ray.rllib.core.columns import Columns
from ray.rllib.evaluation.postprocessing import Postprocessing
from stable_baselines3.common.policies import BasePolicy
from torch import Tensor

from allocenv.agents.engines.rllib.module import ENTROPY
from allocenv.agents.files.weights import Weights
from allocenv.agents.sb3.ppo import Minibatch, PPOUpdate
from allocenv.core.graph.graph import Graph

# Keys in `timesteps`, which RLlib passes to `before_gradient_based_update`
LEARNING_RATE = "learning_rate"
ENT_COEF = "ent_coef"

METRIC_NAMES = ("policy_gradient_loss", "value_loss", "entropy_loss", "approx_kl")  # as in SB3

OptimizerState: TypeAlias = dict[str, Any]


class PPOLearner(PPOTorchLearner):  # type: ignore[misc]
    """A PPO learner with the local agent's loss, optimiser and early stopping at `target_kl`."""

    def policy_state(self) -> tuple[Weights, OptimizerState]:
        """Return the policy's weights and optimiser state on the CPU, since the caller may have no other device."""
        policy = self._sb3_policy()
        return _to_cpu(policy.state_dict()), _to_cpu(policy.optimizer.state_dict())

    def load_policy_state(self, weights: Weights, optimizer_state: OptimizerState) -> None:
        """Load the result of `policy_state`, from this process or another."""
        policy = self._sb3_policy()
        policy.load_state_dict(weights)
        policy.optimizer.load_state_dict(optimizer_state)

    def update(self, *args: Any, graph: Graph | None = None, **kwargs: Any) -> Any:
        """Update on a batch and its graph, as `join_rollouts` returns them."""
        self.module[DEFAULT_MODULE_ID].unwrapped().graph = graph
        return super().update(*args, **kwargs)

    def configure_optimizers_for_module(self, module_id: str, config: PPOConfig | None = None) -> None:
        parameters = self.get_parameters(self.module[module_id])
        self.register_optimizer(module_id=module_id, optimizer=self._sb3_policy().optimizer, params=parameters)

    def before_gradient_based_update(self, *, timesteps: dict[str, float]) -> None:
        super().before_gradient_based_update(timesteps=timesteps)
        self._stopped_early = False
        self._last_minibatch_result = None

        self.module[DEFAULT_MODULE_ID].unwrapped().algorithm.ent_coef = timesteps[ENT_COEF]
        for optimizer in self._optimizer_parameters:
            self._set_optimizer_lr(optimizer, timesteps[LEARNING_RATE])

    def compute_loss_for_module(
        self, *, module_id: str, config: PPOConfig, batch: dict[str, Any], fwd_out: dict[str, Tensor]
    ) -> Tensor:
        algorithm: PPOUpdate = self.module[module_id].unwrapped().algorithm
        minibatch = Minibatch(
            observations=batch[Columns.OBS],
            actions=batch[Columns.ACTIONS],
            advantages=batch[Postprocessing.ADVANTAGES],
            returns=batch[Postprocessing.VALUE_TARGETS],
            old_log_prob=batch[Columns.ACTION_LOGP],
            old_values=batch[Columns.VF_PREDS],
            log_prob=fwd_out[Columns.ACTION_LOGP],
            values=fwd_out[Columns.VF_PREDS].sum(dim=1),
            item_values=fwd_out[Columns.VF_PREDS],
            entropy=fwd_out[ENTROPY],
        )
        loss, metrics = algorithm.loss_and_metrics(minibatch)

        # All learners must stop at the same minibatch, or their weights diverge.
        metrics["approx_kl"] = self._mean_over_learners(metrics["approx_kl"])
        self._stopped_early = algorithm.has_moved_too_far(metrics["approx_kl"])

        self.metrics.log_dict({name: metrics[name] for name in METRIC_NAMES}, key=module_id, window=1)
        return loss

    def apply_gradients(self, gradients_dict: dict[Any, Tensor]) -> None:
        if not self._stopped_early:
            super().apply_gradients(gradients_dict)

    def _update(self, batch: dict[str, Any], **kwargs: Any) -> Any:
        # RLlib's minibatch loop cannot be exited early, so the remaining minibatches are skipped instead.
        if not self._stopped_early:
            self._last_minibatch_result = super()._update(batch, **kwargs)
        return self._last_minibatch_result

    def _mean_over_learners(self, value: Tensor) -> Tensor:
        n_learners: int = self.config.num_learners
        if n_learners <= 1:
            return value

        torch.distributed.all_reduce(value)
        return value / n_learners

    def _sb3_policy(self) -> BasePolicy:
        policy: BasePolicy = self.module[DEFAULT_MODULE_ID].unwrapped().policy
        return policy


def _to_cpu(state: dict[Any, Any]) -> dict[Any, Any]:
    """Return nested dictionaries with their tensors on the CPU."""
    cpu_state = {}
    for key, value in state.items():
        if isinstance(value, dict):
            value = _to_cpu(value)
        elif isinstance(value, Tensor):
            value = value.cpu()
        cpu_state[key] = value
    return cpu_state
