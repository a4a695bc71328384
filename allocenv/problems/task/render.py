"""Text and figures of a mission: a map of entities and tasks, and the slots with their teams."""

from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.core.batch import Batch
from allocenv.problems.task.mission import Mission, Rules
from allocenv.problems.task.model import CLOSED, EMPTY, OPEN, State

if TYPE_CHECKING:
    from matplotlib.figure import Figure

    from allocenv.problems.task.problem import Task

PHASES = ("empty", "open", "closed")
ORANGE, BLUE, GREY = "#f58025", "#3787c0", "#bdbdbd"


def n_impossible(s: State, b: int) -> int:
    """Return the number of tasks that the whole fleet of row b cannot cover."""
    fleet = s.alloc.demand[b, :, 0].sum(axis=0, dtype=np.int64)
    return int((s.q_need[b, : s.n_tasks[b]] > fleet).any(axis=1).sum())


def covered(s: State, b: int) -> Array:
    """Return the smallest share of a needed ability that the team of each slot covers, at most 1: [T]."""
    need, used = s.alloc.capacity[b], s.alloc.used[b]
    least: Array = np.where(need > 0, np.minimum(used / np.maximum(need, 1), 1.0), 1.0).min(axis=0)
    return least


def headline(rules: Rules, s: State, b: int) -> str:
    earned = "" if rules.makespan else f", value {s.collected[b]:.1f}, net {s.net[b]:.2f}"
    return f"time {s.now[b]:.1f} of {rules.horizon:g}, {s.n_done[b]} of {s.n_tasks[b]} tasks done{earned}"


def render_text(rules: Rules, s: State, b: int) -> str:
    """Return the mission as text, with one line per occupied slot."""
    n = int(s.n_entities[b])
    free = int(((s.alloc.bin_of[b, :n] < 0) & (s.blocked[b, :n] == 0)).sum())
    lines = [headline(rules, s, b), f"{free} of {n} entities free, {s.n_tasks[b] - s.next_task[b]} tasks to come"]
    if n_impossible(s, b):
        lines.append(f"{n_impossible(s, b)} tasks need more than the whole fleet has")
    for t, share in enumerate(covered(s, b)):
        if s.phase[b, t] == EMPTY:
            continue
        lines.append(
            f"slot {t}: task {s.task[b, t]}, {PHASES[s.phase[b, t]]}, {share:.0%} covered by {s.alloc.n_held[b, t]}, "
            f"value {s.worth[b, t]:.2f}, cost {s.team_cost[b, t]:.2f}"
        )
    return "\n".join(lines)


def render_figure(rules: Rules, s: State, b: int) -> "Figure":
    """Return a figure of the map and of the share of each task's need that is covered. The caller closes it."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(8, 4), layout="constrained")
    figure.suptitle(headline(rules, s, b), fontsize=10)
    where, slots = figure.subplots(1, 2, width_ratios=(3, 2))
    draw_map(where, s, b)
    shown = np.flatnonzero(s.phase[b])
    colours = [ORANGE if s.phase[b, t] == OPEN else BLUE for t in shown]
    slots.barh(np.arange(len(shown)), covered(s, b)[shown], color=colours)
    slots.set_yticks(np.arange(len(shown)), [f"task {s.task[b, t]}" for t in shown])
    slots.set_xlim(0, 1)
    slots.invert_yaxis()
    slots.set_xlabel("share of the need committed\n(blue: the team has left)", fontsize=9)
    return figure


def draw_map(axes: Any, s: State, b: int) -> None:
    """Draw entities and tasks at their positions; a square's size shows the task's value."""
    n = int(s.n_entities[b])
    busy = s.alloc.bin_of[b, :n] >= 0
    for kind, colour, label in ((~busy, GREY, "free"), (busy, BLUE, "in a team")):
        axes.scatter(*s.xy[b, :n][kind].T, s=12, color=colour, label=label)
    for phase, colour in ((OPEN, ORANGE), (CLOSED, BLUE)):
        chosen = s.phase[b] == phase
        sizes = 30 + 90 * s.worth[b, chosen] / max(float(s.worth[b].max()), 1e-9)
        axes.scatter(*s.slot_xy[b, chosen].T, s=sizes, marker="s", facecolor="none", edgecolor=colour)
    for t in np.flatnonzero(s.phase[b]):
        axes.annotate(str(s.task[b, t]), s.slot_xy[b, t], fontsize=7)
    axes.legend(fontsize=7, loc="upper right")
    axes.set_aspect("equal", adjustable="datalim")


def render_episode(problem: "Task", mission: Mission, actions: IntArray, panels: int = 6) -> "Figure":
    """Return maps at evenly spaced times of the episode that the actions [n, 2] produce."""
    from matplotlib.figure import Figure

    batch = Batch(problem, 1)
    batch.load([mission])
    moments = []  # before each wait, and at the end
    for action in np.asarray(actions, np.int32).reshape(-1, 2):
        if tuple(action) == problem.noop_action:
            moments.append(batch.state_dict())
        batch.step(action[None])
    moments.append(batch.state_dict())
    chosen = np.unique(np.linspace(0, len(moments) - 1, panels).astype(int)).tolist()
    columns = min(3, len(chosen))
    rows = -(-len(chosen) // columns)
    figure = Figure(figsize=(4 * columns, 3.4 * rows), layout="constrained")
    axes = figure.subplots(rows, columns, squeeze=False)
    for axis in axes.flat[len(chosen) :]:
        axis.axis("off")
    for axis, at in zip(axes.flat, chosen, strict=False):
        batch.load_state_dict(moments[at])
        draw_map(axis, batch.state.model, 0)
        axis.set_title(headline(problem.rules, batch.state.model, 0), fontsize=6)
    return figure
