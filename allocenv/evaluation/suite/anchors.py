"""The anchors of the benchmark's scale: on each test set, the naive method scores 0 and the best rule scores 1.

They are numbers in `anchors.json`, which stay the same within a version, whatever becomes of the rules.
Those of the validation sets are played when they are needed, unless the store has their rows.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path

import numpy as np

from allocenv.core import Array, Instance, Problem
from allocenv.core.reporting.score import ObjectiveLabel, Scale
from allocenv.core.reporting.statistics import one_per_source
from allocenv.evaluation.inputs.baselines import available_baselines, takes_one_pass
from allocenv.evaluation.suite.task import SYNTHETIC, Task, Variation
from allocenv.playing.runner import Method, MethodRunner
from allocenv.playing.store import RowStore
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import read_json_object
from allocenv.utils.processes.task_cache import results_folder

ANCHORS_FILE = Path(__file__).with_name("anchors.json")
ANCHORS_ARRAYS = ANCHORS_FILE.with_suffix(".npz")  # the `ARRAY_FIELDS`, named TASK/TRACK/FIELD
ARRAY_FIELDS = ("naive_objectives", "rule_objectives", "probes")
N_PROBES = 2  # the instances on which every run checks the naive method
PROBE_TOLERANCE = 1e-4  # relative; processors round differently


@dataclass(frozen=True)
class Anchors:
    """The baselines' results on one test set. They are costs here, and have their natural sign in `anchors.json`.

    Args:
        naive: the mean objective of the naive method.
        rule: the mean objective of the best rule.
        naive_objectives: the naive method's objective on each instance, [I].
        rule_objectives: the same of the rule.
        handwritten: the score of the task's best handwritten rule; None on validation sets.
        search: the same of its `search`.
        oracle: the same of its `oracle`.
        sources: the recording or the instance behind each episode; empty if the episodes are independent.
        higher_is_better: whether the stored objectives are gains.
        probes: the naive method's present objectives on the first `N_PROBES` instances of each part, if a new
            version of the environment has changed them; otherwise empty. The scale stays as it is.
    """

    naive: float
    rule: float
    naive_objectives: Array
    rule_objectives: Array
    handwritten: float | None = None
    search: float | None = None
    oracle: float | None = None
    sources: tuple[str, ...] = ()
    higher_is_better: bool = False
    probes: Array = field(default_factory=lambda: np.empty(0))

    @classmethod
    def of(cls, naive_objectives: Array, rule_objectives: Array, sources: tuple[str, ...] = ()) -> Anchors:
        """Return the anchors, given the two methods' objectives on each instance. Each source counts once."""
        naive, rule = (float(one_per_source(each, sources).mean()) for each in (naive_objectives, rule_objectives))
        return cls(naive, rule, naive_objectives, rule_objectives, sources=sources)

    def converted(self) -> Anchors:
        """Return the anchors with their objectives changed from costs to the natural sign, or back."""
        label = ObjectiveLabel(higher_is_better=self.higher_is_better)
        return replace(
            self,
            naive=label.natural(self.naive),
            rule=label.natural(self.rule),
            naive_objectives=label.natural(self.naive_objectives),
            rule_objectives=label.natural(self.rule_objectives),
            probes=label.natural(self.probes),
        )

    @property
    def standard_errors(self) -> float:
        """The distance between the two anchors, in standard errors of their paired difference. A source counts once."""
        gaps = one_per_source(self.naive_objectives - self.rule_objectives, self.sources)
        return float(gaps.mean() / gaps.std(ddof=1) * np.sqrt(len(gaps)))

    def expected_probes(self, n_parts: int) -> Array:
        """Return what `probe_objectives` gives on the right instances."""
        objectives = self.probes if self.probes.size else self.naive_objectives
        return objectives.reshape(n_parts, -1)[:, :N_PROBES].ravel()

    def score(self, mean_objective: float) -> float:
        """Return the score of a mean objective."""
        return Scale(self.naive, self.rule).score(mean_objective)

    def objective(self, score: float) -> float:
        """Return the mean objective that has this score, in its natural sign."""
        cost = self.naive + score * (self.rule - self.naive)
        return ObjectiveLabel(higher_is_better=self.higher_is_better).natural(cost)

    def score_deviations(self, objectives: Array) -> Array:
        """Return how much each instance raises the score of these objectives [I]. The deviations' mean is zero.

        A score is a ratio of two means. On another choice of instances, both change, and to first order the score
        changes by the mean of their deviations (the delta method). Instances from the same source are not
        independent, so they get one deviation together.
        """
        leads = one_per_source(self.naive_objectives - objectives, self.sources)
        gaps = one_per_source(self.naive_objectives - self.rule_objectives, self.sources)

        residuals = leads - self.score(float(one_per_source(objectives, self.sources).mean())) * gaps
        deviations: Array = (residuals - residuals.mean()) / (self.naive - self.rule)
        return deviations


