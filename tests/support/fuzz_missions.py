"""Plans random mission files as the command does, and has the judge check each plan.

    python -m tests.support.fuzz_missions 10000 0      number of missions, seed

It exits with status 1 if a plan breaks a rule. `examine` repeats one mission.
"""

import json
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.tools.missions.document import plan_json
from allocenv.tools.missions.pipeline import plan_missions
from tests.reference.mission_judge import Judge
from tests.support.random_missions import drawn_mission

SECONDS = 0.1


class Verdict(NamedTuple):
    faults: list
    missed_tasks: list  # left out, although they would fit
    seconds: float
    n_served: int


def examine(seed, number, folder):
    """Plan one mission in the folder, and return the judge's verdict. An exception counts as a fault."""
    mission = drawn_mission(np.random.default_rng([seed, number]))
    path = Path(folder) / "mission.json"
    path.write_text(json.dumps(mission))

    start_time = time.perf_counter()
    try:
        document = plan_missions(path, seconds=SECONDS).document
    except Exception:
        return Verdict([traceback.format_exc()], [], 0.0, 0)
    seconds = time.perf_counter() - start_time

    plan = json.loads(plan_json(document))
    judge = Judge(mission)
    missed_tasks = [entry["task"] for entry in plan["unserved"] if judge.fits(plan, entry["task"])]
    return Verdict(judge.faults(plan), missed_tasks, seconds, len(plan["tasks"]))


def main(n_missions, seed):
    verdicts = []
    with tempfile.TemporaryDirectory() as folder:
        for number in range(n_missions):
            verdict = examine(seed, number, folder)
            verdicts.append(verdict)

            for fault in verdict.faults[:3]:
                print(f"mission {number}: {fault}", file=sys.stderr)
            for task in verdict.missed_tasks[:2]:
                print(f"mission {number}: left out although it fits: {task!r}", file=sys.stderr)

    n_faulty = sum(bool(verdict.faults) for verdict in verdicts)
    print(f"{n_missions} missions, {sum(verdict.n_served for verdict in verdicts)} tasks served")
    print(f"{n_faulty} plans with faults")
    print(f"{sum(bool(verdict.missed_tasks) for verdict in verdicts)} plans that leave out a task that fits")
    print(f"at most {max(verdict.seconds for verdict in verdicts) - SECONDS:.2f} s over the time limit")
    return 1 if n_faulty else 0


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2])))
