"""Taking forbidden decisions out of a graph.

A constraint may forbid half of all pairs, and listing these as exclusions would take quadratic time in the network too.
So the picks that share a menu and their forbidden places form a *group*. A group gets a menu of its own if that is
shorter than the list of its exclusions. An *entry* is an option of a group's original menu.
"""

from dataclasses import replace

import numpy as np

from allocenv.core.graph.graph import Exclusions, Graph, Options, Picks, rows_of
from allocenv.core.types import Array, BoolArray, IntArray


def without_forbidden(graph: Graph, forbidden: BoolArray, n_variants: int) -> Graph:
    """Return the graph without the forbidden decisions, and without the picks that have no other.

    Args:
        graph: a graph with P picks.
        forbidden: the bins to which each pick may not go, [P, N].
        n_variants: the placements of each bin.
    """
    if not forbidden.any():
        return graph
    picks, options, exclusions = graph.picks, graph.options, graph.exclusions

    # The groups, and their entries
    leaders, group_of, n_members = _groups(picks.menus, forbidden)
    menus = picks.menus[leaders]
    n_entries = options.menus.searchsorted(menus, side="right") - menus
    entry_groups, entry_options = _ranges(menus, n_entries)
    is_forbidden = forbidden[leaders[entry_groups], options.placements[entry_options] // n_variants]
    n_forbidden = np.bincount(entry_groups[is_forbidden], minlength=len(menus))
    has_own_menu = n_forbidden * n_members > n_entries - n_forbidden

    # The options: those of the menus that are still shared, and copies for the groups with their own
    is_shared = np.isin(options.menus, menus[~has_own_menu])
    is_copied = has_own_menu[entry_groups] & ~is_forbidden
    sources = np.concatenate([np.flatnonzero(is_shared), entry_options[is_copied]])
    owners = np.concatenate([options.menus[is_shared], len(is_shared) + entry_groups[is_copied]])
    option_rows = rows_of(options)[sources]
    order = option_rows.argsort(kind="stable")
    positions = order.argsort()

    entry_positions = np.zeros(len(entry_groups), np.int64)
    is_on_shared_menu = ~has_own_menu[entry_groups]
    entry_positions[is_on_shared_menu] = positions[(is_shared.cumsum() - 1)[entry_options[is_on_shared_menu]]]
    entry_positions[is_copied] = positions[is_shared.sum() :]

    is_first = np.diff(owners[order], prepend=-1) != 0
    new_menus = np.flatnonzero(is_first)[is_first.cumsum() - 1]
    group_menus = np.zeros(len(menus), np.int64)
    group_menus[entry_groups[~is_forbidden]] = new_menus[entry_positions[~is_forbidden]]

    # The exclusions: the old ones that remain, and the forbidden entries of the shared menus
    old_groups = group_of[exclusions.picks]
    old_entries = (n_entries.cumsum() - n_entries - menus)[old_groups] + exclusions.options
    remains = ~is_forbidden[old_entries]
    n_new = np.where(has_own_menu, 0, n_forbidden)
    new_picks, indices = _ranges((n_new.cumsum() - n_new)[group_of], n_new[group_of])
    excluding = np.concatenate([exclusions.picks[remains], new_picks])
    excluded = np.concatenate([old_entries[remains], np.flatnonzero(is_forbidden & is_on_shared_menu)[indices]])

    # The picks that have an option left
    is_kept = np.bincount(exclusions.picks[remains], minlength=len(group_of)) < (n_entries - n_forbidden)[group_of]
    listed = np.flatnonzero(is_kept[excluding])
    listed = listed[excluding[listed].argsort(kind="stable")]
    pick_rows = rows_of(picks)

    def table(rows: Array, *columns: Array) -> list[IntArray]:
        return [column.astype(np.int32) for column in (rows.searchsorted(np.arange(graph.n_rows + 1)), *columns)]

    sources, excluding = sources[order], excluding[listed]
    return replace(
        graph,
        picks=Picks(
            *table(pick_rows[is_kept], picks.slots[is_kept], picks.nodes[is_kept], group_menus[group_of[is_kept]])
        ),
        options=Options(*table(option_rows[order], options.placements[sources], options.nodes[sources], new_menus)),
        exclusions=Exclusions(
            *table(pick_rows[excluding], (is_kept.cumsum() - 1)[excluding], entry_positions[excluded[listed]])
        ),
    )


def _groups(menus: IntArray, forbidden: BoolArray) -> tuple[Array, Array, Array]:
    """Return the first pick of each group, the group of each pick, and the number of picks in each group."""
    menu_bytes = menus.astype(">u4")[:, None].view(np.uint8)  # big-endian, so that bytes sort as the numbers do
    keys = np.hstack([menu_bytes, np.packbits(forbidden, axis=1)])
    keys = keys.view(f"V{keys.shape[1]}")[:, 0]
    _, leaders, group_of, n_members = np.unique(keys, return_index=True, return_inverse=True, return_counts=True)
    return leaders, group_of, n_members


def _ranges(firsts: Array, lengths: Array) -> tuple[Array, Array]:
    """Join ranges of integers. Return the range to which each element belongs, and the elements."""
    owners = np.arange(len(firsts)).repeat(lengths)
    return owners, np.arange(len(owners)) + (firsts - lengths.cumsum() + lengths)[owners]
