"""Checks that need no episode: the sizes, the layout of the state, and the schema of the graph."""

import itertools
from collections.abc import Iterator
from numbers import Integral

import numpy as np

from allocenv.checker.findings import defines, fault, has_default_step
from allocenv.core import Array, Problem, Sizes, State
from allocenv.core.graph.graph import GraphSchema

ROW_COUNTS = (1, 3)  # two, since a fixed axis may happen to be as long as one of them


def check_definition(problem: Problem) -> None:
    """Raise ProblemError unless episodes of the problem can be set up."""
    _check_sizes(problem)
    _check_state(problem)
    _check_graph_schema(problem)

    if has_default_step(problem):
        _check_default_step(problem)


def _check_sizes(problem: Problem) -> None:
    sizes: object = problem.sizes
    if not isinstance(sizes, Sizes):
        raise fault(problem, "sizes", f"it is a {type(sizes).__name__}", "Make it a @property that returns `Sizes`")

    for name, size in sizes._asdict().items():
        minimum = 1 if name in ("slots", "bins", "variants") else 0
        if not isinstance(size, Integral) or int(size) < minimum:
            raise fault(problem, "sizes", f"`{name}` is {size!r}", f"Make it an integer of at least {minimum}")

    max_steps: object = problem.max_steps
    if not isinstance(max_steps, Integral) or int(max_steps) < 1:
        found = "a method" if callable(max_steps) else repr(max_steps)
        raise fault(problem, "max_steps", f"it is {found}", "Make it a @property that returns a positive integer")


def _check_state(problem: Problem) -> None:
    arrays = []
    for n_rows in ROW_COUNTS:
        state = problem.allocate_state(n_rows)
        for name, array in _arrays_of(problem, state.built_in if problem.has_rule_hooks else state):
            if array.shape[:1] != (n_rows,):
                seen = f"`{name}` has the shape {array.shape} for n_rows={n_rows}"
                raise fault(problem, "allocate_state", seen, "Give every array `n_rows` as its first axis")
            if array.dtype.hasobject:
                raise fault(problem, "allocate_state", f"`{name}` holds Python objects", "Store numbers or booleans")
            arrays.append((name, array))

    for (name, array), (other_name, other_array) in itertools.combinations(arrays, 2):
        if np.shares_memory(array, other_array):
            seen = f"`{name}` and `{other_name}` share their memory"
            raise fault(problem, "allocate_state", seen, "Create a new array for each field, in every call")


def _arrays_of(problem: Problem, value: State, name: str = "") -> Iterator[tuple[str, Array]]:
    """Yield the arrays of a state with their dotted names. Raises ProblemError if it holds anything else."""
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        for field, member in zip(value._fields, value, strict=True):
            yield from _arrays_of(problem, member, f"{name}.{field}" if name else field)
    elif name and isinstance(value, np.ndarray):
        yield name, value
    else:
        subject = f"`{name}`" if name else "the state"
        seen = f"{subject} is of type {type(value).__name__}"
        raise fault(problem, "allocate_state", seen, "Return a NamedTuple of NumPy arrays, with a row for each episode")


def _check_default_step(problem: Problem) -> None:
    for method in ("act", "is_over"):
        if not defines(problem, method):
            raise fault(problem, method, "it is not defined", "Define both `act` and `is_over`, or else `step`")

    steps = getattr(problem.allocate_state(1), "steps", None)
    if not isinstance(steps, np.ndarray) or steps.ndim != 1 or steps.dtype == np.bool_:
        seen = "the state needs a field `steps` [B] for `step` to count"
        raise fault(problem, "allocate_state", seen, "Add an array of integers, which `reset_row` sets to 0")


def _check_graph_schema(problem: Problem) -> None:
    for method in ("write_graph", "item_rewards"):
        if defines(problem, method) and not defines(problem, "graph_schema"):
            raise fault(problem, method, "nothing calls it", "Define `graph_schema` too")

    schema: object = problem.graph_schema
    if schema is None:
        return
    if not isinstance(schema, GraphSchema):
        advice = "Make it a `GraphSchema`, or a @property that returns one"
        raise fault(problem, "graph_schema", f"it is a {type(schema).__name__}", advice)
    if not defines(problem, "write_graph"):
        raise fault(problem, "write_graph", "it is not defined", "Define it, or leave out `graph_schema`")

    if schema.has_item_rewards != defines(problem, "item_rewards"):
        seen = f"`has_item_rewards` is {schema.has_item_rewards}"
        raise fault(problem, "graph_schema", seen, "Set it exactly if the problem defines `item_rewards`")
    if schema.has_item_rewards and not problem.slots_persist:
        advice = "Keep each item in one slot throughout an episode, and set `slots_persist = True`"
        raise fault(problem, "item_rewards", "the slots do not persist", advice)
