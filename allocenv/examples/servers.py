"""One queue for fast and slow servers. The first job in it takes a free server, or waits for a faster one.

An instance is `(arrivals, sizes)`: the time at which each job arrives, and its work. Nobody knows either in advance.

Source: Lin and Kumar, IEEE Transactions on Automatic Control 29(8), 1984, who prove that with two servers, it is
optimal to use the slow one only from a certain length of the queue on.
"""

from dataclasses import dataclass

import numpy as np

import allocenv

ARRIVAL_RATE = 2.2
SPEEDS = np.array([2.0, 1.0, 0.4, 0.2, 0.1])  # fastest first
WAIT = len(SPEEDS)  # the last place stands for waiting


@dataclass
class Farm:
    arrivals: np.ndarray  # [jobs + 1]  hidden after `now`; the last one is infinite
    sizes: np.ndarray  # [jobs]  hidden until a job is done
    starts: np.ndarray  # [jobs]  the time at which each has started
    servers: np.ndarray  # [jobs]  and its server
    ends: np.ndarray  # [servers]  the time at which each is free; hidden after `now`
    now: float = 0.0
    n_arrived: int = 0
    n_started: int = 0
    time_in_system: float = 0.0

    @property
    def queue(self):
        return self.n_arrived - self.n_started


@dataclass(frozen=True)
class Servers(allocenv.EpisodeProblem):
    """Start the first job of the queue on a free server, or wait, so that jobs spend little time in the system."""

    n_jobs: int = 400

    minimises = "time in the system"
    generator_params = ("n_jobs",)

    def sample_instance(self, rng):
        return draw_jobs(self.n_jobs, rng)

    def resample_future(self, instance, rng, farm):
        arrivals, sizes = draw_jobs(len(farm.sizes), rng)
        arrived, started = slice(farm.n_arrived), slice(farm.n_started)
        n_to_come = len(sizes) - farm.n_arrived
        arrivals = np.concatenate([farm.arrivals[arrived], farm.now + arrivals[:n_to_come]])

        # A job that is still running is at least as large as the work that it has had.
        speeds = SPEEDS[farm.servers[started]]
        is_done = farm.starts[started] + farm.sizes[started] / speeds <= farm.now
        work_so_far = (farm.now - farm.starts[started]) * speeds
        sizes[started] = np.where(is_done, farm.sizes[started], work_so_far + sizes[started])
        return arrivals, sizes

    def start(self, instance):
        arrivals, sizes = instance
        n_jobs = len(sizes)
        farm = Farm(np.append(arrivals, np.inf), sizes, np.zeros(n_jobs), np.zeros(n_jobs, np.int8), np.zeros(WAIT))
        move_to_next_decision(farm)
        return farm

    def decide(self, farm, item, place):
        if place == WAIT:
            move_to_next_event(farm)
        else:
            job = farm.n_started
            farm.starts[job] = farm.now
            farm.servers[job] = place
            farm.ends[place] = farm.now + farm.sizes[job] / SPEEDS[place]
            farm.n_started += 1
        move_to_next_decision(farm)

    def view(self, farm):
        n_jobs = len(farm.sizes)
        is_free = farm.ends <= farm.now
        may_wait = not is_free[0]  # nothing is better than the fastest server, and so every episode ends

        return allocenv.View(
            legal=np.append(is_free, may_wait)[None] & (farm.queue > 0),
            cost=farm.time_in_system,
            places={"service time": np.append(1 / SPEEDS, 0), "waits": np.arange(WAIT + 1) == WAIT},
            context={"queue": farm.queue, "free": is_free.sum(), "share to come": 1 - farm.n_arrived / n_jobs},
            missing=n_jobs - farm.n_started,  # including the jobs to come, so that PPO knows what a wait puts off
        )


def draw_jobs(n, rng):
    return rng.exponential(1 / ARRIVAL_RATE, n).cumsum(), rng.exponential(1, n)


def move_to_next_event(farm):
    """Move the clock to the next arrival or departure. Return False if there is none."""
    arrival = float(farm.arrivals[farm.n_arrived])
    departures = [end for end in farm.ends.tolist() if end > farm.now]
    next_event = min([arrival, *departures])
    if next_event == np.inf:
        return False

    farm.time_in_system += (farm.queue + len(departures)) * (next_event - farm.now)
    farm.n_arrived += int(next_event == arrival)
    farm.now = next_event
    return True


def move_to_next_decision(farm):
    """Move the clock until a job is waiting and a server is free, or all jobs are done."""
    while farm.queue == 0 or farm.ends.min() > farm.now:
        if not move_to_next_event(farm):
            return


def fastest_free(farm, view):
    """Take the fastest free server, and never wait."""
    return 0, int(view.legal[0].argmax())


def threshold(farm, view, shortest_queues=(1, 1, 3, 6, 18)):
    """Take the fastest free server only if the queue is long enough for it.

    `benchmarks/tuning/examples.py` has tuned these lengths.
    """
    _, server = fastest_free(farm, view)
    return 0, server if view.context["queue"] >= shortest_queues[server] else WAIT


allocenv.register(allocenv.ProblemSpec(Servers, rules={"fastest_free": fastest_free, "threshold": threshold}))
