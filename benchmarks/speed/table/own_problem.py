"""A user's `EpisodeProblem`, beside the loop that they would write without allocenv."""

from collections.abc import Iterator

import numpy as np

import allocenv
from allocenv.examples.tardiness import Tardiness
from benchmarks.speed.table.measuring import Rival, Timing, calling, command, cpu_seconds, races, timings
from benchmarks.speed.table.players import N_ROWS, env_player, evaluation_player, first_legal, short_run

N_JOBS = (25, 250)
N_EVALUATED_DECISIONS = 1000


def own_problem() -> Iterator[Timing]:
    settings = {"train.total_steps": 64, "train.n_envs": 8, "train.n_eval_episodes": 2, "train.figures": False}
    settings |= {"agent_params.n_steps": 8, "agent_params.batch_size": 64, "n_jobs": 8}
    run = short_run("allocenv.examples.tardiness:Tardiness/two_stage", "own", settings)
    agent = allocenv.load(run)
    rng = np.random.default_rng(0)

    rivals_by_size = []
    for n_jobs in N_JOBS:
        problem = Tardiness(n_jobs)
        view = problem.view(problem.start(problem.sample_instance(rng)))
        rivals = {
            "own loop": _own_loop(problem, rng),
            "make": env_player(allocenv.make(problem), n_steps=2),
            "make_sb3": env_player(allocenv.make_sb3(problem, N_ROWS[0]), n_steps=2),
            "agent.decide": calling(agent.decide, view),
        }
        options = {"against": "", "limit": N_EVALUATED_DECISIONS // n_jobs, "progress": False}
        for kind, method in (("a function", first_legal), ("a run", agent)):
            rivals[f"evaluate, {kind}"] = evaluation_player(problem, method, **options)
        rivals_by_size.append(rivals)
    yield from timings("tardiness", races(rivals_by_size), "own loop")

    command(f"export onnx {run} --out first.onnx")  # for its imports
    exporting = command(f"export onnx {run} --out second.onnx")
    yield Timing("export onnx", [exporting], "export weights", [command(f"export weights {run} --name own")])


def _own_loop(problem: Tardiness, rng: np.random.Generator) -> Rival:
    queue = problem.start(problem.sample_instance(rng))

    def decide() -> tuple[float, float]:
        nonlocal queue
        start = cpu_seconds()
        legal = problem.view(queue).legal[:, 0]
        problem.decide(queue, legal.argmax(), 0)
        seconds = cpu_seconds() - start

        if legal.sum() == 1:
            queue = problem.start(problem.sample_instance(rng))
        return seconds, 1

    return decide
