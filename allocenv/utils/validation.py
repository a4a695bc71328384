"""Conversion of parsed JSON or TOML into typed objects, with errors that name the file, the field and the value."""

import re
from typing import Any

import msgspec

from allocenv.utils.errors import FieldError, InputError

_MESSAGE = re.compile(r"(?P<problem>.*?)(?: - at (?:`key` in )?`\$(?P<path>.*)`)?", re.DOTALL)
_PATH_STEP = re.compile(r"\.(?P<key>[^.\[]+)|\[(?P<index>\d+)\]|\[\.\.\.\]")
_MISSING_FIELD = re.compile(r"Object missing required field `(?P<key>.+)`")
_TYPE_NAME = re.compile(r"`([^`]+)`")
_TYPES_IN_WORDS = {
    "int": "a whole number",
    "float": "a number",
    "str": "a string",
    "bool": "true or false",
    "array": "a list",
    "object": "a table of keys and values",
}


def convert[T](
    data: Any, target: type[T], source: str, prefix: str = "", error_class: type[InputError] = InputError
) -> T:
    """Return the data as the target type, checked by msgspec. Unknown keys are left for the caller to check.

    Args:
        data: dictionaries, lists and scalars.
        target: a dataclass or any other type that msgspec supports. `Annotated[int, msgspec.Meta(ge=1)]` adds a range.
        source: the file name, for error messages.
        prefix: the location of `data` within the file, such as `train`.
        error_class: the subclass of InputError to raise.

    Raises:
        InputError: a field is missing, has the wrong type or is out of range.
    """
    try:
        return msgspec.convert(data, target)
    except msgspec.ValidationError as error:
        field, value, expected = _explain(error, data, prefix)
        raise error_class(source, field, value, expected) from None


def _explain(error: msgspec.ValidationError, data: Any, prefix: str) -> tuple[str, Any, str]:
    """Return the field, its value and what was expected, from a message such as "Expected `int` - at `$.seed`"."""
    parts = _MESSAGE.fullmatch(str(error))
    assert parts is not None  # the pattern matches any text
    path = parts["path"] or ""

    cause = error.__cause__
    if isinstance(cause, FieldError):  # msgspec's path ends at the dataclass that raised it
        value = _value_at(data, path).get(cause.field, "the default")
        return f"{prefix}{path}.{cause.field}".lstrip("."), value, cause.expected

    missing = _MISSING_FIELD.fullmatch(parts["problem"])
    if missing:
        return f"{prefix}{path}.{missing['key']}".lstrip("."), None, "a value"

    expected = parts["problem"].removeprefix("Expected ").partition(", got ")[0]
    expected = _TYPE_NAME.sub(_type_in_words, expected)
    field = f"{prefix}{path}".lstrip(".") or "content"
    return field, _value_at(data, path), expected


def _type_in_words(match: re.Match[str]) -> str:
    names = [name for name in match[1].split(" | ") if name != "null"]  # neither TOML nor an option can say null
    return " or ".join(_TYPES_IN_WORDS.get(name, name) for name in names)


def _value_at(data: Any, path: str) -> Any:
    """Return the value at a path such as `.rows[0].seed`. Stops at a mapping, because msgspec omits its keys."""
    for step in _PATH_STEP.finditer(path):
        if step["key"]:
            data = data[step["key"]]
        elif step["index"]:
            data = data[int(step["index"])]
        else:
            break
    return data
