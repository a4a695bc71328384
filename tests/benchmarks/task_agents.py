"""Net value that runs of `task/two_stage` earn, on the held-out missions and on kinds that they were not trained on.

python tests/benchmarks/task_agents.py RUN ...     (half a minute a run; greedy decisions of the best checkpoint)
"""

import sys

import numpy as np

from allocenv.agents.solvers import load_agent
from allocenv.core.rollout import rollout
from allocenv.evaluate.output import margin
from allocenv.problems.task.instance_sets import HELD_OUT, N_HELD_OUT
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.learnt import earned, shipped

SIZES = ((20, 3), (30, 5), (60, 3), (60, 10), (100, 5), (100, 10), (200, 10))  # entities, slots
KINDS = {f"{m} x {t}": {"n_entities": m, "n_slots": t} for m, t in SIZES} | {"material": {"preset": "material"}}

if __name__ == "__main__":
    print("| missions | learnt | agents (95 % over runs) | worst run |\n| --- | ---: | ---: | ---: |")
    for name, params in {"held_out": {}, **KINDS}.items():
        problem = Task(action="team", **params)
        missions = [problem.draw(np.random.default_rng([HELD_OUT, i])) for i in range(60 if params else N_HELD_OUT)]
        learnt = earned(Task(**params), missions, shipped(problem.preset)[None]).mean()
        policies = [load_agent(run, problem=problem).policy() for run in sys.argv[1:]]
        nets = [-np.mean([each.cost for each in rollout(problem, missions, policy)]) for policy in policies]
        print(f"| {name} | {learnt:.2f} | {np.mean(nets):.2f} ± {margin(nets):.2f} | {min(nets):.2f} |", flush=True)
