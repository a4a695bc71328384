"""A small `EpisodeProblem` with instances of several sizes."""

from dataclasses import dataclass

import numpy as np

from allocenv import EpisodeProblem, View

MACHINES = "tests.support.machines:Machines"


@dataclass
class State:
    times: np.ndarray  # [jobs, machines]
    load: np.ndarray
    waits: np.ndarray
    makespan: float = 0  # an integer at first, as users write it


@dataclass(frozen=True)
class Machines(EpisodeProblem):
    """Jobs go to machines, on each of which they take another time. A low deadline makes dead ends."""

    unit: float = 1.0
    deadline: float = 1e9

    minimises = "makespan"
    fully_observable = True
    file_pattern = "*.txt"

    def sample_instance(self, rng):
        return rng.uniform(0.1, 1, (rng.integers(3, 6), rng.integers(2, 4)))

    def read_instance(self, path):
        return np.loadtxt(path, ndmin=2)

    def start(self, times):
        return State(times, np.zeros(times.shape[1]), np.ones(len(times), bool))

    def decide(self, state, job, machine):
        state.load[machine] += state.times[job, machine]
        state.waits[job] = False
        state.makespan = state.load.max()

    def view(self, state):
        return View(
            legal=state.waits[:, None] & (state.load + state.times <= self.deadline),
            cost=self.unit * state.makespan,
            missing=state.waits.sum(),
            places={"load": state.load},
            pairs={"time": state.times},
        )


def fastest(state, view):
    return -state.times


def slowest(state, view):
    return view.pairs["time"] + 10 * state.load


def nine_jobs(rng):
    return rng.uniform(0.1, 1, (9, 4))


NAMED = {"small": np.ones((2, 2)), "large": np.ones((9, 4))}
