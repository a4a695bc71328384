"""An agent's SB3 policy as an RLModule."""

from typing import Any

from gymnasium import spaces
from ray.rllib.core.columns import Columns
from ray.rllib.core.rl_module.apis.value_function_api import ValueFunctionAPI
from ray.rllib.core.rl_module.torch.torch_rl_module import TorchRLModule
from torch import Tensor

from allocenv.agents.config import RunConfig
from allocenv.agents.engines.rllib.runner import ACTION_MASKS, build_worker_agent
from allocenv.core.graph.graph import GRAPH, Graph

ENTROPY = "entropy"  # the key for entropies in the output of `_forward_train`


class PolicyModule(TorchRLModule, ValueFunctionAPI):  # type: ignore[misc]
    """The policy of the agent that `model_config["run"]`, a RunConfig, describes.

    The training pass samples nothing. A two-stage policy evaluates its second stage for the slot that was chosen in the
    rollout, with the mask and the features that were stored beside the observation.
    """

    graph: Graph | None = None  # of all steps of the present update; a minibatch holds only row numbers

    def setup(self) -> None:
        run_config: RunConfig = self.model_config["run"]
        agent = build_worker_agent(run_config.for_acting(), n_envs=1, seed=run_config.seed)

        self.algorithm = agent.model  # for its loss
        self.policy = agent.model.policy
        self.has_discrete_actions = isinstance(agent.model.action_space, spaces.Discrete)
        agent.close()

    def _forward(self, batch: dict[str, Any], **kwargs: Any) -> dict[str, Tensor]:
        actions, values, log_prob = self.policy(batch[Columns.OBS])
        return {Columns.ACTIONS: actions, Columns.VF_PREDS: values.flatten(), Columns.ACTION_LOGP: log_prob}

    def _forward_train(self, batch: dict[str, Any], **kwargs: Any) -> dict[str, Tensor]:
        actions = batch[Columns.ACTIONS]
        if self.has_discrete_actions:
            actions = actions.long().flatten()

        mask_kwargs = {ACTION_MASKS: batch[ACTION_MASKS]} if ACTION_MASKS in batch else {}
        values, log_prob, entropy = self.policy.evaluate_actions(self._observations(batch), actions, **mask_kwargs)
        if entropy is None:
            entropy = -log_prob  # SB3's approximation where there is no analytical form

        return {Columns.VF_PREDS: values.reshape(len(actions), -1), Columns.ACTION_LOGP: log_prob, ENTROPY: entropy}

    def compute_values(self, batch: dict[str, Any], embeddings: Tensor | None = None) -> Tensor:
        """Return the predicted returns, [B]."""
        return self.policy.predict_values(self._observations(batch)).flatten()

    def _observations(self, batch: dict[str, Any]) -> dict[str, Any]:
        """Return the observations of a minibatch, with the graph of its steps in place of their row numbers."""
        observations = dict(batch[Columns.OBS])
        if self.graph is not None:
            observations[GRAPH] = self.graph.take(observations[GRAPH].cpu().numpy())
        return observations
