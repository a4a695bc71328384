"""The optimisers that `agent_params.optimizer` can name, each with the learning rate that suits it."""

from collections.abc import Mapping
from typing import Any, NamedTuple

import torch

from allocenv.agents.nn.soap import SOAP
from allocenv.utils.code.imports import import_subclass, is_import_path
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError

ADAM_LEARNING_RATE = 1e-3  # also for an algorithm's own optimiser, and for a user's


class Optimizer(NamedTuple):
    """An optimiser's class, the arguments that it is built with, and its default learning rate."""

    optimizer_class: type[torch.optim.Optimizer]
    arguments: Mapping[str, Any]
    learning_rate: float

    def policy_kwargs(self) -> dict[str, Any]:
        """Return the arguments that give a Stable-Baselines3 policy this optimiser."""
        return {"optimizer_class": self.optimizer_class, "optimizer_kwargs": dict(self.arguments)}


OPTIMIZERS = {
    "soap": Optimizer(SOAP, {}, learning_rate=1e-2),
    "adam": Optimizer(torch.optim.Adam, {"eps": 1e-5, "fused": True}, ADAM_LEARNING_RATE),  # `eps` as in SB3
}


def find_optimizer(name: str) -> Optimizer:
    """Return a built-in optimiser, or the one named as `module:Class`. Raises UserError if there is none."""
    if name in OPTIMIZERS:
        return OPTIMIZERS[name]
    if is_import_path(name):
        return Optimizer(import_subclass(name, torch.optim.Optimizer), {}, ADAM_LEARNING_RATE)

    expected = f"{', '.join(OPTIMIZERS)} or a class such as torch.optim:AdamW{did_you_mean(name, OPTIMIZERS)}"
    raise UserError(f"agent_params.optimizer: found {name!r}, expected {expected}.")


def default_learning_rate(name: str | None) -> float:
    """Return the learning rate for the named optimiser. None stands for an algorithm's own."""
    return OPTIMIZERS[name].learning_rate if name in OPTIMIZERS else ADAM_LEARNING_RATE
