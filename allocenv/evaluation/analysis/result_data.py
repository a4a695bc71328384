"""The data of an evaluation, with everything needed to check and reproduce it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Self

from allocenv.agents.data.exposure import Exposure
from allocenv.agents.files.runs import CheckpointInfo
from allocenv.agents.files.training_summary import TrainingSummary
from allocenv.core.instances.instance_sets import GIVEN_SET, TEST
from allocenv.core.instances.origin import GENERATED, SUPPLIED
from allocenv.core.reporting.rows import Column, Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Values, one_per_source
from allocenv.evaluation.kinds import ANYTIME
from allocenv.utils.frozen import FrozenDict
from allocenv.utils.notes import Note

SHOWS_EXCESS = "shows_excess"  # the entry of `details` by which a user's `lower_bound` gets a column
METRIC_LABELS = "metric_labels"  # in `details`: see `Report.metric_labels`
SHOWN = "shown"  # in `details`: the rows that `compare --show` has picked, each with its place among the picks
PICTURED = "pictured"  # in `details`: the method that has played the episode in each of the `pictures` that show one
DEFAULTS = "defaults"  # in `details`: the values of the problem's parameters that `params` does not list
COMMANDS = "commands"  # in `details`: the commands that repeat the trainings and then the evaluation, if any can

_SUMMARIZED_MAPPINGS = ("kinds", "warnings", "best_known", "sources", "exposures", "searches")


@dataclass(frozen=True)
class ProblemIdentity:
    """What the name and the parameters of an evaluation's problem leave open. `Conditions` compares it."""

    code: str  # a hash of the user's class, unless that has the built-in rules
    probes: Mapping[str, tuple[float, ...]]  # instance hash -> what a few random decisions meet with under that class
    contents: Mapping[str, str]  # parameter -> a hash of the files that it names, or of a value that is no plain one
    implied_params: tuple[str, ...]  # the parameters that the instances have brought with them


