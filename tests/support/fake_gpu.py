"""A stand-in for a GPU, for machines without one.

Its tensors claim the device `meta`, and compute on the CPU. As with CUDA, NumPy can read only a copy of them, and an
operation that mixes them with a tensor on the CPU fails.
"""

import sys
import warnings
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import torch
from stable_baselines3.common import base_class, buffers
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map_only

DEVICE = torch.device("meta")
CPU = torch.device("cpu")

_ATEN = torch.ops.aten
#: CUDA also accepts sources and indices on the CPU for these.
_MAY_MIX_DEVICES = {_ATEN.copy_, _ATEN.index, _ATEN.index_put, _ATEN.index_put_, _ATEN._index_put_impl_}


class DeviceTensor(torch.Tensor):
    """A tensor on the device. Its values are in `host`."""

    __torch_function__ = torch._C._disabled_torch_function_impl

    @staticmethod
    def __new__(cls, host: torch.Tensor):
        layout = {"strides": host.stride(), "storage_offset": host.storage_offset()}
        return torch.Tensor._make_wrapper_subclass(cls, host.shape, dtype=host.dtype, device=DEVICE, **layout)

    def __init__(self, host: torch.Tensor) -> None:
        self.host = host

    def __repr__(self) -> str:
        return f"DeviceTensor({self.host})"

    def __deepcopy__(self, memo):
        copy = DeviceTensor(self.host.clone())
        return torch.nn.Parameter(copy, self.requires_grad) if isinstance(self, torch.nn.Parameter) else copy

    @classmethod
    def __torch_dispatch__(cls, operation, types, args=(), kwargs=None):
        return _run(operation, args, kwargs or {})

    def tolist(self):
        return self.cpu().tolist()

    def numpy(self, *, force=False):
        """Copy to the CPU only if forced, as `torch.Tensor.numpy` does for a tensor on a GPU."""
        if not force:
            raise TypeError("can't convert a tensor on the device to numpy. Use Tensor.cpu() first.")
        return self.detach().cpu().numpy()


class _Operations(TorchDispatchMode):
    """Sees the operations that create tensors on the device too, and counts all that involve it."""

    def __init__(self, counts: Counter[str]) -> None:
        super().__init__()
        self.counts = counts

    def __torch_dispatch__(self, operation, types, args=(), kwargs=None):
        result = _run(operation, args, kwargs or {})
        self.counts[operation.overloadpacket.__name__] += isinstance(result, DeviceTensor)
        return result


class _Constructors(TorchFunctionMode):
    """Builds `torch.tensor(data, device=DEVICE)` on the CPU first, since a real `meta` tensor drops its data."""

    def __torch_function__(self, function, types, args=(), kwargs=None):
        kwargs = kwargs or {}
        copies_data = function in (torch.tensor, torch.as_tensor) and not isinstance(args[0], DeviceTensor)
        if copies_data and kwargs.get("device") == DEVICE:
            return function(*args, **kwargs | {"device": CPU}).to(DEVICE)
        return function(*args, **kwargs)


def _run(operation, args, kwargs):
    tensors = [leaf for leaf in tree_leaves((args, kwargs)) if isinstance(leaf, torch.Tensor)]
    has_device_input = any(isinstance(tensor, DeviceTensor) for tensor in tensors)
    target = kwargs.get("device")
    if not has_device_input and target != DEVICE:
        return operation(*args, **kwargs)

    has_cpu_input = any(not isinstance(tensor, DeviceTensor) and tensor.dim() > 0 for tensor in tensors)
    if has_device_input and has_cpu_input and operation.overloadpacket not in _MAY_MIX_DEVICES:
        raise RuntimeError(f"Expected all tensors to be on the same device: {operation}")

    host_args, host_kwargs = tree_map_only(DeviceTensor, lambda tensor: tensor.host, (args, kwargs))
    if target is not None:
        host_kwargs["device"] = CPU
    result = operation(*host_args, **host_kwargs)

    if target not in (None, DEVICE):
        return result
    if operation._schema.is_mutable and result is host_args[0]:
        return args[0]
    with torch.inference_mode(False):
        return tree_map_only(torch.Tensor, DeviceTensor, result)


@contextmanager
def fake_gpu() -> Iterator[Counter[str]]:
    """Let the device `auto` be the stand-in. Yields the number of its operations by name."""

    def get_device(device="auto"):
        return CPU if device == "cpu" else DEVICE

    counts = Counter[str]()
    swapped_before = torch.__future__.get_swap_module_params_on_conversion()

    with pytest.MonkeyPatch.context() as patch, warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*non-meta parameter")  # the copy does take place
        patch.setattr(base_class, "get_device", get_device)
        patch.setattr(buffers, "get_device", get_device)
        patch.setattr(sys.modules["torch.optim.adam"], "_device_dtype_check_for_fused", lambda *args, **kwargs: None)

        torch.__future__.set_swap_module_params_on_conversion(True)  # optimisers keep their parameters, as with CUDA
        try:
            with _Constructors(), _Operations(counts):
                yield counts
        finally:
            torch.__future__.set_swap_module_params_on_conversion(swapped_before)
