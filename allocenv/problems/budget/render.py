"""Text and figures that show how the budget has been spent so far."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.problems.budget.model import TOKENS, UPDATE, VALUE, State
from allocenv.problems.budget.value import MIN_GROUP

if TYPE_CHECKING:
    from matplotlib.figure import Figure

MIXED_COLOUR = "#3787c0"
WASTED_COLOUR = "#f58025"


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
    """Return a bar chart of each prompt's finished groups, sorted by its true success rate."""
    from matplotlib.figure import Figure

    order = np.argsort(state.rates[row, : state.n_prompts[row]].mean(axis=1), kind="stable")
    positions = np.arange(len(order))
    n_mixed = state.beliefs.n_mixed[row, order]
    n_wasted = state.beliefs.n_visits[row, order] - n_mixed

    figure = Figure(figsize=(8, 3.6), dpi=110, layout="constrained")
    axes = figure.subplots()
    axes.bar(positions, n_mixed, width=1.0, color=MIXED_COLOUR, label="with both outcomes")
    axes.bar(positions, n_wasted, width=1.0, bottom=n_mixed, color=WASTED_COLOUR, label="without a gradient")

    axes.set_xlabel("prompts, from never solved to always solved")
    axes.set_ylabel("groups so far")
    axes.locator_params(axis="y", integer=True)
    axes.legend(loc="upper right", fontsize=8)
    axes.set_title(_title(state, row), fontsize=10)
    return figure


def _title(state: State, row: int) -> str:
    return f"{state.update[row]} of {state.n_updates[row]} updates done; value {state.totals[row, VALUE]:.1f}"
