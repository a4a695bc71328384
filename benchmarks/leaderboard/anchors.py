"""Measure the methods that the benchmark shows beside the agents, and store their scores. It needs the real data.

    python -m benchmarks.leaderboard.anchors [TASK...] [--only handwritten] [--new-version]

The scale is measured only for a test set that has none in `anchors.json`. A better rule never moves it.
"""

import argparse
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path

from allocenv.core.reporting.statistics import one_per_source
from allocenv.evaluation.suite.anchors import (
    ANCHORS_ARRAYS,
    ANCHORS_FILE,
    ARRAY_FIELDS,
    Anchors,
    baseline_objectives,
    probe_objectives,
    stored_anchors,
    validate_anchors_hold,
)
from allocenv.evaluation.suite.task import Task, Variation
from allocenv.evaluation.suite.tasks import TASKS, choose_tasks
from allocenv.problems.registry import spec_of
from allocenv.utils.files.io import write_together
from benchmarks.leaderboard.archives import to_npz

SEARCH_SECONDS = 0.5  # of the counted clock, for each instance
ROLES = ("handwritten", "search", "oracle")


def measure(task: Task, track: str, roles: Sequence[str], is_new_version: bool = False) -> Anchors:
    """Return the anchors of a test set, with new scores for the methods in these roles."""
    parts = task.test_sets[track].load(task.problem)

    anchors = stored_anchors().get(task.name, {}).get(track)
    if anchors is None:
        naive = baseline_objectives(parts, task.naive)
        rule = baseline_objectives(parts, task.rule_on(track))
        higher_is_better = bool(parts[0].problem.maximises)
        anchors = replace(Anchors.of(naive, rule, _sources(parts)), higher_is_better=higher_is_better)
    elif is_new_version:
        anchors = replace(anchors, probes=probe_objectives(task, parts))
    else:
        validate_anchors_hold(task, track, parts)

    methods = dict(zip(ROLES, (task.handwritten or task.rule, task.search, task.oracle), strict=True))
    scores = {
        role: anchors.score(
            float(one_per_source(baseline_objectives(parts, method, SEARCH_SECONDS), anchors.sources).mean())
        )
        for role, method in methods.items()
        if role in roles and method is not None
    }
    return replace(anchors, **scores)


def _sources(parts: Sequence[Variation]) -> tuple[str, ...]:
    """Return a name for each episode, which those share that are not independent; no names if all are."""
    _, problem, instances = parts[0]
    sources = tuple(filter(None, map(spec_of(problem).report.source, instances)))
    if not sources and len(parts) > 1:
        sources = tuple(map(str, range(len(instances))))
    return sources * len(parts)


def anchor_files(anchors_by_task: Mapping[str, Mapping[str, Anchors]]) -> dict[Path, str | bytes]:
    """Return the content of the two files that hold the anchors, which are given by task and track."""
    document = {task.name: {} for task in TASKS if task.name in anchors_by_task}
    arrays = {}
    for task, fields_by_track in document.items():
        for track, anchors in anchors_by_task[task].items():
            fields = asdict(anchors.converted())
            arrays |= {f"{task}/{track}/{name}": fields.pop(name) for name in ARRAY_FIELDS}
            fields_by_track[track] = fields
    return {ANCHORS_FILE: json.dumps(document, indent=1) + "\n", ANCHORS_ARRAYS: to_npz(arrays)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tasks", nargs="*", metavar="TASK", help="default: all")
    parser.add_argument("--only", nargs="+", choices=ROLES, default=ROLES, help="default: all")
    parser.add_argument("--new-version", action="store_true", help="the environment has changed, but not its instances")
    arguments = parser.parse_args()

    for task in choose_tasks(arguments.tasks or "all"):
        by_track = {}
        for track in task.test_sets:
            anchors = measure(task, track, arguments.only, arguments.new_version)
            by_track[track] = anchors
            print(f"{task.name}, {track}: {anchors.standard_errors:.0f} standard errors apart")

        stored_anchors.cache_clear()  # another process may measure other tasks
        write_together(anchor_files(stored_anchors() | {task.name: by_track}))


if __name__ == "__main__":
    main()
