"""A hash of the user's code behind some classes and functions, whether it is in files, a script or a notebook."""

import dis
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import cached_property, partial
from types import CodeType, FunctionType, ModuleType
from typing import Any

import numpy as np

from allocenv.utils.code.source_files import has_source_file, is_own_module, modules_fingerprint, top_level
from allocenv.utils.hashing import checksum, fingerprint


def source_fingerprint(definition: object) -> str:
    """Return a hash that changes with the user's code behind a class, but not with allocenv or other libraries.

    An imported module counts with its whole file, and with the user's own modules that it imports. A notebook has no
    file, and most of a script has nothing to do with the class. There, the hash covers the class's bytecode, and the
    functions, classes and data that it refers to.

    It cannot see all that code reads. So it serves to refuse a resume, and never to reuse a result.

    Args:
        definition: the class, or a function. Its package counts as the user's own even if it is installed.
    """
    walk = _Walk(own_package=top_level(getattr(definition, "__module__", "")))
    description = walk.describe([definition])
    return checksum(repr(description) + modules_fingerprint(walk.modules, walk.own_packages))


class _Walk:
    """A walk through all that some objects refer to. It describes them in a way that is the same in every process.

    Attributes:
        modules: the names of the modules that it has come across.
    """

    def __init__(self, own_package: str) -> None:
        self.own_packages = [own_package]
        self.modules: set[str] = set()
        self._visited: dict[int, object] = {}  # by id; holding the objects keeps their ids from being reused

    def describe(self, value: Any) -> object:
        if value is None or isinstance(value, bool | int | float | complex | str | bytes | range | np.generic):
            return repr(value)
        if isinstance(value, np.ndarray) and not value.dtype.hasobject:
            return fingerprint(value)
        if isinstance(value, tuple):
            return [self.describe(element) for element in value]
        if isinstance(value, set | frozenset):
            return sorted(repr(self.describe(element)) for element in value)

        if isinstance(value, ModuleType):
            self.modules.add(value.__name__)
            return value.__name__
        if isinstance(value, CodeType):
            return self._describe_code(value)

        if id(value) in self._visited:
            return getattr(value, "__name__", None) if isinstance(value, type | FunctionType) else "seen"
        self._visited[id(value)] = value

        if isinstance(value, type):
            return self._describe_class(value)
        if isinstance(value, FunctionType):
            return self._describe_function(value)
        return self.describe(_parts_of(value))

    def _describe_class(self, cls: type) -> object:
        bases = [self.describe(base) for base in cls.__bases__ if is_own_module(base.__module__, self.own_packages)]
        if not self._enters(cls.__module__):
            return cls.__name__, bases

        members = tuple((name, member) for name, member in vars(cls).items() if _is_written_by_hand(cls, name, member))
        return cls.__name__, bases, self.describe(members)

    def _describe_function(self, function: FunctionType) -> object:
        if not self._enters(function.__globals__.get("__name__", "__main__")):
            return function.__name__, self.describe(getattr(function, "__wrapped__", None))

        cells = []
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # the variable has no value yet
                cells.append(cell.cell_contents)

        namespace = function.__globals__
        used_globals = [(name, namespace[name]) for name in _globals_read(function.__code__) if name in namespace]
        return self.describe((function.__code__, function.__defaults__, function.__kwdefaults__, *cells, *used_globals))

    def _describe_code(self, code: CodeType) -> object:
        """Return the instructions with their arguments, which leaves out line numbers and the docstring."""
        instructions = list(dis.get_instructions(code))
        self.modules.update(step.argval for step in instructions if step.opname == "IMPORT_NAME")
        return [(step.opname, self.describe(step.argval)) for step in instructions]

    def _enters(self, module: str) -> bool:
        """Note a module, and return whether its definitions are described by their bytecode."""
        if not is_own_module(module, self.own_packages):
            return False
        if not has_source_file(module):
            return True

        self.modules.add(module)
        return False


def _parts_of(value: Any) -> tuple[object, ...]:
    """Return what determines the behaviour of an object, as far as that is known."""
    if isinstance(value, list):
        return tuple(value)
    if isinstance(value, Mapping):
        return tuple(value.items())

    if isinstance(value, property):
        return (value.fget,)
    if isinstance(value, cached_property):
        return (value.func,)
    if isinstance(value, partial):
        return value.func, value.args, value.keywords
    if callable(value) or isinstance(value, classmethod):
        for attribute in ("py_func", "__wrapped__", "__func__"):  # numba's kernels, decorators and bound methods
            if hasattr(value, attribute):
                return (getattr(value, attribute),)

    if is_dataclass(value):
        return type(value), *(getattr(value, field.name, None) for field in fields(value))
    if callable(value):  # such as a solver
        return type(value), getattr(value, "__dict__", None)
    return (type(value),)


def _is_written_by_hand(cls: type, name: str, member: object) -> bool:
    """Return False for what Python adds to a class: its line number, or a constructor with the inherited fields."""
    if not name.startswith("__"):
        return True
    return name in ("__post_init__", "__call__") if is_dataclass(cls) else isinstance(member, FunctionType)


def _globals_read(code: CodeType) -> Iterable[str]:
    """Yield the names of the globals that a function and its nested functions read."""
    yield from (step.argval for step in dis.get_instructions(code) if step.opname in ("LOAD_GLOBAL", "LOAD_NAME"))
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _globals_read(constant)
