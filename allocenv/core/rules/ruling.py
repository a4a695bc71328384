"""The state of a problem with a user's rules, and the calls of the user's hooks.

Each row of the state has a `Ruling`, which every step replaces. So a hook is called at most once for each state, and
copies of a row share the answers. A problem has the type `Any` here, because `problem.py` imports this module.
"""

import io
import math
from collections.abc import Mapping
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from allocenv.core.rules.facts import Facts, freeze
from allocenv.core.rules.support import EpisodeData, Gains
from allocenv.core.types import Array, BoolArray, Instance, State
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint


class RuledState(NamedTuple):
    """The state of B episodes under a user's rules. The fields of the built-in state are its attributes too."""

    built_in: State  # kernels take only this
    rulings: Array  # [B]  of `Ruling` objects

    def __getattr__(self, name: str) -> Any:
        return getattr(self[0], name)


class Ruling:
    """What the user's hooks say about one state of an episode. Get it from `ruling_of`; each part is computed once."""

    def __init__(self, data: EpisodeData) -> None:
        self.data = data
        self.problem: Any = None  # until the state has been read
        self._gains: tuple[Gains | None] | None = None

    def __reduce__(self) -> tuple[type, tuple[EpisodeData]]:
        return Ruling, (self.data,)  # all else follows from the state

    def read(self, problem: Any, state: State, row: int) -> None:
        """Take the facts from a row of the built-in state."""
        record = problem.rule_support.read(problem, state, row, self.data)
        values = record._asdict() | {name: array for name, array in self.data.items() if not name.startswith("_")}
        freeze(values)

        self.values: dict[str, Any] = values
        self.shape: tuple[int, int] = problem.rule_support.shape(record)
        self.problem = problem

    @property
    def facts(self) -> Facts:
        """The argument of a hook."""
        return Facts(self.values)

    @cached_property
    def forbidden(self) -> BoolArray:
        """The forbidden pairs, [I, N]."""
        pairs = np.zeros(self.shape, np.bool_)
        if not self.problem.has_constraint:
            return pairs

        result = np.asarray(self.problem.forbidden(self.facts))
        fits = result.ndim == 2 and all(n in (1, full) for n, full in zip(result.shape, self.shape, strict=True))
        if result.dtype != np.bool_ or not fits:
            axes = ", ".join(self.problem.rule_support.axes)
            expected = f"booleans of the shape [{axes}], here {self.shape}, where either axis may have the length 1"
            raise self._error("forbidden", expected, f"{result.dtype} of the shape {result.shape}")

        pairs[:] = result
        return pairs

    @cached_property
    def cost(self) -> float:
        """The user's objective or added cost, with the sign at which lower is better."""
        cost = float(self.cost_parts(self.facts).sum())
        if not math.isfinite(cost):
            raise self._error(self._cost_hook, "finite numbers", f"a sum of {cost}")
        return cost

    def cost_parts(self, facts: Facts) -> Array:
        """Return that cost for these or for imagined facts: one number, or one for each place."""
        result = getattr(self.problem, self._cost_hook)(facts)
        parts = np.asarray(result)
        if parts.dtype.kind not in "biuf" or parts.shape not in ((), self.shape[1:]):
            expected = f"one number, or one for each of the {self.shape[1]} {self.problem.rule_support.axes[1]}"
            found = f"{parts.dtype} of the shape {parts.shape}" if parts.ndim else repr(result)
            raise self._error(self._cost_hook, expected, found)

        is_gain = self.problem.has_own_objective and self.problem.maximises
        return parts * (-1.0 if is_gain else 1.0)

    def gains(self, state: State, row: int) -> Gains | None:
        """Return what each move would gain in that cost, given the built-in state; None if that is unknown."""
        if self._gains is None:
            support = self.problem.rule_support
            self._gains = (support.gains(self.problem, state, row, self.facts, self.cost_parts, self.forbidden),)
        return self._gains[0]

    @cached_property
    def metrics(self) -> dict[str, float]:
        """The user's metrics."""
        metrics = self.problem.own_metrics(self.facts)
        if not isinstance(metrics, Mapping):
            raise self._error("own_metrics", "a dictionary with a number for each name", type(metrics).__name__)

        for name, value in metrics.items():
            if not isinstance(name, str) or np.ndim(value) or np.asarray(value).dtype.kind not in "biuf":
                found = f"an array of the shape {np.shape(value)}" if np.ndim(value) else repr(value)
                raise self._error("own_metrics", "one number for each name", f"{found} as {name!r}")
        return {name: float(value) for name, value in metrics.items()}

    def with_own_data(self, instance: Instance) -> Ruling:
        """Return the ruling of an episode's first state, with the user's data for its instance."""
        seed = int(fingerprint(self.problem.rule_support.identity(instance)), 16)
        own_data = self.problem.own_data(self.facts, np.random.default_rng(seed))
        if not isinstance(own_data, Mapping):
            raise self._error("own_data", "a dictionary with an array for each name", type(own_data).__name__)
        return Ruling({**self.data, **{name: self._as_array(name, values) for name, values in own_data.items()}})

    def _as_array(self, name: object, values: Any) -> Array:
        is_name = isinstance(name, str) and name.isidentifier() and not name.startswith("_")
        if not is_name or name in self.values or hasattr(Facts({}), str(name)):
            raise self._error("own_data", "names that can follow `s.`, and that `s` does not have yet", repr(name))

        array = np.array(values)
        if array.dtype == object:  # as pandas keeps text
            array = np.array(array.tolist())
        if array.dtype.kind not in "biufU":
            raise self._error("own_data", f"an array of numbers, booleans or strings as {name!r}", "other objects")
        return array

    @property
    def _cost_hook(self) -> str:
        return "own_objective" if self.problem.has_own_objective else "added_cost"

    def _error(self, hook: str, expected: str, found: str) -> UserError:
        return UserError(f"{type(self.problem).__name__}.{hook}: expected {expected}, got {found}.")


def ruling_of(problem: Any, state: RuledState, row: int) -> Ruling:
    """Return what the hooks say about a row's present state. It stays valid after the row has gone on."""
    ruling: Ruling = state.rulings[row]
    if ruling.problem is None:
        ruling.read(problem, state.built_in, row)
    return ruling


def export_rulings(state: RuledState) -> list[Array]:
    """Return the data of each row as an array of bytes, which a checkpoint can hold."""
    exported = []
    for ruling in state.rulings:
        file = io.BytesIO()
        np.savez_compressed(file, *ruling.data.values(), names=np.array(list(ruling.data), np.str_))
        exported.append(np.frombuffer(file.getvalue(), np.uint8).copy())
    return exported


def import_rulings(state: RuledState, exported: list[Array]) -> None:
    """Load the result of `export_rulings`."""
    for row, content in enumerate(exported):
        with np.load(io.BytesIO(np.asarray(content).tobytes()), allow_pickle=False) as arrays:
            names = arrays["names"].tolist()
            state.rulings[row] = Ruling({name: arrays[f"arr_{index}"] for index, name in enumerate(names)})
