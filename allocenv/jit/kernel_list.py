"""The list of the kernels that the usual jobs call, with the types of their arguments.

Numba learns which kernel it needs next only while it compiles. With this list, other processes know in advance.
`make kernel-list` writes the file. An outdated list costs time, but changes no result: the cache has its own keys.

In the file, `types` and `kernels` are tables whose rows refer to earlier ones by their index.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, NamedTuple

from numba import types

from allocenv.jit.tuples import TupleAddress

KERNEL_LIST_FILE = Path(__file__).with_name("kernel_list.json")

type ArgumentTypes = tuple[types.Type, ...]


class ListedKernel(NamedTuple):
    """A kernel with one set of argument types."""

    name: str  # as `module:function`
    is_twin: bool  # whether other kernels call it, and not Python
    seconds: float  # an estimate of its compile time, without that of its callees
    arguments: Sequence[int]  # indices of types
    callees: Sequence[int]  # indices of kernels


@dataclass(frozen=True)
class KernelList:
    """The content of the file.

    Attributes:
        type_rows: the argument types. `numba_type` reads them.
        kernels: the kernels, each after its callees. Those that start the longest chains come first.
        jobs: the kernels that Python calls in each job, such as `step vm` or `train task/two_stage`.
    """

    type_rows: Sequence[Sequence[Any]]
    kernels: Sequence[ListedKernel]
    jobs: Mapping[str, Sequence[int]]
    _types: dict[int, types.Type] = field(default_factory=dict, init=False)

    def dispatcher(self, index: int) -> Any:
        """Import a kernel, and return its dispatcher."""
        kernel = self.kernels[index]
        dispatcher = resolve_name(kernel.name)
        return dispatcher.twin if kernel.is_twin else dispatcher

    def argument_types(self, index: int) -> ArgumentTypes:
        """Return the types of a kernel's arguments."""
        return tuple(map(self.numba_type, self.kernels[index].arguments))

    def numba_type(self, index: int) -> types.Type:
        """Return the type that one of the `type_rows` describes."""
        if index not in self._types:
            self._types[index] = self._read_type(index)
        return self._types[index]

    def _read_type(self, index: int) -> types.Type:
        kind, name, *details = self.type_rows[index]
        if kind == "scalar":
            return getattr(types, name)
        if kind == "array":
            n_dimensions, layout, is_readonly = details
            return types.Array(getattr(types, name), n_dimensions, layout, is_readonly)

        fields = tuple(map(self.numba_type, details))
        if kind == "address":
            return TupleAddress(fields, resolve_name(name))
        return types.BaseTuple.from_types(fields, resolve_name(name))

    def find(self, name: str, argument_types: ArgumentTypes) -> int | None:
        """Return the index of a kernel that Python calls, or None if it is not listed with these types."""
        for index, kernel in enumerate(self.kernels):
            if kernel.name == name and not kernel.is_twin and self.argument_types(index) == argument_types:
                return index
        return None

    def with_callees(self, indices: Iterable[int]) -> set[int]:
        """Return these kernels, and all that they call directly or indirectly."""
        reached = set(indices)
        for index in range(max(reached, default=0), -1, -1):
            if index in reached:
                reached.update(self.kernels[index].callees)
        return reached

    def seconds(self, indices: Iterable[int]) -> float:
        """Return an estimate of the time that one core needs for these kernels."""
        return sum(self.kernels[index].seconds for index in indices)


@cache
def kernel_list() -> KernelList:
    """Return the list that comes with allocenv."""
    content = json.loads(KERNEL_LIST_FILE.read_bytes())
    return KernelList(content["types"], [ListedKernel(*row) for row in content["kernels"]], content["jobs"])


def listed_name(definition: Any) -> str:
    """Return the name by which the list refers to a function or a class."""
    return f"{definition.__module__}:{definition.__qualname__}"