@cache
def stored_anchors() -> dict[str, dict[str, Anchors]]:
    """Return the anchors by task and track."""
    anchors: dict[str, dict[str, Anchors]] = {}
    with np.load(ANCHORS_ARRAYS) as arrays:
        for task, fields_by_track in read_json_object(ANCHORS_FILE).items():
            anchors[task] = {}
            for track, fields in fields_by_track.items():
                fields["sources"] = tuple(fields["sources"])
                fields |= {name: arrays[f"{task}/{track}/{name}"].astype(float) for name in ARRAY_FIELDS}
                anchors[task][track] = Anchors(**fields).converted()
    return anchors


def anchors_of(task: Task) -> dict[str, Anchors]:
    """Return a task's anchors by track."""
    if not task.is_for_validation:
        return stored_anchors()[task.name]

    parts = task.test_sets[SYNTHETIC].load(task.problem)
    return {SYNTHETIC: Anchors.of(baseline_objectives(parts, task.naive), baseline_objectives(parts, task.rule))}


def baseline_objectives(parts: Sequence[Variation], name: str, seconds: float = 1.0) -> Array:
    """Return a baseline's objective in each episode of a test. A search gets these seconds of the counted clock."""
    return np.concatenate([_part_objectives(part.problem, part.instances, name, seconds) for part in parts])


def _part_objectives(problem: Problem, instances: Sequence[Instance], name: str, seconds: float) -> Array:
    spec = available_baselines(problem, instances)[name]
    method = Method.of(name, spec, problem, np.inf if takes_one_pass(problem, name, spec) else seconds)

    labelled_instances = [(str(index), instance) for index, instance in enumerate(instances)]
    runner = MethodRunner(problem, labelled_instances, [{name: method}], catches_errors=False)
    rows = RowStore(runner, range(1), {name: name}, results_folder()).play_here()
    if refusals := [row.refused for row in rows if not row.legal]:
        raise RuntimeError(f"The baseline {name} has failed: {refusals[0]}.")
    return np.array([row.objective for row in rows])


def probe_objectives(task: Task, parts: Sequence[Variation]) -> Array:
    """Return the naive method's objectives on the first instances of each part, by which a test set is recognised."""
    return baseline_objectives([part._replace(instances=part.instances[:N_PROBES]) for part in parts], task.naive)


def validate_anchors_hold(task: Task, track: str, parts: Sequence[Variation]) -> None:
    """Raise UserError if this installation has other test instances than the anchors were measured on.

    NumPy does not promise the same random numbers in every version, and a data file may have been replaced.
    """
    anchors = stored_anchors()[task.name][track]
    expected = anchors.expected_probes(len(parts))
    actual = probe_objectives(task, parts)

    has_all_instances = all(len(part.instances) == task.test_sets[track].size for part in parts)
    if not has_all_instances or not np.allclose(actual, expected, rtol=PROBE_TOLERANCE):
        raise UserError(
            f"The {track} test instances of {task.name} are not those of the benchmark, so a score would mean nothing. "
            "Install the versions in constraints.txt, and for public data run `allocenv data get` again."
        )
