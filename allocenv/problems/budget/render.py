"""Text and figures that show how the budget has been spent so far."""

from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.charts import (
    GAINED,
    WASTED,
    add_key,
    add_panel,
    draw_boxes,
    episode_figure,
    label_by_rate,
    outline_decision,
)
from allocenv.core.resource_state import NO_ITEM
from allocenv.problems.budget.model import GROUPS, MIXED_GROUPS, TOKENS, UPDATE, VALUE, State
from allocenv.problems.budget.reward import MIN_GROUP

if TYPE_CHECKING:
    from matplotlib.artist import Artist
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

MAX_BARS = 256
MIN_ROLLOUTS_SHOWN = 5


def render_text(state: State, row: int) -> str:
    """Return the progress of the episode, and a line for each group of the current update."""
    alloc = state.alloc
    lines = [
        _title(state, row),
        f"{alloc.used[row, TOKENS, UPDATE]:,} of this update's {alloc.capacity[row, TOKENS, UPDATE]:,} tokens reserved",
    ]
    for slot in np.flatnonzero(alloc.bin_of[row] == UPDATE):
        prompt = state.offered[row, slot]
        n_rollouts = MIN_GROUP + alloc.variant_of[row, slot]
        earlier_groups = f"{state.beliefs.n_visits[row, prompt]} earlier groups"
        lines.append(f"prompt {prompt:5}: {n_rollouts} rollouts; {earlier_groups}")
    return "\n".join(lines)


def render_figure(state: State, row: int) -> "Figure":
    """Draw the rollouts of the current update, and below them the groups that each prompt has had in earlier ones."""
    n_groups, n_mixed = state.totals[row, [GROUPS, MIXED_GROUPS]]
    result = f"{n_mixed:,.0f} of {n_groups:,.0f} groups teach the model: they have right and wrong rollouts"
    figure = episode_figure(result, _decision(state, row))
    xlabel = "prompts, sorted by how often the model solves them (hidden from the agent)"

    has_ended = state.update[row] >= state.n_updates[row]
    earlier_axes = add_panel(figure, (0.075, 0.21, 0.895, 0.59 if has_ended else 0.2), xlabel, "groups")
    _draw_earlier_updates(earlier_axes, state, row)

    marks = (
        [] if has_ended else _draw_update(add_panel(figure, (0.075, 0.55, 0.895, 0.25), ylabel="rollouts"), state, row)
    )
    add_key(figure, {"group that teaches": GAINED, "wasted group": WASTED}, marks)
    return figure


def draw_groups(axes: "Axes", sizes: Array, n_correct: Array) -> "list[Artist]":
    """Draw each group as a column of width 1, with a mark for each rollout. Return the marks, for the legend."""
    colours = np.where((n_correct > 0) & (n_correct < sizes), GAINED, WASTED)
    draw_boxes(axes, np.arange(len(sizes)), 0, 1, sizes, facecolor=colours, linewidth=min(0.6, 40 / len(sizes)))

    marks: list[Artist] = []
    column, height = np.nonzero(np.arange(sizes.max()) < sizes[:, None])
    is_correct = height < n_correct[column]
    for selected, colour, label in ((is_correct, "white", "right rollout"), (~is_correct, "black", "wrong rollout")):
        style: dict[str, Any] = {
            "markerfacecolor": colour,
            "markeredgecolor": "black",
            "markeredgewidth": 0.5,
            "label": label,
        }
        marks += axes.plot(
            column[selected] + 0.5, height[selected] + 0.5, "o", markersize=min(5, 320 / len(sizes)), **style
        )
    return marks


def _decision(state: State, row: int) -> str:
    slot = state.alloc.first_held[row, UPDATE]
    if state.update[row] >= state.n_updates[row]:
        return "The last update has ended."
    if slot == NO_ITEM:
        return "A new update begins: no prompt has rollouts yet."

    n_rollouts = MIN_GROUP + state.alloc.variant_of[row, slot]
    outcome = f"{state.group_correct[row, slot]} will be right"
    group = f"a group of {n_rollouts} rollouts (attempts) for prompt {state.offered[row, slot]}"
    return f"Latest decision: {group}; {outcome}."


def _draw_update(axes: "Axes", state: State, row: int) -> "list[Artist]":
    """Draw each offered prompt's group, and return the marks for the legend."""
    alloc = state.alloc
    rates = state.rates[row, state.offered[row, : alloc.n_items[row]]].mean(axis=1)
    slots = np.argsort(rates, kind="stable")
    sizes = np.where(alloc.bin_of[row, slots] == UPDATE, MIN_GROUP + alloc.variant_of[row, slots], 0)
    n_correct = np.minimum(state.group_correct[row, slots], sizes)
    marks = draw_groups(axes, sizes, n_correct)

    title = f"Update {state.update[row] + 1} of {state.n_updates[row]}: the {len(slots)} prompts on offer"
    axes.set_title(title, loc="left", fontsize=10, y=1.0)
    axes.set_ylim(0, max(sizes.max(), MIN_ROLLOUTS_SHOWN))
    label_by_rate(axes, rates[slots])
    return [*marks, outline_decision(axes, slots == alloc.first_held[row, UPDATE], sizes)]


def _draw_earlier_updates(axes: "Axes", state: State, row: int) -> None:
    """Draw the finished groups of each prompt."""
    rates = state.rates[row, : state.n_prompts[row]].mean(axis=1)
    prompts = np.argsort(rates, kind="stable")
    n_groups = state.beliefs.n_visits[row, prompts]

    # Neighbours in a large pool share a bar, which shows their mean.
    edges = np.linspace(0, len(prompts), min(len(prompts), MAX_BARS) + 1).astype(int)
    for counts, colour in ((n_groups, WASTED), (state.beliefs.n_mixed[row, prompts], GAINED)):
        axes.stairs(np.add.reduceat(counts, edges[:-1]) / np.diff(edges), edges, fill=True, color=colour)

    axes.set_title(f"Finished updates: all {len(prompts):,} prompts", loc="left", fontsize=10, y=1.0)
    axes.set_ylim(0, axes.get_ylim()[1] if n_groups.any() else 1)
    label_by_rate(axes, rates[prompts])


def _title(state: State, row: int) -> str:
    return f"{state.update[row]} of {state.n_updates[row]} updates done; value {state.totals[row, VALUE]:.1f}"
