"""Benchmark of methods on the same instances: objective, time and legality of each plan.

Solvers run under the counted clock (`core/clock.py`): a limit of one second is one second of work on the reference
machine. The same evaluation thus gives the same results every time, on any machine and in any number of processes.
The actual time is measured.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from io import BytesIO
from typing import Any

import numpy as np

from allocenv.core import Instance, Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import counted
from allocenv.core.replay import replay
from allocenv.core.result_files import PICTURE
from allocenv.core.results import Row
from allocenv.core.rollout import Policy, PolicySolver
from allocenv.core.solver import Solution, Solver, SolverOptions
from allocenv.evaluation.cache import ResultCache
from allocenv.evaluation.pool import Pool, Task, local_pool
from allocenv.evaluation.runner import run_jobs
from allocenv.utils.errors import one_line
from allocenv.utils.plotting import to_pixels, to_png
from allocenv.utils.profiling import Usage

Solve = Callable[[Problem, Instance, np.random.Generator], Solution]

KINDS = {
    "agent": "learned",
    "rule": "rule",
    "search": "search",
    "exact": "exact solver",
    "planner": "portfolio",
    "oracle": "knows the future",
}


def with_room_for(problem: Problem, instances: Sequence[Instance]) -> Problem:
    """Return the problem for these instances. Its spaces stay if they fit, as networks of a fixed size need."""
    fitted = problem.for_instances(instances)
    needed = fitted.sizes
    if needed == problem.sizes or needed.slots > problem.sizes.slots or needed.bins > problem.sizes.bins:
        return fitted
    if needed._replace(slots=problem.sizes.slots, bins=problem.sizes.bins) != problem.sizes:
        return fitted

    try:
        Batch(problem, len(instances)).load(instances)
    except ValueError:
        return fitted
    return problem


def within(solver: Solver, seconds: float) -> Solve:
    """Bind a solver to a time limit."""
    return lambda problem, instance, rng: solver(problem, instance, SolverOptions(seconds, rng))


def acting(make: Callable[[np.random.Generator], Policy]) -> Solve:
    """Return a solver that runs a policy to the end of the episode."""
    return within(PolicySolver(lambda problem, rng: make(rng)), np.inf)


@dataclass(frozen=True)
class Method:
    """Solver or policy under comparison."""

    solve: Solve
    kind: str = "rule"  # one of `KINDS`
    limit: float = np.inf  # seconds
    other_runs: Sequence[Solve] = ()  # the same agent, trained with other seeds

    @property
    def runs(self) -> list[Solve]:
        return [self.solve, *self.other_runs]


@dataclass(frozen=True)
class Benchmark:
    """Benchmark of methods on the same instances, in rounds with different methods and time limits.

    A job is one instance with one seed for all methods of a round, named `round/instance/seed`. Each method draws
    from a generator seeded `[seed, instance]`, so results depend neither on the order of jobs nor on their worker.
    Measured times assume that the machine runs nothing but the workers.
    """

    problem: Problem
    instances: Sequence[tuple[str, Instance]]
    rounds: Sequence[Mapping[str, Method]]

    def __call__(self, job: Task) -> list[dict[str, Any]]:
        """Run a job; return its rows as JSON."""
        number, i, seed = map(int, job.split("/"))
        label, instance = self.instances[i]

        rows = []
        for name, method in self.rounds[number].items():
            for run, solve in enumerate(method.runs):
                rng = np.random.default_rng([seed, i])
                row = judge(self.problem, label, instance, name, solve, rng, seed, method.limit)
                rows.append(replace(row, run=run).to_dict())
        return rows

    def run(
        self,
        pool: Pool,
        seed: int = 0,
        seeds: int = 1,
        listener: Callable[[Row], None] | None = None,
        cache: ResultCache | None = None,
    ) -> list[Row]:
        """Run all jobs, with `seeds` seeds from `seed` on; return their rows in a fixed order.

        Args:
            listener: called with each row as it comes.
            cache: holds the results of finished jobs, which are not run again.
        """
        each_seed, numbers = range(seed, seed + seeds), range(len(self.instances))
        jobs = [f"{r}/{i}/{s}" for r in range(len(self.rounds)) for i in numbers for s in each_seed]
        return run_jobs(pool, jobs, listener, cache)


def run_benchmark(
    problem: Problem,
    instances: Iterable[tuple[str, Instance]],
    methods: Mapping[str, Solve | Method],
    seed: int = 0,
    listener: Callable[[Row], None] | None = None,
    seeds: int = 1,
    processes: int = 1,
) -> list[Row]:
    """Run every method on every instance, with `seeds` seeds from `seed` on; see `Benchmark`.

    Raises:
        ValueError: more than one process where processes cannot be forked.
    """
    taking_part = {name: each if isinstance(each, Method) else Method(each) for name, each in methods.items()}
    benchmark = Benchmark(problem, list(instances), [taking_part])
    with local_pool(benchmark, processes) as pool:
        return benchmark.run(pool, seed, seeds, listener)


def judge(
    problem: Problem,
    label: str,
    instance: Instance,
    name: str,
    solve: Solve,
    rng: np.random.Generator,
    seed: int = 0,
    limit: float = np.inf,
) -> Row:
    """Run one method on one instance and replay its plan; only the method's own time is measured.

    If the method raises an error, its row does not count and says why. The work of the others is not lost.
    """
    failure = ""
    with counted(), Usage() as used:
        try:
            solution = solve(problem, instance, rng)
        except Exception as error:
            failure = f"no plan: {one_line(f'{type(error).__name__}: {error}', 600)}".removesuffix(".")
            solution = Solution(np.zeros((0, 2), np.int32), np.inf)

    checked = replay(problem, instance, solution.actions)
    reached = float(checked.costs[-1])
    if len(solution.actions) == 0 and solution.objective == solution.bound:  # no plan, only a bound
        reached = solution.bound
    return Row(
        method=name,
        instance=label,
        start=float(checked.costs[0]),
        objective=reached,
        bound=solution.bound,
        decisions=len(solution.actions),
        legal=not (failure or checked.refused),
        wall=used.wall,
        cpu=used.cpu,
        seed=seed,
        limit=limit,
        peak_mb=used.peak_mb,
        metrics=checked.metrics,
        refused=failure or checked.refused,
    )


ANIMATION = "episode.gif"
FRAMES = 60  # at most; longer episodes skip steps
FRAME_SECONDS, LAST_SECONDS = 0.25, 2.0


def draw_plan(problem: Problem, instance: Instance, method: Solve, animate: bool = False) -> dict[str, bytes]:
    """Draw the instance after the method's plan and, with `animate`, step by step; return the files' contents."""
    with counted():
        actions = method(problem, instance, np.random.default_rng([0, 0])).actions
    steps = np.asarray(actions, np.int32).reshape(-1, 2)
    batch = Batch(problem, 1)
    batch.load([instance])
    every = max(1, math.ceil(len(steps) / (FRAMES - 1)))
    frames = [to_pixels(problem.render_figure(batch.state, 0))] if animate else []
    for i, action in enumerate(steps, 1):
        batch.step(action[None])
        if animate and (i % every == 0 or i == len(steps)):
            frames.append(to_pixels(problem.render_figure(batch.state, 0)))
    files = {PICTURE: to_png(problem.render_figure(batch.state, 0))}
    return {**files, ANIMATION: _gif(frames)} if animate else files


def _gif(frames: list[Any]) -> bytes:
    """Return the frames, uint8 [height, width, 3], as a looping GIF."""
    from PIL import Image

    images = [Image.fromarray(frame).quantize(128) for frame in frames]
    times = [round(1000 * FRAME_SECONDS)] * (len(images) - 1) + [round(1000 * LAST_SECONDS)]
    buffer = BytesIO()
    images[0].save(buffer, "GIF", save_all=True, append_images=images[1:], duration=times, loop=0, optimize=True)
    return buffer.getvalue()
