"""The flexible job shop. A job is a chain of operations, each of which runs on one of several machines.

An instance is `times[job, operation, machine]`, with 0 where a machine cannot do an operation.

Sources: Song et al., IEEE TII 2023, for the generator; Giffler and Thompson, Operations Research 1960, for the
decisions; Wang et al. (DANIEL), IEEE TNNLS 2023, for the reward and the best known makespans of Brandimarte's shops.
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
    file_pattern = ("*.fjs", "*.txt")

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
            legal=is_able & (starts < first_end.min()),  # a machine may wait, but not until another operation could end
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
                "end delayed": (starts + times - first_end) / unit,
                "delay": (starts - now) / unit,
            },
            context={
                "horizon": np.tanh(horizon / unit / 5),
                "load over bound": np.tanh((now + machine_span.mean() - bound.max()) / unit / 2),
                "span over bound": np.tanh((now + horizon - bound.max()) / unit / 2),
            },
        )

    def read_instance(self, path):
        """Read a flexible shop in Brandimarte's format, or a classical one in that of the OR-Library."""
        lines = [line.split() for line in path.read_text().splitlines() if line.strip() and line[0] != "#"]
        header, *jobs = lines or [[]]
        if len(header) not in (2, 3) or not all(word.isdigit() and int(word) > 0 for word in header[:2]):
            raise allocenv.UserError(f"expected the numbers of jobs and machines at first, found {' '.join(header)!r}.")
        if len(jobs) != int(header[0]):
            raise allocenv.UserError(f"expected a line for each of {header[0]} jobs, found {len(jobs)}.")

        n_machines = int(header[1])
        is_classical = len(header) == 2 and any("0" in words[::2] for words in jobs)  # it counts machines from 0
        chains = [read_job(words, n_machines, is_classical, job + 1) for job, words in enumerate(jobs)]

        times = np.zeros((len(chains), max(map(len, chains)), n_machines), int)
        for job, chain in enumerate(chains):
            times[job, : len(chain)] = chain
        return times

    def draw(self, shop, axes):
        jobs, _, machines = scheduled = np.nonzero(shop.ends)
        times, colours = shop.times[scheduled], [f"C{job}" for job in jobs]
        axes.barh(machines, times, left=shop.ends[scheduled] - times, color=colours, edgecolor="white")
        axes.set(xlabel="time", ylabel="machine", yticks=range(len(shop.machine_free)))


def read_job(words, n_machines, is_classical, job):
    """Return the times [operations, machines] in the line of a job."""
    if not all(word.isdigit() for word in words):
        raise allocenv.UserError(f"job {job}: expected whole numbers, found {' '.join(words)!r}.")

    numbers = map(int, words)
    n_operations = len(words) // 2 if is_classical else next(numbers)
    first_machine = 0 if is_classical else 1

    times = np.zeros((min(n_operations, len(words)), n_machines), int)
    for operation, row in enumerate(times, start=1):
        for _ in range(1 if is_classical else next(numbers, 0) or 1):
            machine, time = next(numbers, -1) - first_machine, next(numbers, 0)
            if not (0 <= machine < n_machines and time > 0) or row[machine]:
                expected = f"distinct machines from {first_machine} to {first_machine + n_machines - 1}"
                raise allocenv.UserError(f"job {job}, operation {operation}: expected {expected} with positive times.")
            row[machine] = time

    if (left_over := list(numbers)) or not n_operations:
        raise allocenv.UserError(
            f"job {job}: expected {n_operations or 'some'} operations, and then found {left_over}."
        )
    return times


def may_wait(shop, view):
    """Like `four_terms`, but a machine may wait for an urgent job. `benchmarks/tuning/job_shop.py` set its weights."""
    urgency = view.items["work left"] - 0.56 * view.items["machines"]
    return urgency[:, None] - 2.34 * view.pairs["time lost"] - 0.27 * view.pairs["time"] - 3.75 * view.pairs["delay"]


def four_terms(shop, view):
    """Prefer a job with much work left and few machines, and a short operation on one of its fastest machines."""
    urgency = view.items["work left"] - 0.5 * view.items["machines"]
    return without_delay(urgency[:, None] - 4 * view.pairs["time lost"] - 0.1 * view.pairs["time"], view)


def without_delay(scores, view):
    """Rule out all but the operations that can start first, as the textbooks' heuristics do."""
    return np.where(view.legal & (view.pairs["delay"] == 0), scores, -np.inf)


def on_fastest_machine(priorities, view):
    """Return the job with the highest priority that can start first, and its fastest machine for that."""
    job = without_delay(priorities[:, None], view).max(axis=1).argmax()
    return job, without_delay(-view.pairs["time"], view)[job].argmax()


RULES = {
    "fifo": lambda shop, view: on_fastest_machine(-shop.job_free, view),
    "most_operations": lambda shop, view: on_fastest_machine(view.items["operations left"], view),
    "most_work": lambda shop, view: on_fastest_machine(view.items["work left"], view),
    "shortest_time": lambda shop, view: without_delay(-view.pairs["time"], view),
    "four_terms": four_terms,
    "may_wait": may_wait,
}

# These are the values of DANIEL's paper, so that the gaps compare with its own. Some have been corrected since.
BEST_KNOWN = {f"Mk{n:02}": best for n, best in enumerate([39, 26, 204, 60, 172, 58, 139, 523, 307, 197], start=1)}

allocenv.register(allocenv.ProblemSpec(JobShop, rules=RULES, report=allocenv.Report(best_known=BEST_KNOWN)))
