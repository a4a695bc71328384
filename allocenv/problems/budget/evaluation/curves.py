"""Collect and plot how a replay's rollouts are distributed, by success rate and over time."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.charts import add_legend, panels, plot_lines
from allocenv.problems.budget.allocator.stats import HARD_THRESHOLD
from allocenv.problems.budget.evaluation.replay import ReplayStep
from allocenv.problems.budget.values import effective_probability, known_rates

if TYPE_CHECKING:
    from matplotlib.figure import Figure

N_RATE_BINS = 20
RATE_BIN_EDGES = np.linspace(0, 1, N_RATE_BINS + 1)


class Curves(NamedTuple):
    """Sums over the steps of one replay. Stored results use the field names as keys."""

    prompts_by_rate: Array  # [N_RATE_BINS]  by true success rate
    rollouts_by_rate: Array  # [N_RATE_BINS]
    rollouts_by_visit: Array  # [V]
    effective_by_visit: Array  # [V]  the expected rollouts in groups with both outcomes
    hard_by_visit: Array  # [V]  the rollouts spent on hard prompts

    @classmethod
    def zeros(cls, n_visits: int) -> "Curves":
        """Return empty curves."""
        return cls(
            prompts_by_rate=np.zeros(N_RATE_BINS),
            rollouts_by_rate=np.zeros(N_RATE_BINS),
            rollouts_by_visit=np.zeros(n_visits),
            effective_by_visit=np.zeros(n_visits),
            hard_by_visit=np.zeros(n_visits),
        )

    @classmethod
    def from_lists(cls, lists: Mapping[str, Sequence[float]]) -> "Curves":
        """Rebuild the curves from the output of `to_lists`."""
        return cls(**{name: np.array(values) for name, values in lists.items()})

    def to_lists(self) -> dict[str, list[float]]:
        """Return the curves as lists, for storing in the results."""
        return {name: values.tolist() for name, values in self._asdict().items()}

    def add(self, step: ReplayStep) -> None:
        """Add one step of the replay."""
        rate_bins = np.clip(np.digitize(step.rates, RATE_BIN_EDGES) - 1, 0, N_RATE_BINS - 1)
        np.add.at(self.prompts_by_rate, rate_bins, 1)
        np.add.at(self.rollouts_by_rate, rate_bins, step.rollouts)

        effective_probs = effective_probability(known_rates(step.rates), step.rollouts)
        self.rollouts_by_visit[step.visit] += step.rollouts.sum()
        self.effective_by_visit[step.visit] += (step.rollouts * effective_probs).sum()
        self.hard_by_visit[step.visit] += step.rollouts[step.rates < HARD_THRESHOLD].sum()


def plot_by_rate(curves_by_rule: Mapping[str, Curves], baseline: str, title: str) -> "Figure":
    """Plot each rule's mean group size against the true success rate."""
    mean_group_sizes = {}
    for rule, curves in curves_by_rule.items():
        means = curves.rollouts_by_rate / np.maximum(curves.prompts_by_rate, 1)
        mean_group_sizes[rule] = np.where(curves.prompts_by_rate > 0, means, np.nan)

    figure, (axes,) = panels(title)
    bin_centres = (RATE_BIN_EDGES[:-1] + RATE_BIN_EDGES[1:]) / 2
    plot_lines(axes, bin_centres, mean_group_sizes, baseline)

    axes.set_xlabel("true success rate")
    axes.set_ylabel("mean rollouts per prompt (first seed)")
    axes.set_ylim(bottom=0)
    add_legend(axes)
    return figure


def plot_over_time(curves_by_rule: Mapping[str, Curves], baseline: str, title: str, warm_up: int) -> "Figure":
    """Plot the fractions of rollouts in effective groups, and on hard prompts, for each pass after the warm-up."""
    effective_fractions = {}
    hard_fractions = {}
    for rule, curves in curves_by_rule.items():
        n_rollouts = np.maximum(curves.rollouts_by_visit, 1)
        effective_fractions[rule] = (curves.effective_by_visit / n_rollouts)[warm_up:]
        hard_fractions[rule] = (curves.hard_by_visit / n_rollouts)[warm_up:]
    passes = np.arange(warm_up, len(curves_by_rule[baseline].rollouts_by_visit))

    figure, (left, right) = panels(title, 2)
    plot_lines(left, passes, effective_fractions, baseline)
    left.set_ylabel("fraction of rollouts in effective groups")
    plot_lines(right, passes, hard_fractions, baseline)
    right.set_ylabel(f"fraction of rollouts on hard prompts (p < {HARD_THRESHOLD})")

    for axes in (left, right):
        axes.set_xlabel("pass over the prompts")
        axes.set_ylim(bottom=0)
        axes.xaxis.set_major_formatter("{x:.0f}")
    add_legend(right)
    return figure
