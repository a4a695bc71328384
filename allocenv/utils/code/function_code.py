"""The hash of a running function's own code, for functions of a script or a notebook.

Bytecode differs between versions of Python, so the hash is taken of the syntax tree. Comments, docstrings, annotations,
spacing and line numbers do not count.
"""

import ast
import dis
import inspect
import os
import warnings
from collections.abc import Iterator
from functools import lru_cache
from types import CodeType, FunctionType
from weakref import WeakKeyDictionary

from allocenv.utils.hashing import checksum

type _Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

_IGNORED_FIELDS = ("annotation", "returns", "type_params", "type_comment", "ctx")

# The script may be edited later, and a worker has no notebook's cells. IPython's autoreload replaces a function's code.
_checksums = WeakKeyDictionary[FunctionType, tuple[CodeType, str]]()


def code_checksum(function: FunctionType) -> str:
    """Return the hash of a function's code, without its globals and its closure.

    It is that of the bytecode if there is no source, as after `exec`, or if the function's source has been edited since
    it was run.
    """
    code, code_hash = _checksums.get(function, (None, ""))
    if code is not function.__code__:
        definition = _find_definition(function)
        code_hash = checksum(ascii(_bytecode(function.__code__) if definition is None else _syntax(definition)))
        adopt_checksum(function, code_hash)
    return code_hash


def adopt_checksum(function: FunctionType, code_hash: str) -> None:
    """Give a function that has come from another process the `code_checksum` that it has there."""
    _checksums[function] = function.__code__, code_hash


def nested_code(code: CodeType) -> Iterator[CodeType]:
    """Yield the code, and that of all functions and classes within it. Their annotations are left out."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType) and constant.co_name != "__annotate__":
            yield from nested_code(constant)


def _find_definition(function: FunctionType) -> _Definition | None:
    try:
        lines, _ = inspect.findsource(function)
        tree, compiled = _parse("".join(lines))
    except OSError, SyntaxError, ValueError:
        return None

    code = function.__code__
    if os.path.isfile(code.co_filename):  # unlike a cell, it may have been saved again
        namesakes = [other for other in nested_code(compiled) if other.co_qualname == code.co_qualname]
        twins = [other for other in namesakes if _bytecode(other) == _bytecode(code)]
        if not twins:
            return None
        code = min(twins, key=lambda twin: abs(twin.co_firstlineno - function.__code__.co_firstlineno))

    # A line may have several lambdas, also within each other. The walk reaches the inner ones last.
    definitions = [node for node in ast.walk(tree) if _is_definition_of(node, code)]
    return definitions[-1] if definitions else None  # type: ignore[return-value]


@lru_cache(maxsize=64)
def _parse(source: str) -> tuple[ast.Module, CodeType]:
    with warnings.catch_warnings(action="ignore"):  # Python has shown them when it ran this code
        tree = ast.parse(source)
        return tree, compile(tree, "", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)


def _is_definition_of(node: ast.AST, code: CodeType) -> bool:
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        first_line = min(part.lineno for part in (node, *node.decorator_list))
        return node.name == code.co_name and first_line == code.co_firstlineno
    if not (isinstance(node, ast.Lambda) and code.co_name == "<lambda>" and node.lineno == code.co_firstlineno):
        return False

    start, end = (node.body.lineno, node.body.col_offset), (node.body.end_lineno, node.body.end_col_offset)
    spans = [((line, column), (last, stop)) for line, last, column, stop in code.co_positions() if stop]
    return all(start <= first and last <= end for first, last in spans)


def _syntax(node: object) -> object:
    """Describe a syntax tree. Empty fields are left out, since each version of Python may add some."""
    if isinstance(node, list):
        return [_syntax(child) for child in node if not _has_no_effect(child)]
    if isinstance(node, ast.Constant):
        return (node.value,)
    if not isinstance(node, ast.AST):
        return node
    if isinstance(node, ast.AnnAssign) and node.value is not None:
        return _syntax(ast.Assign([node.target], node.value))

    parts = {name: _syntax(value) for name, value in ast.iter_fields(node) if name not in _IGNORED_FIELDS}
    return type(node).__name__, sorted((name, part) for name, part in parts.items() if part)


def _has_no_effect(node: object) -> bool:
    return isinstance(node, ast.Pass) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant))


def _bytecode(value: object) -> object:
    """Describe a code object or one of its constants, without line numbers and the docstring."""
    if isinstance(value, frozenset):
        return sorted(map(ascii, value))
    if not isinstance(value, CodeType):
        return value

    steps = [(step.opname, _bytecode(step.argval)) for step in dis.get_instructions(value)]
    return steps, value.co_varnames, value.co_exceptiontable