@dataclass(frozen=True, repr=False)
class ResultData:
    """The results of all methods on the same instances. Summaries and tables are computed from them.

    A summary is computed only once, so the rows and the mappings that it reads are read-only copies. To change them,
    make other results with `dataclasses.replace`.
    """

    problem: str
    instances: str  # the name of the set
    objective: str  # its name as users know it; the rows hold costs
    rows: Sequence[Row]
    kinds: Mapping[str, str]  # method -> its kind, a key of `kinds.DESCRIPTIONS`
    warnings: Mapping[str, str] = field(default_factory=dict)  # method -> why its results are not valid
    higher_is_better: bool = False  # the objective is shown as minus the cost
    naive: str = ""  # the method that scores 0; it need not be among the rows
    rules: tuple[str, ...] = ()  # the methods of which the best scores 1; nor need these
    checkpoints: Mapping[str, tuple[CheckpointInfo, ...]] = field(default_factory=dict)  # method -> one for each run
    bounds: Mapping[str, float] = field(default_factory=dict)  # instance -> an objective that no plan can beat
    best_known: Mapping[str, float] = field(default_factory=dict)  # instance -> its cost from `Report.best_known`
    fingerprints: Mapping[str, str] = field(default_factory=dict)  # instance -> content hash
    sources: Mapping[str, str] = field(default_factory=dict)  # instance -> its recording, or that of its near copy
    params: Mapping[str, Any] = field(default_factory=dict)  # the problem's parameters that differ from the defaults
    provenance: Mapping[str, Any] = field(default_factory=dict)
    pictures: Mapping[str, str] = field(default_factory=dict)  # name of a PNG file beside the results -> caption
    details: Mapping[str, Any] = field(default_factory=dict)  # data specific to this kind of comparison
    columns: tuple[Column, ...] = ()  # the problem's own, which follow the general ones
    caption: str = ""  # an explanation of these columns
    notes: tuple[Note, ...] = ()  # on the setting, on what was assumed, and on any doubts
    name_ending: str = ""  # the parameters that tell this setting of the problem from others, such as `-n_pms=20`
    origin: str = ""  # where the instances come from, such as `synthetic data`
    exposures: Mapping[str, Exposure] = field(default_factory=dict)  # method with weights -> its highest exposure
    advice_caveat: str = ""  # see `Report`
    more_data_hint: str = ""  # likewise
    searches: Mapping[str, str] = field(default_factory=dict)  # method -> the agent with which it searches
    has_more: bool = False  # whether a higher limit would give more instances
    problem_description: str = ""  # the decision, in one sentence
    descriptions: Mapping[str, str] = field(default_factory=dict)  # baseline -> what it does
    environment: str = ""  # the id that the methods have played; empty if there is none, or it is not known
    trainings: Mapping[str, tuple[TrainingSummary, ...]] = field(default_factory=dict)  # method -> one for each run
    identity: ProblemIdentity | None = None  # files before format 9 have none

    def __post_init__(self) -> None:
        vars(self)["rows"] = tuple(self.rows)
        for name in _SUMMARIZED_MAPPINGS:
            vars(self)[name] = FrozenDict(getattr(self, name))

    @property
    def name(self) -> str:
        """The name of the setting, such as `vm` or `vm-n_pms=20`."""
        return self.problem + self.name_ending

    @property
    def objective_label(self) -> ObjectiveLabel:
        """The objective's name and its natural sign."""
        return ObjectiveLabel(self.objective, self.higher_is_better)

    @property
    def methods(self) -> list[str]:
        """The names of the methods, in order of appearance."""
        return list(self._rows_by_method)

    @property
    def labels(self) -> list[str]:
        """The labels of the instances, in order of appearance."""
        return list(self._labels)

    @property
    def n_independent(self) -> int:
        """The number of instances, where those that were cut from one recording count once."""
        return len(set(self.source_names)) or len(self.labels)

    @property
    def source_names(self) -> list[str]:
        """The source of each instance, as `one_per_source` takes them; empty if all instances are independent."""
        return [self.sources.get(label, label) for label in self.labels] if self.sources else []

    def mean_over_sources(self, values: Values) -> float:
        """Return the mean of a value for each instance, [instances], in which each source counts once."""
        return float(one_per_source(values, self.source_names).mean())

    @property
    def is_own_data(self) -> bool:
        """Whether the instances come from the user's files or the user's problem, and not from one of our sets."""
        return SUPPLIED in self.origin or GENERATED in self.origin

    @property
    def seeds(self) -> list[int]:
        """The seeds with which the methods were run."""
        return list(self._seeds)

    @property
    def subject(self) -> str:
        """The instance set or, if the test instances were drawn from a source such as the user's file, that source."""
        if self.instances == GIVEN_SET:
            return "your own"
        if "source" not in self.params:
            return self.instances

        source = self.params["source"]
        return source if self.instances.startswith(TEST) else f"{self.instances} of {source}"

    @property
    def command(self) -> str:
        """The command that produced these results."""
        return str(self.provenance.get("command", ""))

    @property
    def mean_bound(self) -> float | None:
        """The mean cost that no method can beat; None unless every instance has a bound."""
        if self.bounds.keys() != set(self.labels):
            return None
        return self.mean_over_sources([self.bounds[label] for label in self.labels])

    @property
    def shows_excess(self) -> bool:
        """Whether tables give the `excess` of each method."""
        return bool(self.mean_bound and self.details.get(SHOWS_EXCESS))

    def excess(self, mean_cost: float) -> float | None:
        """Return how far a mean cost is above `mean_bound`, as a fraction of it; None if the table shows no excess."""
        bound = self.mean_bound
        return (mean_cost - bound) / abs(bound) if bound and self.shows_excess else None

    def is_search(self, method: str) -> bool:
        """Return whether a method is meant to go on until its time is up."""
        return self.kinds.get(method) in ANYTIME or method in self.searches

    def is_fair_to(self, method: str) -> bool:
        """Return whether the instances have neither trained a method nor chosen its checkpoint."""
        return self.exposures.get(method, Exposure.NONE).is_fair

    def rows_of(self, method: str) -> tuple[Row, ...]:
        """Return the rows of a method; none if it was not run."""
        return self._rows_by_method.get(method, ())

    def n_runs(self, method: str) -> int:
        """Return the number of training runs evaluated for a method."""
        return len({row.run for row in self.rows_of(method)})

    def final(self) -> Self:
        """Return the results with only the longest time limit of each method."""
        return self._without_shorter_limits or self

    @cached_property
    def _without_shorter_limits(self) -> Self | None:
        """None if there are no such rows."""
        max_limit = {method: max(row.limit for row in rows) for method, rows in self._rows_by_method.items()}
        rows = [row for row in self.rows if row.limit == max_limit[row.method]]
        return replace(self, rows=rows) if len(rows) < len(self.rows) else None

    @cached_property
    def _rows_by_method(self) -> dict[str, tuple[Row, ...]]:
        groups: dict[str, list[Row]] = {}
        for row in self.rows:
            groups.setdefault(row.method, []).append(row)
        return {method: tuple(rows) for method, rows in groups.items()}

    @cached_property
    def _labels(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(row.instance for row in self.rows))

    @cached_property
    def _seeds(self) -> tuple[int, ...]:
        return tuple(sorted({row.seed for row in self.rows}))
