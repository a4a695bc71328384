"""A hash of the user's code behind some classes and functions, whether it is in files, a script or a notebook."""

import dis
import re
import sys
from argparse import Namespace
from collections import deque
from collections.abc import Collection, Mapping
from contextlib import suppress
from copy import copy
from dataclasses import MISSING, dataclass, field, fields, is_dataclass
from datetime import date, time, timedelta
from enum import Enum
from functools import cached_property, partial, partialmethod
from numbers import Number
from operator import attrgetter, itemgetter, methodcaller
from pathlib import PurePath
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import numpy as np

from allocenv.utils.code.function_code import code_checksum, nested_code
from allocenv.utils.code.source_files import has_source_file, is_own_module, modules_fingerprint, top_level
from allocenv.utils.hashing import checksum, fingerprint

_SCALARS = (type(None), bool, int, float, complex, str, bytes, range, np.generic)
_TOLD_BY_TEXT = (slice, Number, bytearray, date, time, timedelta, np.dtype, attrgetter, itemgetter, methodcaller)
_MADE_BY_PYTHON = re.compile(r"_\w*_|_abc_impl|_is_protocol|_is_runtime_protocol|_asdict|_make|_replace")


def source_fingerprint(definition: object, *, by_file: bool = True, ignored_members: Collection[str] = ()) -> str:
    """Return a hash that changes with the user's code behind a class, but not with allocenv, other libraries or Python.

    An imported module counts with its whole file, and with the user's own modules that it imports. A notebook has no
    file, and most of a script has nothing to do with the class. There, the hash covers the class's methods, and the
    functions, classes and data that they refer to. A worker gets the same hash as the process that has sent it these.

    It cannot see all that code reads. So it serves to refuse a resume, and never to reuse a result.

    Args:
        definition: the class, or a function. Its package counts as the user's own even if it is installed.
        by_file: if False, an imported module counts as a notebook does, so its other definitions do not.
        ignored_members: the methods that do not count in that case.
    """
    new_walk = partial(_Walk, top_level(getattr(definition, "__module__", "")), by_file, ignored_members)
    survey = new_walk(_Names())
    survey.describe(definition)

    walk = new_walk(survey.names)
    description = walk.describe([definition])
    return checksum(repr(description) + modules_fingerprint(walk.modules, walk.own_packages))


@dataclass
class _Names:
    """The names that a script's code uses. What it writes to as it runs, such as a cache or a counter, is no code."""

    read: set[str] = field(default_factory=set)
    written_globals: set[str] = field(default_factory=set)
    written_attributes: set[str] = field(default_factory=set)  # outside constructors

    def add(self, code: CodeType) -> None:
        steps = list(dis.get_instructions(code))
        self.read.update(step.argval for step in steps if isinstance(step.argval, str))
        self.written_globals.update(step.argval for step in steps if step.opname == "STORE_GLOBAL")

        # In `cache[key] = value` and `log.append(value)`, the write begins where the name does.
        writes = {_start_of(step) for step in steps if step.opname == "STORE_SUBSCR" or _is_mutator(step)}
        targets = [step for step in steps if _start_of(step) in writes]
        self.written_globals.update(step.argval for step in targets if step.opname == "LOAD_GLOBAL")
        if code.co_name not in ("__init__", "__post_init__"):
            self.written_attributes.update(step.argval for step in targets if step.opname == "LOAD_ATTR")
            self.written_attributes.update(step.argval for step in steps if step.opname == "STORE_ATTR")


def _is_mutator(step: dis.Instruction) -> bool:
    return step.opname == "LOAD_ATTR" and step.argval in ("append", "extend", "setdefault")


def _start_of(step: dis.Instruction) -> object:
    return step.positions and (step.positions.lineno, step.positions.col_offset)


