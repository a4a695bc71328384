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


def find_optimizer(name: str) -> Optimizer:
    """Return a built-in optimiser, or the one named as `module:Class`. Raises UserError if there is none."""
    if name in OPTIMIZERS:
        return OPTIMIZERS[name]
    if is_import_path(name):
        return Optimizer(import_subclass(name, torch.optim.Optimizer), {})

    expected = f"{', '.join(OPTIMIZERS)} or a class such as torch.optim:AdamW{did_you_mean(name, OPTIMIZERS)}"
    raise UserError(f"agent_params.optimizer: found {name!r}, expected {expected}.")
