"""Initial weights. The agents replace torch's defaults, but keep all values that a network has chosen itself."""

import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import torch
from torch import Tensor, nn
from torch.nn.modules.module import register_module_parameter_registration_hook
from torch.nn.parameter import is_lazy

from allocenv.utils.errors import UserError

#: Parameters, each with the value that its network's constructor has given it.
type OwnWeights = dict[nn.Parameter, Tensor]


def build_orthogonal[NetworkT: nn.Module](build: Callable[[], NetworkT], output_gain: float) -> NetworkT:
    """Build a network, and give its linear layers orthogonal weights and no bias, unless it has initialised them.

    Layers with a single output are scaled by the gain. Torch's default weights shrink a signal in every layer, so that
    a deep network is slow to begin learning.

    Source: Saxe et al., "Exact solutions to the nonlinear dynamics of learning in deep linear neural networks", 2014.
    """
    network, own_weights = build_with_own_weights(build)

    for layer in network.modules():
        if isinstance(layer, nn.Linear) and not is_lazy(layer.weight):
            nn.init.orthogonal_(layer.weight, gain=output_gain if layer.out_features == 1 else 1.0)
            if layer.bias is not None:
                nn.init.zeros_(layer.bias)

    restore(own_weights)
    return network


def build_with_own_weights[NetworkT: nn.Module](build: Callable[[], NetworkT]) -> tuple[NetworkT, OwnWeights]:
    """Build a network. Return it with a copy of all weights but those that are torch's defaults for a linear layer."""
    rng_states: dict[nn.Linear, Tensor] = {}

    def record_rng_state(layer: nn.Module, name: str, weight: nn.Parameter) -> None:
        if isinstance(layer, nn.Linear) and not isinstance(layer, nn.LazyLinear):
            rng_states.setdefault(layer, torch.get_rng_state())

    with register_module_parameter_registration_hook(record_rng_state):
        network = build()

    own_weights = {weight: weight.detach().clone() for weight in network.parameters() if not is_lazy(weight)}
    for layer, rng_state in rng_states.items():
        defaults = _default_weights(layer, rng_state)
        for name, weight in layer.named_parameters():
            if name in defaults and torch.equal(weight.cpu(), defaults[name]):
                own_weights.pop(weight, None)
    return network, own_weights


def initialise_lazy_layers(network: nn.Module, forward: Callable[[], object]) -> None:
    """Call `forward` once if the network has layers that infer their sizes. Raises UserError if it misses one."""
    if _lazy_names(network):
        with trial_mode(network):
            forward()

    if names := _lazy_names(network):
        raise UserError(f"{', '.join(names)}: the first forward pass does not reach this lazy layer. Give its sizes.")


@contextmanager
def trial_mode(network: nn.Module) -> Iterator[None]:
    """Surround a forward pass that must leave neither gradients nor batch statistics."""
    was_training = network.training
    network.eval()
    with torch.no_grad():
        yield
    network.train(was_training)


def _lazy_names(network: nn.Module) -> list[str]:
    return [name for name, tensor in (*network.named_parameters(), *network.named_buffers()) if is_lazy(tensor)]


@torch.no_grad()
def restore(own_weights: OwnWeights) -> None:
    """Give the parameters their recorded values again."""
    for weight, value in own_weights.items():
        weight.copy_(value)


def _default_weights(layer: nn.Linear, rng_state: Tensor) -> dict[str, Tensor]:
    """Return the weights that torch drew for a layer, by drawing them again from the same state."""
    with torch.random.fork_rng(devices=[]), warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Initializing zero-element")
        torch.set_rng_state(rng_state)
        return nn.Linear(layer.in_features, layer.out_features).state_dict()
