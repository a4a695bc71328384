"""The optimisers that `agent_params.optimizer` can name."""

from collections.abc import Mapping
from typing import Any, NamedTuple

import torch

from allocenv.agents.nn.soap import SOAP
from allocenv.utils.code.imports import import_subclass, is_import_path
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError


class Optimizer(NamedTuple):
    """An optimiser's class, and the arguments that it is built with."""

    optimizer_class: type[torch.optim.Optimizer]
    arguments: Mapping[str, Any]

    def policy_kwargs(self) -> dict[str, Any]:
        """Return the arguments that give a Stable-Baselines3 policy this optimiser."""
        return {"optimizer_class": self.optimizer_class, "optimizer_kwargs": dict(self.arguments)}


OPTIMIZERS = {
    "soap": Optimizer(SOAP, {}),
    "adam": Optimizer(torch.optim.Adam, {"eps": 1e-5, "fused": True}),  # `eps` as in SB3
}

#: Torch's optimisers that cannot train our networks.
_UNSUITED = {
    "LBFGS": "needs a closure that computes the loss again, which Stable-Baselines3 does not pass",
    "Muon": "takes only matrices, but the networks have biases too",
    "SparseAdam": "takes only sparse gradients, but those of the networks are dense",
}


def find_optimizer(name: str) -> Optimizer:
    """Return a built-in optimiser, or the one named as `module:Class`. Raises UserError if there is none."""
    if name in OPTIMIZERS:
        return OPTIMIZERS[name]
    if is_import_path(name):
        optimizer_class = import_subclass(name, torch.optim.Optimizer)
        if optimizer_class.__module__.startswith("torch.") and optimizer_class.__name__ in _UNSUITED:
            reason = _UNSUITED[optimizer_class.__name__]
            raise UserError(f"agent_params.optimizer: {name} {reason}. Choose another, such as torch.optim:AdamW.")
        return Optimizer(optimizer_class, {})

    expected = f"{', '.join(OPTIMIZERS)} or a class such as torch.optim:AdamW{did_you_mean(name, OPTIMIZERS)}"
    raise UserError(f"agent_params.optimizer: found {name!r}, expected {expected}.")
