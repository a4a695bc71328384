"""The check that a network is still the one that its fused and compiled forms compute.

It compares code and layers. Equal outputs on a sample would prove little: they miss a branch that starts at zero, a
`detach`, or a limit that only a trained network reaches. The check is cheap enough to precede every use of a faster
form, so it also finds a hook that is added in the middle of a training.
"""

from collections.abc import Callable
from functools import cache
from types import CodeType, FunctionType

from torch import nn
from torch.nn.modules.module import _has_any_global_hook

from allocenv.agents.files.weights import FEATURE_INPUTS
from allocenv.agents.nn.definitions import Definition
from allocenv.utils.display.log import warn_once


def is_unchanged(network: nn.Module, definition: Definition, build_original: Callable[[], nn.Module]) -> bool:
    """Return whether a network differs from the built-in one only in the values of its weights. If not, say so once.

    Args:
        network: the network in use.
        definition: the file of the built-in network.
        build_original: a function that returns a network of the same sizes from `definition.original`.
    """
    change: str | None
    if definition.is_edited:
        change = f"{definition.file.name} has been edited"
    elif _has_any_global_hook():  # type: ignore[no-untyped-call]
        change = "torch has a global hook"
    else:
        change = _find_change(network, build_original(), "self")

    if change is not None:
        warn_once(f"{type(network).__name__} runs in plain torch, without the built-in faster forms: {change}.")
    return change is None


def _find_change(layer: nn.Module | None, original: nn.Module | None, path: str) -> str | None:
    """Describe the first difference between two layers or those within them. Torch's public iterators are too slow."""
    if layer is None or original is None:
        return f"{path} has been removed"
    if layer._forward_hooks or layer._forward_pre_hooks or layer._backward_hooks or layer._backward_pre_hooks:
        return f"{path} has a hook"

    if type(original).__module__ == Definition.__module__:  # a class of the private copy
        for name, method in vars(type(original)).items():
            is_computation = isinstance(method, FunctionType) and not name.startswith("__")
            if is_computation and not _is_same(getattr(getattr(layer, name, None), "__func__", None), method):
                return f"{path}.{name} has other code"
    elif type(layer) is not type(original) or "forward" in vars(layer):
        return f"{path} is another kind of layer"

    # The layer of the inputs is applied before the network, and so is no change to it.
    inner_layers = {name: inner for name, inner in layer._modules.items() if name != FEATURE_INPUTS}
    if list(inner_layers) != list(original._modules) or _shapes(layer) != _shapes(original) or layer._buffers:
        return f"{path} has other layers or weights"

    for name, inner_layer in inner_layers.items():
        change = _find_change(inner_layer, original._modules[name], f"{path}.{name}")
        if change is not None:
            return change
    return None


def _shapes(layer: nn.Module) -> dict[str, tuple[int, ...]]:
    return {name: weight.shape for name, weight in layer._parameters.items() if weight is not None}


def _is_same(value: object, original: object) -> bool:
    """Return whether two values are equal. For functions, that includes the functions and constants that they use."""
    if value is original:
        return True
    if isinstance(original, type):  # a NamedTuple, of which each copy of the module has its own
        return getattr(value, "_fields", None) == getattr(original, "_fields", ())
    if not (isinstance(value, FunctionType) and isinstance(original, FunctionType)):
        return value == original

    if _instructions(value.__code__) != _instructions(original.__code__) or value.__defaults__ != original.__defaults__:
        return False
    used_names = original.__globals__.keys() & original.__code__.co_names
    return all(_is_same(value.__globals__.get(name), original.__globals__[name]) for name in used_names)


@cache
def _instructions(code: CodeType) -> tuple[object, ...]:
    """Return what a function does. Code objects themselves also differ in their line numbers."""
    constants = [_instructions(value) if isinstance(value, CodeType) else value for value in code.co_consts]
    return code.co_code, code.co_names, constants
