"""Measure the anchors of the benchmark's scale, and store them in the package. It needs the real data.

    python -m benchmarks.anchors [TASK...]

If a figure changes, all scores of that task change with it: raise `VERSION` in `suite/tasks.py`.
"""

import json
import sys
from dataclasses import asdict, replace

from allocenv.evaluation.suite.anchors import ANCHORS_FILE, Anchors, baseline_objectives
from allocenv.evaluation.suite.task import Task
from allocenv.evaluation.suite.tasks import TASKS, choose_tasks
from allocenv.problems.registry import spec_of
from allocenv.utils.io import read_json_object, write_atomically

SEARCH_SECONDS = 0.5  # of the counted clock, for each instance


def measure(task: Task, track: str) -> Anchors:
    """Run the task's baselines on a test set."""
    problem, instances = task.test_sets[track].load(task.problem)
    naive = baseline_objectives(problem, instances, task.naive)
    rule = baseline_objectives(problem, instances, task.rule_on(track))
    anchors = replace(Anchors.of(naive, rule), higher_is_better=bool(problem.maximises))

    def ceiling(method: str | None) -> float | None:
        if method is None:
            return None
        return anchors.score(float(baseline_objectives(problem, instances, method, SEARCH_SECONDS).mean()))

    sources = tuple(filter(None, map(spec_of(problem).report.source, instances)))
    return replace(anchors, search=ceiling(task.search), oracle=ceiling(task.oracle), sources=sources)


def main() -> None:
    for task in choose_tasks(sys.argv[1:] or "all"):
        by_track = {}
        for track in task.test_sets:
            anchors = measure(task, track)
            by_track[track] = asdict(anchors.converted())
            print(f"{task.name}, {track}: {anchors.standard_errors:.0f} standard errors apart")

        stored = read_json_object(ANCHORS_FILE) | {task.name: by_track}  # another process may measure other tasks
        document = {task.name: stored[task.name] for task in TASKS if task.name in stored}
        write_atomically(ANCHORS_FILE, json.dumps(document, indent=1) + "\n")


if __name__ == "__main__":
    main()
