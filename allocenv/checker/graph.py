"""Checks of a problem's optional graph: that its tables are sound, and that its decisions are those of the masks."""

from collections.abc import Iterator

import numpy as np

from allocenv.checker.findings import fault
from allocenv.core import Array, BoolArray, IntArray, Problem
from allocenv.core.graph.graph import NO_NODE, NO_SLOT, Graph, Table, rows_of
from allocenv.core.observation import NO_BIN

METHOD = "write_graph"


def check_tables(problem: Problem, graph: Graph) -> None:
    """Raise ProblemError unless every index of the graph is in range, and refers to its own episode."""
    _check_ranges(problem, graph)
    _check_rows(problem, graph)
    _check_menus(problem, graph)

    for name, relation in graph.schema.relations.items():
        if relation.pooling == "max" and (graph.edges[name].weights != 1).any():
            seen = f"an edge of `{name}` has a weight, which pooling by `max` ignores"
            raise fault(problem, METHOD, seen, "Make it a feature of a node, or pool by `sum`")

    if not all(np.isfinite(nodes.stakes).all() for nodes in graph.nodes.values()):
        raise fault(problem, METHOD, "a node's stake is not finite", "Give a reward as the stake, or 0")
    if np.isnan(graph.return_bounds).any():
        raise fault(problem, METHOD, "`return_bounds` holds NaN", "Leave it infinite where no bound is known")


def check_decisions(problem: Problem, graph: Graph, slot: int, is_allowed: BoolArray, when: str) -> None:
    """Raise ProblemError unless a graph of one row has each of a slot's allowed placements, [L], exactly once."""
    _, options = graph.pairs(graph.picks.slots == slot)
    counts = np.bincount(graph.options.placements[options], minlength=len(is_allowed))
    if (counts == is_allowed).all():
        return

    placement = int((counts != is_allowed).argmax())
    decision = f"the decision {(slot, placement)} {when}"
    if not is_allowed[placement]:
        seen = f"it adds {decision}, which an agent may not take"
    elif counts[placement] == 0:
        seen = f"it lacks {decision}, which the masks allow"
    else:
        seen = f"it repeats {decision}"

    advice = "Add each decision that both `slot_mask` and `placement_mask` allow, exactly once"
    if problem.has_stop_slot:
        advice += ". For the slot that stops, add only `noop_action`"
    raise fault(problem, METHOD, seen, advice)


def slots_with_decisions(graph: Graph, n_slots: int) -> BoolArray:
    """Return the slots that have a decision in a graph of one row, [S], without listing the decisions."""
    n_options = np.bincount(graph.options.menus)[graph.picks.menus]
    n_excluded = np.bincount(graph.exclusions.picks, minlength=len(n_options))
    return np.isin(np.arange(n_slots), graph.picks.slots[n_options > n_excluded])


def graph_arrays(graph: Graph) -> dict[str, Array]:
    """Return all arrays of a graph by name."""
    arrays = {"context": graph.context, "return_bounds": graph.return_bounds}
    for name, table in _tables(graph):
        arrays |= {f"{name}.{column}": array for column, array in table._asdict().items()}
    return arrays


def _tables(graph: Graph) -> Iterator[tuple[str, Table]]:
    yield from graph.nodes.items()
    yield from graph.edges.items()
    yield from (("picks", graph.picks), ("options", graph.options), ("exclusions", graph.exclusions))


def _check_ranges(problem: Problem, graph: Graph) -> None:
    def check(subject: str, indices: IntArray, lowest: int, end: int) -> None:
        outside = indices[(indices < lowest) | (indices >= end)]
        if outside.size:
            raise fault(problem, METHOD, f"{subject} {outside[0]}", f"Give an index from {lowest} to {end - 1}")

    sizes = problem.sizes
    check("a decision has the slot", graph.picks.slots, 0, sizes.slots)
    check("a decision has the placement", graph.options.placements, 0, sizes.placements)
    for name, nodes in graph.nodes.items():
        check(f"a node of `{name}` has the slot", nodes.slots, NO_SLOT, sizes.slots)
        check(f"a node of `{name}` has the bin", nodes.bins, NO_BIN, sizes.bins)


def _check_rows(problem: Problem, graph: Graph) -> None:
    if any((np.diff(table.starts) < 0).any() for _, table in _tables(graph)):
        raise fault(problem, METHOD, "it finishes the rows out of order", "Describe row 0 first, then row 1, and so on")

    def check(subject: str, table: Table, indices: IntArray, target: Table, is_optional: bool = False) -> None:
        rows = rows_of(table)
        is_own = (target.starts[rows] <= indices) & (indices < target.starts[rows + 1])
        if not (is_own | (is_optional & (indices == NO_NODE))).all():
            advice = "Use the indices that `add_node` and `add_menu` return, since they count on through all rows"
            raise fault(problem, METHOD, f"{subject} of another row", advice)

    for name, relation in graph.schema.relations.items():
        edges = graph.edges[name]
        check(f"an edge of `{name}` has a receiver", edges, edges.receivers, graph.nodes[relation.receiver])
        check(f"an edge of `{name}` has a sender", edges, edges.senders, graph.nodes[relation.sender])

    check("a decision has a node", graph.options, graph.options.nodes, graph.choices)
    check("an option has a menu", graph.options, graph.options.menus, graph.options)
    check("a pick has a node", graph.picks, graph.picks.nodes, graph.choices, is_optional=True)
    check("a pick has a menu", graph.picks, graph.picks.menus, graph.options)
    check("an exclusion has a pick", graph.exclusions, graph.exclusions.picks, graph.picks)
    check("an exclusion has an option", graph.exclusions, graph.exclusions.options, graph.options)


def _check_menus(problem: Problem, graph: Graph) -> None:
    menus = graph.options.menus
    first_options = np.flatnonzero(np.diff(menus, prepend=-1))
    if (menus[first_options] != first_options).any() or (menus[graph.picks.menus] != graph.picks.menus).any():
        advice = "Add a menu's options one after another, and use the index that `add_menu` returns"
        raise fault(problem, METHOD, "a menu is not named by its first option", advice)

    _, picks, options = graph.exclusions
    advice = "Exclude the option `menu + i` for the menu's placement number i, at most once for each pick"
    if (menus[options] != graph.picks.menus[picks]).any():
        raise fault(problem, METHOD, "a pick excludes an option that is not in its menu", advice)
    if len(np.unique(picks.astype(np.int64) * len(menus) + options)) < len(picks):
        raise fault(problem, METHOD, "a pick excludes an option twice", advice)
