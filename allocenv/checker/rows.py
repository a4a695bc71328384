"""Calls of a problem's methods that check what each returns, and that it touches nothing but what it should.

Shapes: R rows in play, S slots, L placements, P features of a placement.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from allocenv.checker.findings import dynamics_method, fault, has_default_step, quoted
from allocenv.checker.global_rng import call_without_global_rng
from allocenv.checker.graph import check_tables
from allocenv.checker.truncation import refusing_fractions
from allocenv.core import Array, BoolArray, FloatArray, Instance, Observation, Outcome, Problem
from allocenv.core.arrays import named_arrays
from allocenv.core.graph.graph import Graph
from allocenv.core.graph.graph_writer import GraphBuilder
from allocenv.core.observation import NO_BIN, describe_non_finite
from allocenv.core.problem.graph_variants import own_schema

FINITE_ADVICE = "Look for a division by zero or a logarithm of zero, also in padding and once the episode is over"


class Rows:
    """A state whose rows `lo <= row < hi` are in play. No call may change the other rows.

    Every method raises ProblemError for a fault of the problem's method of that name. Results cover the rows in play.
    """

    def __init__(self, problem: Problem, n_rows: int = 1, lo: int = 0, hi: int = 1) -> None:
        self.problem = problem
        self.n_rows = n_rows
        self.in_play = range(lo, hi)

        state = problem.allocate_state(n_rows)
        self.state = refusing_fractions(problem, state)
        self.arrays = dict(named_arrays(state))
        self._episode_arrays = {name: array for name, array in self.arrays.items() if not _is_scratch(problem, name)}

    def copy_from(self, other: Rows) -> None:
        """Take on the state of as many rows of the same problem."""
        for name, array in self.arrays.items():
            array[...] = other.arrays[name]

    def differences(self, row: int, alone: Rows) -> list[str]:
        """Return the names of the arrays in which a row differs from a state of one row, apart from scratch space."""
        arrays = self._episode_arrays
        return [name for name, array in arrays.items() if not are_close(array[row], alone.arrays[name][0])]

    # Methods that change the state

    def reset_row(self, row: int, instance: Instance) -> None:
        """Start an episode in one row."""
        self._call("reset_row", row, instance, changes=range(row, row + 1))

        if has_default_step(self.problem) and self.arrays["steps"][row] != 0:
            seen = f"`steps` is {self.arrays['steps'][row]} at the start of an episode"
            raise fault(self.problem, "reset_row", seen, "Set `state.steps[row] = 0`")

    def act(self, row: int, slot: int, placement: int) -> None:
        """Apply a legal action in one row."""
        steps = self.arrays["steps"][row]
        self._call("act", row, slot, placement, changes=range(row, row + 1))

        if self.arrays["steps"][row] != steps:
            raise fault(self.problem, "act", "it changes `steps`", "Leave that to `Problem.step`, which counts them")

    def step(self, actions: Sequence[tuple[int, int]]) -> Outcome:
        """Apply one action in each row in play."""
        all_actions = np.zeros((self.n_rows, 2), np.int32)
        all_actions[self.in_play] = actions

        # A batch reuses its outcome, so `step` must write every entry. Flags start set in a batch and cleared alone.
        out = Outcome.zeros(self.n_rows)
        out.rewards[:] = unwritten_reward = np.finfo(np.float32).min
        out.terminated[:] = out.truncated[:] = out.illegal[:] = self.n_rows > 1

        outcome = Outcome(**self._fill("step", out._asdict(), all_actions, out, changes=self.in_play))
        if (outcome.rewards == unwritten_reward).any():
            raise fault(self.problem, "step", "it does not write `out.rewards`", "Write it in every step, even if 0")
        if not np.isfinite(outcome.rewards).all():
            method = "cost" if has_default_step(self.problem) else "step"
            reward = outcome.rewards[~np.isfinite(outcome.rewards)][0]
            raise fault(self.problem, method, f"it makes a reward {reward}", FINITE_ADVICE)
        return outcome

    # Methods that only read it

    def observe(self) -> Observation:
        """Return the observation."""
        sizes = self.problem.sizes
        out = Observation.zeros(self.n_rows, sizes)
        obs = Observation(**self._fill("observe", out._asdict(), out))
        self._check_finite("observe", {"slots": obs.slots, "bins": obs.bins, "context": obs.context})

        unknown_bins = obs.slot_bin[(obs.slot_bin < NO_BIN) | (obs.slot_bin >= sizes.bins)]
        if unknown_bins.size:
            advice = f"Write the index of a bin, below {sizes.bins}, or {NO_BIN} for an item that no bin holds"
            raise fault(self.problem, "observe", f"`slot_bin` holds {unknown_bins[0]}", advice)
        return obs

    def placement_mask(self, slots: Sequence[int]) -> BoolArray:
        """Return the legal placements of each row's slot, [R, L]."""
        out = np.zeros((self.n_rows, self.problem.sizes.placements), np.bool_)
        return self._fill("placement_mask", {"out": out}, self._for_all_rows(slots), out)["out"]

    def placement_features(self, slots: Sequence[int]) -> FloatArray:
        """Return the features of the placements of each row's slot, [R, L, P]."""
        sizes = self.problem.sizes
        out = np.zeros((self.n_rows, sizes.placements, sizes.placement_features), np.float32)
        features = self._fill("placement_features", {"out": out}, self._for_all_rows(slots), out)["out"]
        self._check_finite("placement_features", {"placements": features})
        return features

    def graph(self) -> Graph:
        """Return the graph of all rows, in play or not, without any extra features."""
        graph = self._graph_builder.build(lambda out: self._call("write_graph", out, self.n_rows), self.n_rows)
        graph = self.problem._graph_under_rules(self.state, graph)
        check_tables(self.problem, graph)
        return graph

    @cached_property
    def _graph_builder(self) -> GraphBuilder:
        return GraphBuilder(own_schema(self.problem))

    def item_rewards(self) -> FloatArray:
        """Return each slot's part of the latest reward, [R, S]."""
        out = np.zeros((self.n_rows, self.problem.sizes.slots), np.float32)
        parts = self._fill("item_rewards", {"out": out}, out)["out"]
        if not np.isfinite(parts).all():
            raise fault(self.problem, "item_rewards", f"it writes {parts[~np.isfinite(parts)][0]}", FINITE_ADVICE)
        return parts

    def decision_keys(self, actions: Sequence[tuple[int, int]]) -> Array | None:
        """Return the keys of one legal action in each row in play, [R, k], if the problem has any."""
        keys = self._call("decision_keys", np.array(self.in_play, np.int32), np.array(actions, np.int32))
        if keys is None:
            return None

        if not isinstance(keys, np.ndarray) or keys.shape[:-1] != (len(actions),) or keys.dtype.kind not in "iu":
            advice = "Return an array of integers with a row for each action, [n, k], or None"
            raise fault(self.problem, "decision_keys", f"it returns {_describe(keys)}", advice)
        return keys

    def cost(self, row: int) -> float:
        """Return a row's objective."""
        cost = self._call("cost", row)
        if not _is_scalar(cost, kinds="iuf"):
            raise fault(self.problem, "cost", f"it returns {_describe(cost)}", "Return one float, for the given row")
        if not np.isfinite(cost):
            raise fault(self.problem, "cost", f"it returns {cost}", "Return a finite number in every state")
        return float(cost)

    def is_over(self, row: int) -> bool:
        """Return whether a row's episode is over."""
        is_over = self._call("is_over", row)
        if not _is_scalar(is_over, kinds="biu"):
            seen = f"it returns {_describe(is_over)}"
            raise fault(self.problem, "is_over", seen, "Return True or False, for the given row")
        return bool(is_over)

    def metrics(self, row: int) -> Mapping[str, float]:
        """Return a row's metrics."""
        metrics = self._call("metrics", row)
        advice = "Return a dictionary with one float for each name"
        if not isinstance(metrics, Mapping):
            raise fault(self.problem, "metrics", f"it returns {_describe(metrics)}", advice)

        for name, value in metrics.items():
            if not _is_scalar(value, kinds="biuf"):
                raise fault(self.problem, "metrics", f"`{name}` is {_describe(value)}", advice)
        return metrics

    def check(self, row: int) -> None:
        """Test the problem's own invariants."""
        try:
            self.problem.check(self.state, row)
        except ValueError as error:
            seen = f"after legal actions, `check` says: {str(error).removesuffix('.')}"
            advice = "Let `placement_mask` allow only the actions that keep the state valid"
            raise fault(self.problem, dynamics_method(self.problem), seen, advice) from error

    # Guards

    def _fill(
        self, method: str, outputs: Mapping[str, Array], *arguments: Any, changes: range = range(0)
    ) -> dict[str, Array]:
        """Call a method that writes the rows in play of the `outputs`, and return these rows."""
        lo, hi = self.in_play.start, self.in_play.stop
        guarded_outputs = outputs if self.n_rows > 1 else {}
        before = _bytes_outside(guarded_outputs, self.in_play)
        result = self._call(method, *arguments, lo, hi, changes=changes)

        written = _changed(before, _bytes_outside(guarded_outputs, self.in_play))
        if written:
            seen = f"called with lo={lo} and hi={hi}, it writes other rows of {quoted(written)}"
            raise fault(self.problem, method, seen, "Write only the rows `lo <= row < hi`")

        if isinstance(result, np.ndarray) and not any(array.any() for array in outputs.values()) and result.any():
            raise fault(self.problem, method, "it returns an array, which is ignored", "Write into `out[row]` instead")
        return {name: array[lo:hi] for name, array in outputs.items()}

    def _call(self, method: str, *arguments: Any, changes: range = range(0)) -> Any:
        """Call a method that may change only the given rows of the state."""
        before = _bytes_outside(self._episode_arrays, changes)
        culprit = dynamics_method(self.problem) if method == "step" else method
        result = call_without_global_rng(self.problem, culprit, getattr(self.problem, method), self.state, *arguments)

        changed = _changed(before, _bytes_outside(self._episode_arrays, changes))
        if changed and changes:
            seen = f"it changes {quoted(changed)} in the rows of other episodes"
            raise fault(self.problem, culprit, seen, "Index every array of the state by the row")
        if changed:
            advice = "Only read the state here, and copy an array before you change it. List caches in `scratch_fields`"
            raise fault(self.problem, method, f"it changes {quoted(changed)} in the state", advice)
        return result

    def _check_finite(self, method: str, features: Mapping[str, Array]) -> None:
        description = describe_non_finite(features)
        if description:
            raise fault(self.problem, method, f"it writes {description}", FINITE_ADVICE)

    def _for_all_rows(self, slots: Sequence[int]) -> Array:
        all_slots = np.zeros(self.n_rows, np.int32)
        all_slots[self.in_play] = slots
        return all_slots


