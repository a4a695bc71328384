"""The flexible job shop. A job is a chain of operations, each of which runs on one of several machines.

An instance is `times[job, operation, machine]`, with 0 where a machine cannot do an operation.

Sources: Song et al., IEEE TII 2023, for the generator and the decisions; Wang et al. (DANIEL), IEEE TNNLS 2023, for the
reward and the best known makespans of Brandimarte's shops.
"""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

import allocenv


class Shop(NamedTuple):
    times: np.ndarray  # [jobs, operations + 1, machines]  a finished job stays at an empty operation
    mean_work: np.ndarray  # [jobs, operations + 1]  from this operation on, on average machines
    least_work: np.ndarray  # [jobs, operations + 1]  the same on the fastest machines
    ends: np.ndarray  # like `times`: the schedule so far
    next_operation: np.ndarray  # [jobs]
    job_free: np.ndarray  # [jobs]  the time from which it is free
    machine_free: np.ndarray  # [machines]


@dataclass(frozen=True)
class JobShop(allocenv.EpisodeProblem):
    """Choose a job, and a machine for its next operation, so that the last job ends early."""

    n_jobs: int = 10
    n_machines: int = 5

    minimises = "makespan"
    fully_observable = True
    generator_params = ("n_jobs", "n_machines")
    file_pattern = "*.fjs"

    def sample_instance(self, rng):
        fewest, most = max(int(0.8 * self.n_machines), 1), int(1.2 * self.n_machines)
        shape = (self.n_jobs, most, self.n_machines)
        exists = np.arange(most)[:, None] < rng.integers(fewest, most + 1, (self.n_jobs, 1, 1))
        is_able = rng.random(shape).argsort(axis=2) < rng.integers(1, self.n_machines + 1, exists.shape)

        mean = rng.integers(1, 21, exists.shape)
        return exists * is_able * rng.integers(np.rint(0.8 * mean), np.rint(1.2 * mean).clip(max=20) + 1, shape)

    def start(self, times):
        n_jobs, _, n_machines = times.shape
        times = np.pad(times.astype(float), [(0, 0), (0, 1), (0, 0)])
        mean = times.sum(axis=2) / np.count_nonzero(times, axis=2).clip(min=1)
        least = np.where(times > 0, times, mean[..., None]).min(axis=2)

        mean_work, least_work = (time[:, ::-1].cumsum(axis=1)[:, ::-1] for time in (mean, least))
        ends = np.zeros_like(times)
        return Shop(times, mean_work, least_work, ends, np.zeros(n_jobs, int), np.zeros(n_jobs), np.zeros(n_machines))

    def decide(self, shop, job, machine):
        operation = shop.next_operation[job]
        end = max(shop.job_free[job], shop.machine_free[machine]) + shop.times[job, operation, machine]
        shop.ends[job, operation, machine] = shop.job_free[job] = shop.machine_free[machine] = end
        shop.next_operation[job] += 1

    def view(self, shop):
        upcoming = np.arange(len(shop.times)), shop.next_operation
        times, work, unit = shop.times[upcoming], shop.mean_work[upcoming], shop.times.max()
        is_able = times > 0

        # No job can end before its `bound`. The largest bound rises to the makespan.
        bound = shop.job_free + shop.least_work[upcoming]
        starts = np.maximum(shop.job_free[:, None], shop.machine_free)
        now = starts.min(where=is_able, initial=bound.max())
        fastest = times.min(axis=1, where=is_able, initial=unit, keepdims=True)
        first_end = (starts + times).min(axis=1, where=is_able, initial=np.inf, keepdims=True)

        # Each waiting operation is shared equally among its machines.
        n_able = (shop.times > 0).sum(axis=2)
        is_waiting = (np.arange(n_able.shape[1]) >= shop.next_operation[:, None]) & (n_able > 0)
        load = np.einsum("jo,jom->m", is_waiting / np.maximum(n_able, 1), shop.times)
        n_left = is_waiting.sum(axis=1)
        job_span = np.maximum(shop.job_free - now, 0) + work
        machine_span = np.maximum(shop.machine_free - now, 0) + load
        horizon = max(job_span.max(), machine_span.max(), unit)

        return allocenv.View(
            legal=is_able & (starts == now),  # as in the papers, only what can start first
            cost=bound.max(),
            items={
                "work left": work / (work.max() or 1),
                "operations left": n_left / (n_left.max() or 1),
                "machines": n_able[upcoming] / len(load),
                "busy for": np.maximum(shop.job_free - now, 0) / unit,
                "span": job_span / horizon,
            },
            places={"busy for": np.maximum(shop.machine_free - now, 0) / unit, "span": machine_span / horizon},
            pairs={
                "time": times / unit,
                "time lost": (times - fastest) / unit,
                "end delayed": (now + times - first_end) / unit,
            },
            context={
                "horizon": np.tanh(horizon / unit / 5),
                "load over bound": np.tanh((now + machine_span.mean() - bound.max()) / unit / 2),
                "span over bound": np.tanh((now + horizon - bound.max()) / unit / 2),
            },
        )

    def read_instance(self, path):
        header, *jobs = (line.split() for line in path.read_text().splitlines() if line.strip())
        if len(jobs) != int(header[0]):
            raise allocenv.UserError(f"{path}: expected a line for each of {header[0]} jobs, found {len(jobs)}.")

        times = np.zeros((len(jobs), max(int(words[0]) for words in jobs), int(header[1])), int)
        for job, words in enumerate(jobs):
            numbers = map(int, words)
            for operation in range(next(numbers)):
                options = [(next(numbers, 0), next(numbers, 0)) for _ in range(next(numbers, 0))]
                if not options or not all(1 <= machine <= times.shape[2] and time > 0 for machine, time in options):
                    expected = f"machines from 1 to {header[1]}, each with a positive time; found {options}"
                    raise allocenv.UserError(f"{path}: job {job + 1}, operation {operation + 1}: expected {expected}.")
                for machine, time in options:
                    times[job, operation, machine - 1] = time
        return times

    def draw(self, shop, axes):
        jobs, _, machines = scheduled = np.nonzero(shop.ends)
        times, colours = shop.times[scheduled], [f"C{job}" for job in jobs]
        axes.barh(machines, times, left=shop.ends[scheduled] - times, color=colours, edgecolor="white")
        axes.set(xlabel="time", ylabel="machine", yticks=range(len(shop.machine_free)))


def four_terms(shop, view):
    """Prefer a job with much work left and few machines, and a short operation on one of its fastest machines."""
    urgency = view.items["work left"] - 0.5 * view.items["machines"]
    return urgency[:, None] - 4 * view.pairs["time lost"] - 0.1 * view.pairs["time"]


def on_fastest_machine(priorities, view):
    """Return the legal job with the highest priority, and its fastest legal machine."""
    job = np.where(view.legal.any(axis=1), priorities, -np.inf).argmax()
    return job, np.where(view.legal[job], view.pairs["time"][job], np.inf).argmin()


RULES = {
    "fifo": lambda shop, view: on_fastest_machine(-shop.job_free, view),
    "most_operations": lambda shop, view: on_fastest_machine(view.items["operations left"], view),
    "most_work": lambda shop, view: on_fastest_machine(view.items["work left"], view),
    "shortest_time": lambda shop, view: -view.pairs["time"],
    "four_terms": four_terms,
}
BEST_KNOWN = {f"Mk{n:02}": best for n, best in enumerate([39, 26, 204, 60, 172, 58, 139, 523, 307, 197], start=1)}

allocenv.register(allocenv.ProblemSpec(JobShop, rules=RULES, report=allocenv.Report(best_known=BEST_KNOWN)))
