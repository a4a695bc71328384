"""What a problem may add to its evaluations. All of it is optional, and no environment or agent needs any of it."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from allocenv.core.reporting.rows import Column, Row
from allocenv.core.types import Instance, State
from allocenv.utils.notes import Note

if TYPE_CHECKING:
    from matplotlib.figure import Figure

BEST_KNOWN = "best_known"  # a published result of this name counts as an entry of `Report.best_known`


class Baselines(NamedTuple):
    """The names of the methods that an evaluation shows by default. It skips any that do not suit the parameters.

    Args:
        naive: the simplest sensible method, which scores 0.
        rule: the best heuristic at the problem's default parameters, where it scores 1.
        search: the best search or, where the future is hidden, an oracle or a nearly optimal policy.
        pretrained: the pretrained agent.
        second_rule: a heuristic that is better than `rule` on some data even at the default parameters.
        rivals: heuristics that may be better than `rule` with other parameters or on other data. There they play too,
            and the best of them scores 1.
        also_shown: further methods for the default table, such as the method of the problem's paper.
    """

    naive: str
    rule: str
    search: str | None = None
    pretrained: str | None = None
    second_rule: str | None = None
    rivals: tuple[str, ...] = ()
    also_shown: tuple[str, ...] = ()


class OwnTable(NamedTuple):
    """A problem's own columns, which follow the general ones."""

    rows: Sequence[Row]  # with any derived metrics that the columns need
    columns: tuple[Column, ...]
    caption: str
    notes: Sequence[Note]


class Picture(NamedTuple):
    """A figure with its caption."""

    caption: str
    figure: "Figure"


class Clock(NamedTuple):
    """The horizontal axis of the chart on which the episodes of several methods are compared.

    Args:
        unit: what the clock counts, such as `migrations`.
        read: (problem, a state with one row, the decisions so far) -> the time, and the objective so far as a cost.
            None leaves the moment out, which it must not do at the end of an episode.
    """

    unit: str
    read: Callable[[Any, State, int], tuple[float, float] | None]

    @classmethod
    def of_metric(cls, unit: str, metric: str) -> "Clock":
        """Return the clock that one of the problem's metrics is."""
        return cls(unit, lambda problem, state, _: (problem.metrics(state, 0)[metric], problem.cost(state, 0)))


DECISIONS = Clock("decisions", lambda problem, state, n_decisions: (n_decisions, problem.cost(state, 0)))


class Report(NamedTuple):
    """The ways in which a problem shapes its evaluations.

    Args:
        baselines: (problem) -> the methods to show by default. Without it, all are shown.
        published: (instance) -> the objectives that other authors report for it, by method, with their natural sign.
        notes: (problem, instances) -> a `Note` on the setting, on each thing that was skipped or assumed, and on each
            doubt about the instances. An objection stops the advice on which method to use.
        excerpt: (instance) -> a short instance of the same kind, on which methods are compiled and checked for leakage.
        source: (instance) -> the name of the recording from which it was cut, if any. Intervals count each source once.
        curves: (state, row) -> series of numbers that describe a finished episode, for `draw`.
        clock: the time over which `watch` and the report chart the objective. By default, it counts decisions.
        table: (problem, instances by label, rows) -> the problem's own columns.
        draw: (problem, rows) -> further pictures by file name.
        metric_labels: what the HTML report calls each metric, with its unit. By default it shows the metric's name.
        outside_training: (problem, an agent's parameters in training) -> a difference between the two that may
            impair the agent, in words that follow "was trained"; empty if there is none.
        traits: (problem) -> the facts about a setting, by name, by which a model card says where its agent holds.
        missing_power: (the problem as a method plays it, the name of a baseline or of a run's agent) -> what other
            methods may do and this one may not, in words that follow "cannot"; empty if there is nothing.
        best_known: the best known objective by the name of an instance, with its natural sign. Tables then show gaps.
        advice_caveat: words that precede "use METHOD" in the advice, if the objective is only a proxy.
        more_data_hint: a sentence on which files count as independent, for when there are too few to decide.
    """

    baselines: Callable[[Any], Baselines] | None = None
    published: Callable[[Instance], Mapping[str, float]] = lambda instance: {}
    notes: Callable[[Any, Sequence[Instance]], Sequence[Note]] = lambda problem, instances: ()
    excerpt: Callable[[Instance], Instance] = lambda instance: instance
    source: Callable[[Instance], str] = lambda instance: ""
    curves: Callable[[State, int], Mapping[str, Sequence[float]]] = lambda state, row: {}
    table: Callable[[Any, Mapping[str, Instance], Sequence[Row]], OwnTable] | None = None
    draw: Callable[[Any, Sequence[Row]], Mapping[str, Picture]] | None = None
    best_known: Mapping[str, float] = {}
    metric_labels: Mapping[str, str] = {}
    outside_training: Callable[[Any, Mapping[str, Any]], str] = lambda problem, training_params: ""
    missing_power: Callable[[Any, str], str] = lambda problem, method: ""
    advice_caveat: str = ""
    more_data_hint: str = ""
    clock: Clock = DECISIONS
    traits: Callable[[Any], Mapping[str, object]] = lambda problem: {}
