"""The key of a compiled kernel: a digest of everything that determines its machine code.

Numba's own cache recompiles a kernel when its file changes, but not when a helper, a constant or the field order of a
NamedTuple changes in another file: it then runs the old machine code. Our key covers the bytecode of the kernel and of
every kernel or helper that it calls, the constants that they read and the layout of its arguments. So an edit
recompiles only what depends on it, an entry is never outdated, and checkouts share their entries.
"""

import dis
import sys
from collections.abc import Iterator, Sequence
from enum import Enum
from functools import cache
from hashlib import blake2b
from pathlib import Path
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import cast

import numba
import numpy as np
from numba import types
from numba.core import config
from numba.core.codegen import Codegen
from numba.core.dispatcher import Dispatcher
from numba.core.typing.templates import builtin_registry

from allocenv.jit.tuples import TupleAddress
from allocenv.utils.hashing import checksum

DIGEST_BYTES = 16

#: A kernel, or a plain function that numba compiles into one, as it does after `register_jitable`.
type _Callee = Dispatcher | FunctionType

# The versions of these packages are part of the key, so their functions need only a name.
_VERSIONED_PACKAGES = {"numba", "numpy", *sys.stdlib_module_names}

# These files decide how kernels are compiled and stored.
_COMPILER_MODULES = ("dispatcher", "tuples", "cache", "cache_key")
_COMPILER_SOURCES = [Path(__file__).with_name(f"{name}.py") for name in _COMPILER_MODULES]
_VERSIONS = [checksum(path) for path in _COMPILER_SOURCES], numba.__version__, np.__version__, sys.version_info[:2]


def entry_key(kernel_digest: bytes, argument_types: Sequence[types.Type], codegen: Codegen) -> str:
    """Return the key of a kernel, given by its `source_digest`, compiled for these argument types on this processor."""
    settings = config.OPT, bool(config.BOUNDSCHECK), config.DEBUGINFO_DEFAULT
    layouts = [_describe_type(argument_type) for argument_type in argument_types]

    digest = blake2b(kernel_digest, digest_size=DIGEST_BYTES)
    digest.update(repr((_VERSIONS, settings, codegen.magic_tuple(), layouts)).encode())
    return digest.hexdigest()


def source_digest(dispatcher: Dispatcher) -> bytes:
    """Return a digest of a kernel and of everything that it calls or reads."""
    descriptions = []
    callees: list[_Callee] = [dispatcher]
    for callee in callees:  # `_describe_value` appends those that this one calls
        function = cast(FunctionType, getattr(callee, "py_func", callee))
        values = [_describe_value(value, callees) for value in (*_values_read(function), *_overloads_of(callee))]
        options = sorted(getattr(callee, "targetoptions", {}).items()), getattr(callee, "is_separate", False)
        descriptions.append((_qualified_name(function), options, _describe_code(function.__code__), values))
    return blake2b(repr(descriptions).encode(), digest_size=DIGEST_BYTES).digest()


def _overloads_of(callee: _Callee) -> list[object]:
    """Return the functions that `numba.extending.overload` has registered for this one, each with its options."""
    templates = [
        template
        for function, function_type in builtin_registry.globals
        if function is callee
        for template in getattr(function_type, "templates", ())
    ]
    return [(getattr(each, "_overload_func", None), repr(getattr(each, "_jit_options", None))) for each in templates]


def _values_read(function: FunctionType) -> list[object]:
    """Return the defaults, closure cells, globals and attributes of modules that a function reads."""
    names = list(_names_in(function.__code__))
    values: list[object] = [function.__defaults__]
    values += [cell.cell_contents for cell in function.__closure__ or ()]
    values += [function.__globals__[name] for name in names if name in function.__globals__]

    searched: set[ModuleType] = {np}  # its version is part of the key
    for value in values:  # grows, so that `package.module.CONSTANT` is reached
        if isinstance(value, ModuleType) and value not in searched:
            searched.add(value)
            values += [getattr(value, name) for name in names if hasattr(value, name)]
    return values


def _names_in(code: CodeType) -> Iterator[str]:
    """Yield the names of the globals and attributes that a function and its nested functions use."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)


@cache
def _describe_code(code: CodeType) -> str:
    """Return a function's instructions, without line numbers, file name and docstring.

    A constant is given by its value, because from Python 3.14 on a docstring shifts the indices of all others.
    """
    constants = [_describe_code(value) if isinstance(value, CodeType) else repr(value) for value in code.co_consts]
    instructions = [
        (instruction.opcode, constants[instruction.arg or 0] if instruction.opcode in dis.hasconst else instruction.arg)
        for instruction in dis.get_instructions(code)
    ]
    return repr((instructions, code.co_names, code.co_varnames))


def _describe_value(value: object, callees: list[_Callee]) -> object:
    """Return the value in a form that is equal exactly if the machine code is. Append a new callee to `callees`."""
    if isinstance(value, Dispatcher) or (
        isinstance(value, FunctionType) and _package(value) not in _VERSIONED_PACKAGES
    ):
        if value not in callees:
            callees.append(value)
        return "kernel", callees.index(value)  # not its name, which the kernels of one factory share
    if _package(type(value)) == "numba" and hasattr(value, "__wrapped__"):  # from `vectorize`, `intrinsic` or the like
        signatures = getattr(value, "types", None) if getattr(value, "_frozen", False) else None  # those it was given
        return type(value).__name__, signatures, _describe_value(value.__wrapped__, callees)
    if isinstance(value, np.ndarray):
        return value.dtype.str, value.shape, value.tobytes()
    if isinstance(value, tuple | list):
        elements = [_describe_value(element, callees) for element in value]
        return type(value).__name__, getattr(value, "_fields", ()), elements

    if isinstance(value, type) and issubclass(value, Enum):
        return _qualified_name(value), repr(value.__members__)
    if isinstance(value, type):
        return _qualified_name(value), getattr(value, "_fields", ())
    if isinstance(value, FunctionType | BuiltinFunctionType | np.ufunc | ModuleType):
        return value.__name__

    if value is None or isinstance(value, bool | int | float | complex | str | bytes | np.generic | Enum | types.Type):
        return type(value).__name__, repr(value)
    return _qualified_name(type(value))


def _describe_type(numba_type: types.Type) -> object:
    """Return an argument's type with the names and order of its fields, which numba turns into positions."""
    if not isinstance(numba_type, types.BaseTuple):
        return str(numba_type)

    elements = [_describe_type(element) for element in numba_type]
    if isinstance(numba_type, types.BaseNamedTuple):
        is_address = isinstance(numba_type, TupleAddress)  # a kernel that builds the same tuple passes it by value
        return _qualified_name(numba_type.instance_class), is_address, numba_type.fields, elements
    return elements


def _package(definition: type | FunctionType) -> str:
    return str(definition.__module__).partition(".")[0]


def _qualified_name(definition: type | FunctionType) -> str:
    return f"{definition.__module__}.{definition.__qualname__}"