class _Walk:
    """A walk through all that some objects refer to. It describes them in a way that is the same in every process.

    Stored runs hold these hashes. What is described outside a script must therefore never change.

    Attributes:
        modules: the names of the modules that it has come across.
        names: the names in the code that it has come across. A second walk is given them from the start.
    """

    def __init__(self, own_package: str, by_file: bool, ignored_members: Collection[str], known_names: _Names) -> None:
        self.own_packages = [own_package]
        self.by_file = by_file
        self.ignored_members = ignored_members
        self.modules: set[str] = set()
        self.names = _Names()
        self._known = known_names
        self._is_in_script = False  # whether it has come across code without a file
        self._visited: dict[int, object] = {}  # by id; holding the objects keeps their ids from being reused

    def describe(self, value: Any) -> object:
        if self._is_in_script and isinstance(value, Enum):  # it may also be a number or a text
            return self.describe((type(value), value.name, value.value))
        if isinstance(value, _SCALARS):
            return repr(value)
        if isinstance(value, np.ndarray) and not value.dtype.hasobject:
            return fingerprint(value)
        if isinstance(value, tuple):
            record_class = [type(value)] if self._is_in_script and type(value) is not tuple else []
            return [self.describe(element) for element in (*value, *record_class)]
        if isinstance(value, set | frozenset):
            return sorted(repr(self._branch().describe(element)) for element in value)

        if isinstance(value, ModuleType):
            self.modules.add(value.__name__)
            return value.__name__
        if self._is_in_script and (text := _text_of(value)):
            return text

        if id(value) in self._visited:
            return getattr(value, "__name__", None) if isinstance(value, type | FunctionType) else "seen"
        self._visited[id(value)] = value

        if isinstance(value, type):
            return self._describe_class(value)
        if isinstance(value, FunctionType):
            return self._describe_function(value)
        return self.describe((*_parts_of(value), *(self._further_parts_of(value) if self._is_in_script else ())))

    def _branch(self) -> _Walk:
        """Return the walk for one element of a set, whose order differs from process to process."""
        if not self._is_in_script:
            return self

        branch = copy(self)
        branch._visited = dict(self._visited)
        return branch

    def _describe_class(self, cls: type) -> object:
        bases = [self.describe(base) for base in cls.__bases__ if self._is_own(base.__module__)]
        if not self._enters(cls.__module__):
            return cls.__name__, bases

        members = {name: member for name, member in vars(cls).items() if self._is_written_by_hand(cls, name, member)}
        base_names = [base.__name__ for base in cls.__bases__]
        return cls.__name__, bases, base_names, self.describe((*sorted(members.items()), *self._own_fields(cls)))

    def _is_written_by_hand(self, cls: type, name: str, member: Any) -> bool:
        """Return False for what Python adds to a class: its line number, or a constructor with the inherited fields."""
        if name in self.ignored_members:
            return False
        if any(vars(base).get(name, self) is member for base in cls.__bases__):  # a worker's copy lacks it
            return False
        if not _MADE_BY_PYTHON.fullmatch(name):
            return True

        function = getattr(member, "__wrapped__", member)
        if not isinstance(function, FunctionType) or function.__code__.co_name == "__annotate__":
            return False
        module = _module_of(function)
        is_generated = function.__code__.co_qualname.startswith("__create_fn__") or module.startswith("namedtuple_")
        return self._is_own(module) and not is_generated

    def _own_fields(self, cls: type) -> list[object]:
        """Return the fields that the user has declared in a dataclass, in their order and with their defaults."""
        if not is_dataclass(cls):
            return list(getattr(cls, "__match_args__", ()))

        library_bases = [base for base in cls.__mro__ if is_dataclass(base) and not self._is_own(base.__module__)]
        inherited = {(field.name, field.default_factory) for base in library_bases for field in fields(base)}
        entries = [(field.name, field.default_factory, field.default) for field in fields(cls)]
        return [tuple(part for part in parts if part is not MISSING) for parts in entries if parts[:2] not in inherited]

    def _describe_function(self, function: FunctionType) -> object:
        module = _module_of(function)
        if not self._enters(module):
            wrapped = getattr(function, "__wrapped__", None)
            if self._is_in_script and self._is_own(module):  # a script may have made it, from its own arguments
                wrapped = wrapped, _closure_of(function)
            elif self._is_in_script and hasattr(function, "dispatch"):  # from `functools.singledispatch`
                wrapped = getattr(function, "registry", wrapped)
            return function.__name__, self.describe(wrapped)

        steps = [step for code in nested_code(function.__code__) for step in dis.get_instructions(code)]
        self.modules.update(step.argval for step in steps if step.opname == "IMPORT_NAME")
        for code in nested_code(function.__code__):
            self.names.add(code)

        names = {step.argval for step in steps if step.opname in ("LOAD_GLOBAL", "LOAD_NAME")}
        names -= {"__file__", *self._known.written_globals}
        used_globals = [(name, function.__globals__[name]) for name in sorted(names & function.__globals__.keys())]
        attributes = [entry for entry in vars(function).items() if not entry[0].startswith("__")]
        parts = (function.__defaults__, function.__kwdefaults__, *_closure_of(function), *used_globals, *attributes)
        return code_checksum(function), self.describe(parts)

    def _further_parts_of(self, value: Any) -> tuple[object, ...]:
        """Return the data in an object that a script refers to. In an imported module, the file stands for it."""
        if isinstance(value, MethodType | BuiltinFunctionType):
            return value.__name__, (None if isinstance(value.__self__, ModuleType) else value.__self__)
        if isinstance(value, property):
            return (value.fset,)
        if isinstance(value, partialmethod):
            return value.func, value.args, value.keywords
        if isinstance(value, deque):
            return tuple(value)
        if isinstance(value, np.ndarray) or _is_instance(value, "torch", "Tensor"):
            return (value.tolist(),)
        if _is_instance(value, "pandas", "DataFrame") or _is_instance(value, "pandas", "Series"):
            return (value.to_csv(lineterminator="\n"),)

        if isinstance(value, Namespace | SimpleNamespace):  # a script's other options are no edit
            names = vars(value).keys() & self._known.read
        elif self._is_own(type(value).__module__) and not is_dataclass(value):
            names = {*getattr(value, "__dict__", ()), *getattr(value, "__slots__", ())}
            names -= {name for name in names if isinstance(getattr(type(value), name, None), cached_property)}
        else:
            return ()
        return tuple((name, getattr(value, name, None)) for name in sorted(names - self._known.written_attributes))

    def _is_own(self, module: str) -> bool:
        return is_own_module(module, self.own_packages)

    def _enters(self, module: str) -> bool:
        """Note a module, and return whether its definitions are described one by one, since it has no file."""
        if not self._is_own(module):
            return False
        if not (self.by_file and has_source_file(module)):
            self._is_in_script = True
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


def _text_of(value: object) -> str:
    """Return a text that tells all about a small value of Python's or NumPy's; empty for any other."""
    if isinstance(value, PurePath):
        return value.name if value.is_absolute() else value.as_posix()  # a project may move
    if isinstance(value, re.Pattern):
        return repr((value.pattern, value.flags))
    if isinstance(value, np.ufunc):
        return value.__name__
    return repr(value) if isinstance(value, _TOLD_BY_TEXT) else ""


def _is_instance(value: object, library: str, class_name: str) -> bool:
    """Return whether a value is of a library's class, without importing that library."""
    return isinstance(value, getattr(sys.modules.get(library), class_name, ()))


def _module_of(function: FunctionType) -> str:
    """Return where a function is written. A decorator gives its wrapper the `__module__` of the wrapped one."""
    name: str = function.__globals__.get("__name__", "__main__")
    return name


def _closure_of(function: FunctionType) -> tuple[object, ...]:
    contents = []
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the variable has no value yet
            contents.append(cell.cell_contents)
    return tuple(contents)
