"""Measure the anchors of the benchmark's scale, and store them in the package. It needs the real data.

    python -m benchmarks.anchors [TASK...]

If a figure changes, all scores of that task change with it: raise `VERSION` in `suite/tasks.py`.
"""

import json
import sys
from dataclasses import asdict

from scipy.stats import sem

from allocenv.core.statistics import one_per_source
from allocenv.evaluation.suite.anchors import (
    ANCHORS_FILE,
    N_PROBES,
    N_RULE_PROBES,
    Anchors,
    baseline_objectives,
    stored_anchors,
)
from allocenv.evaluation.suite.task import Task
from allocenv.evaluation.suite.tasks import TASKS, choose_tasks
from allocenv.problems.registry import spec_of
from allocenv.utils.io import write_atomically

# A search is slow, so it runs only on the first instances.
SEARCH_SECONDS = 0.5
N_SEARCHED = 50
SEARCHES = ("annealing", "exact", "planner", "oracle_planner")


def measure(task: Task, track: str) -> Anchors:
    """Run the task's three baselines on a test set."""
    problem, instances = task.test_sets[track].load(task.problem)
    naive = baseline_objectives(problem, instances, task.naive)
    rule = baseline_objectives(problem, instances, task.rule)

    source_of = spec_of(problem).report.source
    gaps = one_per_source(naive - rule, [source_of(instance) or str(index) for index, instance in enumerate(instances)])

    n_ceilings = N_SEARCHED if task.ceiling in SEARCHES else len(instances)
    ceiling = baseline_objectives(problem, instances[:n_ceilings], task.ceiling, SEARCH_SECONDS)
    lead_over_rule = (rule[:n_ceilings] - ceiling).mean()

    return Anchors(
        naive=float(naive.mean()),
        rule=float(rule.mean()),
        standard_errors=float(gaps.mean() / sem(gaps)),
        ceiling=float(1 + lead_over_rule / gaps.mean()),
        probes=tuple(naive[:N_PROBES].tolist()),
        rule_probes=tuple(rule[:N_RULE_PROBES].tolist()),
    )


def main() -> None:
    anchors = dict(stored_anchors())

    for task in choose_tasks(sys.argv[1:] or "all"):
        anchors[task.name] = {track: measure(task, track) for track in task.test_sets}
        print(task.name, anchors[task.name], flush=True)

        names = [task.name for task in TASKS if task.name in anchors]
        document = {name: {track: asdict(values) for track, values in anchors[name].items()} for name in names}
        write_atomically(ANCHORS_FILE, json.dumps(document, indent=1) + "\n")


if __name__ == "__main__":
    main()