def are_close(first: Any, second: Any) -> bool:
    """Return whether two arrays are equal but for rounding, which may differ with the number of rows."""
    first = np.asarray(first)
    second = np.asarray(second)
    if first.shape != second.shape:
        return False
    if first.tobytes() == second.tobytes():
        return True
    return first.dtype.kind == "f" and np.allclose(first, second, rtol=1e-5, atol=1e-6, equal_nan=True)


def _is_scratch(problem: Problem, name: str) -> bool:
    return any(f"{name}.".startswith(f"{field}.") for field in problem.scratch_fields)


def _bytes_outside(arrays: Mapping[str, Array], rows: range) -> dict[str, bytes]:
    if not rows:
        return {name: array.tobytes() for name, array in arrays.items()}
    return {name: array[: rows.start].tobytes() + array[rows.stop :].tobytes() for name, array in arrays.items()}


def _changed(before: Mapping[str, bytes], after: Mapping[str, bytes]) -> list[str]:
    return [name for name in before if before[name] != after[name]]


def _is_scalar(value: object, kinds: str) -> bool:
    """Return whether the value is one number, whose dtype is of one of NumPy's kinds."""
    is_numeric = isinstance(value, int | float | np.generic | np.ndarray)
    return is_numeric and np.ndim(value) == 0 and np.asarray(value).dtype.kind in kinds  # type: ignore[arg-type]


def _describe(value: object) -> str:
    if isinstance(value, np.ndarray):
        return f"an array of shape {value.shape}"
    return "None" if value is None else f"a {type(value).__name__}"
