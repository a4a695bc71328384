"""Reading type hints while the program runs."""

from typing import Any, TypeAliasType, Union, get_args, get_origin


def alternatives(hint: Any) -> tuple[Any, ...]:
    """Return the members of a union, or else the one type. An alias from a `type` statement counts as its value."""
    if isinstance(hint, TypeAliasType):
        return alternatives(hint.__value__)
    if get_origin(hint) is Union:
        return tuple(each for member in get_args(hint) for each in alternatives(member))
    return (hint,)
