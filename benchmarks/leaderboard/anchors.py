"""Measure the methods that the benchmark shows beside the agents, and store their scores. It needs the real data.

    python -m benchmarks.leaderboard.anchors [TASK...] [--only handwritten] [--new-version]

The scale is measured only for a test set that has none in `anchors.json`. A better rule never moves it.
"""

import argparse
import json
from collections.abc import Sequence
from dataclasses import asdict, replace

from allocenv.evaluation.suite.anchors import (
    ANCHORS_FILE,
    Anchors,
    baseline_objectives,
    probe_objectives,
    stored_anchors,
    validate_anchors_hold,
)
from allocenv.evaluation.suite.packing import pack
from allocenv.evaluation.suite.task import Task, Variation
from allocenv.evaluation.suite.tasks import TASKS, choose_tasks
from allocenv.problems.registry import spec_of
from allocenv.utils.files.io import read_json_object, write_atomically

SEARCH_SECONDS = 0.5  # of the counted clock, for each instance
ROLES = ("handwritten", "usual", "search", "oracle")


def measure(task: Task, track: str, roles: Sequence[str], is_new_version: bool = False) -> Anchors:
    """Return the anchors of a test set, with new scores for the methods in these roles."""
    parts = task.test_sets[track].load(task.problem)

    anchors = stored_anchors().get(task.name, {}).get(track)
    if anchors is None:
        naive = baseline_objectives(parts, task.naive)
        rule = baseline_objectives(parts, task.rule_on(track))
        higher_is_better = bool(parts[0].problem.maximises)
        anchors = replace(Anchors.of(naive, rule), higher_is_better=higher_is_better, sources=_sources(parts))
    elif is_new_version:
        anchors = replace(anchors, probes=pack(probe_objectives(task, parts)))
    else:
        validate_anchors_hold(task, track, parts)

    methods = dict(zip(ROLES, (task.handwritten or task.rule, task.usual, task.search, task.oracle), strict=True))
    scores = {
        role: anchors.score(float(baseline_objectives(parts, method, SEARCH_SECONDS).mean()))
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
            by_track[track] = asdict(anchors.converted())
            print(f"{task.name}, {track}: {anchors.standard_errors:.0f} standard errors apart")

        stored = read_json_object(ANCHORS_FILE) | {task.name: by_track}  # another process may measure other tasks
        document = {task.name: stored[task.name] for task in TASKS if task.name in stored}
        write_atomically(ANCHORS_FILE, json.dumps(document, indent=1) + "\n")


if __name__ == "__main__":
    main()
