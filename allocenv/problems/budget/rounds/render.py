"""A picture of the last update's groups, and of what the model has learned so far."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.core.reporting.charts import (
    GAINED,
    LIGHT_BLUE,
    NEUTRAL,
    WASTED,
    add_key,
    add_panel,
    draw_boxes,
    episode_figure,
)
from allocenv.problems.budget.render import draw_groups
from allocenv.problems.budget.rounds.model import Params, State

if TYPE_CHECKING:
    from matplotlib.artist import Artist
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

MIN_ROLLOUTS_SHOWN = 10


def render_figure(params: Params, state: State, row: int) -> "Figure":
    """Draw the groups of the last finished update, and below them the held-out accuracy on each source."""
    result = f"The model answers {state.accuracy[row]:.1f}% of the held-out questions correctly"
    figure = episode_figure(result, _describe_update(params, state, row))

    marks = _draw_update(add_panel(figure, (0.075, 0.5, 0.895, 0.3), ylabel="rollouts"), state, row)
    _draw_sources(add_panel(figure, (0.075, 0.19, 0.895, 0.17), ylabel="%"), state, row)

    areas = {"group that teaches": GAINED, "group that does not": WASTED}
    add_key(figure, areas | {"before training": NEUTRAL, "learned": LIGHT_BLUE}, marks)
    return figure


def _describe_update(params: Params, state: State, row: int) -> str:
    sizes = state.last_sizes[row]
    if not sizes.any():
        return "Training begins: no update is finished yet."

    n_mixed = np.count_nonzero((state.last_correct[row] > 0) & (state.last_correct[row] < sizes))
    groups = f"{n_mixed} of {np.count_nonzero(sizes)} prompts got both right and wrong rollouts (attempts)"
    return f"Update {state.update[row]} of {params.n_updates}: {groups}."


def _draw_update(axes: "Axes", state: State, row: int) -> "list[Artist]":
    """Draw the groups of the last finished update, and return the marks for the legend."""
    sizes = state.last_sizes[row]
    n_correct = state.last_correct[row]
    order = np.lexsort((n_correct, -sizes))[: max(np.count_nonzero(sizes), 1)]
    marks = draw_groups(axes, sizes[order], n_correct[order])

    axes.set_title("Each prompt's group after both rounds, largest first", loc="left", fontsize=10, y=1.0)
    axes.set(xlim=(0, len(order)), ylim=(0, sizes.max(initial=MIN_ROLLOUTS_SHOWN)), xticks=[])
    return marks


def _draw_sources(axes: "Axes", state: State, row: int) -> None:
    learner = state.learner
    sources = np.flatnonzero(learner.source_size[row])
    odds = learner.held_out_odds[row, sources]
    before = 100 * np.mean(1 / (1 + odds), axis=1)
    now = 100 * np.mean(1 / (1 + odds * np.exp(-learner.skills[row, sources, None])), axis=1)

    draw_boxes(axes, sources + 0.6, 0, 0.8, before, facecolor=NEUTRAL)
    draw_boxes(axes, sources + 0.6, before, 0.8, now - before, facecolor=LIGHT_BLUE)

    axes.set_title("Held-out accuracy on each source (hidden from the agent)", loc="left", fontsize=10, y=1.0)
    axes.set(xlim=(0.5, sources.max() + 1.5), ylim=(0, 100), yticks=[0, 50, 100])
    axes.locator_params(axis="x", nbins=10, min_n_ticks=1)
