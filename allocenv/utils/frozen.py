"""Values that cannot change, and results that are therefore computed only once."""

from collections.abc import Callable
from functools import wraps
from typing import Any, NoReturn, cast

import numpy as np


class FrozenDict[KeyT, ValueT](dict[KeyT, ValueT]):
    """A dictionary that refuses changes. Unlike a `MappingProxyType`, it can be pickled and written as JSON."""

    def _refuse(self, *args: object, **kwargs: object) -> NoReturn:
        raise TypeError("These values are read-only. Make a changed copy of their owner with `dataclasses.replace`.")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (dict(self),)


def computed_once[FunctionT: Callable[..., Any]](function: FunctionT) -> FunctionT:
    """Store a function's results on its first argument, like `cached_property`, but by the further arguments.

    Everything that the function reads must be immutable. Callers share its result, so that must be immutable too; an
    array is made read-only.
    """

    @wraps(function)
    def lookup(owner: object, *args: Any, **kwargs: Any) -> Any:
        results = vars(owner).setdefault("_computed", {})
        key = (function.__qualname__, args, *kwargs.items())
        if key not in results:
            result = results[key] = function(owner, *args, **kwargs)
            if isinstance(result, np.ndarray):
                result.flags.writeable = False
        return results[key]

    return cast(FunctionT, lookup)
