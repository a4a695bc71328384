"""The state of a problem with a user's rules, and the calls of the user's hooks.

Each row of the state has a `Ruling`, which every step replaces. So a hook is called at most once for each state, and
copies of a row share the answers. A problem has the type `Any` here, because `problem.py` imports this module.
"""

import io
import math
import traceback
from collections.abc import Mapping
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from allocenv.core.rules.facts import MEMORY_ADVICE, Facts, freeze
from allocenv.core.rules.support import EpisodeData, Gains
from allocenv.core.types import Array, BoolArray, Instance, State
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint

BUILT_IN_OBJECTIVE = "built_in_objective"  # the metric that it becomes under another objective


class HookError(UserError):
    """A user's hook is at fault. The message begins with its name."""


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
        self._cost_for_reward: float | None = None

    def __reduce__(self) -> tuple[type, tuple[EpisodeData]]:
        return Ruling, (self.data,)  # all else follows from the state

    def read(self, problem: Any, record: Any) -> Ruling:
        """Take the facts from the result of `RuleSupport.read`, and return the ruling itself."""
        values = record._asdict() | {name: array for name, array in self.data.items() if name[0] != "_"}
        freeze(values)

        self.facts = Facts(values)  # the argument of a hook
        self.shape: tuple[int, int] = problem.rule_support.shape(record)
        self.problem = problem
        return self

    @property
    def values(self) -> dict[str, Any]:
        """The facts by name."""
        return vars(self.facts)

    @cached_property
    def forbidden(self) -> BoolArray:
        """The forbidden pairs, [I, N]."""
        pairs = np.zeros(self.shape, np.bool_)
        if not self.problem.has_constraint:
            return pairs

        result = np.asarray(self._call("forbidden", self.facts))
        fits = result.ndim == 2 and all(n in (1, full) for n, full in zip(result.shape, self.shape, strict=True))
        if result.dtype != np.bool_ or not fits:
            axes = ", ".join(self.problem.rule_support.axes)
            expected = f"booleans of the shape [{axes}], here {self.shape}, where either axis may have the length 1"
            raise self._error("forbidden", expected, f"{result.dtype} of the shape {result.shape}")

        pairs[:] = result
        if expected := self.problem.rule_support.unmet_by(pairs):
            raise self._error("forbidden", expected, "True")
        return pairs

    @cached_property
    def cost(self) -> float:
        """The user's objective or added cost, with the sign at which lower is better."""
        return self._total_cost(self.facts)

    def cost_for_reward(self, state: State, row: int) -> float:
        """Return the cost whose decrease is rewarded, given the built-in state; see `RuleSupport.foresight`."""
        if self._cost_for_reward is None:
            foresight = self.problem.rule_support.foresight(state, row, self.values)
            self._cost_for_reward = self._total_cost(Facts(self.values | foresight)) if foresight else self.cost
        return self._cost_for_reward

    def objective(self, built_in_cost: float) -> float:
        """Return the problem's whole cost."""
        if self.problem.has_own_objective:
            return self.cost
        return built_in_cost + self.cost if self.problem.changes_objective else built_in_cost

    def _total_cost(self, facts: Facts) -> float:
        cost = float(self.cost_parts(facts).sum())
        if not math.isfinite(cost):
            raise self._error(self._cost_hook, "finite numbers", f"a sum of {cost}")
        return cost

    def cost_parts(self, facts: Facts) -> Array:
        """Return that cost for these or for imagined facts: one number, or one for each place."""
        result = self._call(self._cost_hook, facts)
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

    def metrics(self, built_in_metrics: Mapping[str, float], built_in_cost: float) -> dict[str, float]:
        """Return all metrics of the problem."""
        metrics = dict(built_in_metrics)
        if self.problem.changes_objective:
            metrics.pop("gain", None)  # it would be taken for a gain in the user's objective
            metrics["objective"] = self.objective(built_in_cost)
            metrics[BUILT_IN_OBJECTIVE] = 0.0 - built_in_cost if self.problem.rule_base().maximises else built_in_cost

        if taken := sorted(self._users_metrics.keys() & metrics.keys()):
            raise HookError(f"{self._name('own_metrics')}: the problem has a metric {taken[0]!r}. Choose another name.")
        return metrics | self._users_metrics

    @cached_property
    def _users_metrics(self) -> dict[str, float]:
        metrics = self._call("own_metrics", self.facts)
        if not isinstance(metrics, Mapping):
            raise self._error("own_metrics", "a dictionary with a number for each name", type(metrics).__name__)

        for name, value in metrics.items():
            if not isinstance(name, str) or np.ndim(value) or np.asarray(value).dtype.kind not in "biuf":
                found = f"an array of the shape {np.shape(value)}" if np.ndim(value) else repr(value)
                raise self._error("own_metrics", "one number for each name", f"{found} as {name!r}")
        return {name: float(value) for name, value in metrics.items()}

    def add_own_data(self, instance: Instance) -> None:
        """Add the user's data for the instance. Call this on an episode's first ruling, before anything else."""
        seed = int(fingerprint(self.problem.rule_support.identity(instance)), 16)
        arrays = {}

        for name, values in self._call_for_data("own_data", self.facts, np.random.default_rng(seed)).items():
            is_name = isinstance(name, str) and name.isidentifier() and not name.startswith("_")
            if not is_name or name in self.values or name in self.problem.rule_support.proposal_facts:
                raise self._error("own_data", "names that can follow `s.`, and that `s` does not have yet", repr(name))
            arrays[name] = self._as_array("own_data", name, values)
        self.data, self.facts = self.data | arrays, Facts(self.values | arrays)

    def apply_next_data(self, before: Ruling) -> None:
        """Update the user's data for the step that has led here. Call this before anything else."""
        data, facts = self.data.copy(), vars(self.facts).copy()  # other rulings, or the hook, may hold the old ones

        for name, values in self._call_for_data("next_data", before.facts, self.facts).items():
            if name not in data or name not in facts:
                raise self._error("next_data", "names that `own_data` has returned", repr(name))

            array = self._as_array("next_data", name, values)
            if array.shape != data[name].shape:
                raise self._error("next_data", f"the shape {data[name].shape} as {name!r}", str(array.shape))
            data[name] = facts[name] = array
        self.data, self.facts = data, Facts(facts)

    def _call_for_data(self, hook: str, s: Facts, other: object) -> Mapping[str, Any]:
        result = self._call(hook, s, other)
        if type(result) is dict or isinstance(result, Mapping):  # the first test is much faster
            return result
        raise self._error(hook, "a dictionary with an array for each name", type(result).__name__)

    def _as_array(self, hook: str, name: str, values: Any) -> Array:
        """Return a read-only copy of an array that a hook has returned."""
        array = np.array(values)
        kind = array.dtype.kind
        has_nan = kind == "f" and array.size > 0 and math.isnan(array.item(array.argmax()))  # `argmax` finds any NaN

        if kind not in "biuf":
            array = np.array(array.tolist()) if kind == "O" else array  # pandas keeps text as objects
            if array.dtype.kind not in "biufU":
                raise self._error(hook, f"an array of numbers, booleans or strings as {name!r}", "other objects")
            entries = np.array(values, object)  # among strings, NumPy has turned NaN into one
            has_nan = bool(np.any(entries != entries))

        if has_nan:
            advice = "Look for a name that your file lacks, or for 0 / 0"
            raise self._error(hook, f"a value for each entry of {name!r}", f"NaN. {advice}")
        array.setflags(False)  # type: ignore[call-arg]  # `write`, which takes twice as long by keyword
        return array

    def _call(self, hook: str, *arguments: object) -> Any:
        """Call a hook. The mistakes that it can make with `s` are reported under its name."""
        try:
            return getattr(self.problem, hook)(*arguments)
        except UserError as error:
            prefix = f"{self._name(hook)}: "
            raise HookError(prefix + str(error).removeprefix(prefix)) from error
        except ValueError as error:
            if "read-only" not in str(error):  # NumPy has no class for this error
                raise
            raise HookError(f"{self._name(hook)}: the arrays of `s` cannot be changed. {MEMORY_ADVICE}.") from error
        except AttributeError as error:
            if error.name not in self.problem.rule_support.proposal_facts:
                raise
            reason = f"only heuristics and features can read `s.{error.name}`, since some methods get no proposals"
            raise HookError(f"{self._name(hook)}: {reason}. Compare `before` with `s` in `next_data`.") from error

    @property
    def _cost_hook(self) -> str:
        return "own_objective" if self.problem.has_own_objective else "added_cost"

    def _name(self, hook: str) -> str:
        return f"{type(self.problem).__name__}.{hook}"

    def _error(self, hook: str, expected: str, found: str) -> HookError:
        return HookError(f"{self._name(hook)}: expected {expected}, got {found}.")


def ruling_of(problem: Any, state: RuledState, row: int) -> Ruling:
    """Return what the hooks say about a row's present state. It stays valid after the row has gone on."""
    ruling: Ruling = state.rulings[row]
    if ruling.problem is None:
        ruling.read(problem, problem.rule_support.read(problem, state.built_in, row, ruling.data))
    return ruling


def comes_from_a_hook(error: Exception) -> bool:
    """Return whether a user's hook has raised the error, or has caused it by its result."""
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    return isinstance(error, HookError) or any(frame.f_code is Ruling._call.__code__ for frame in frames)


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
