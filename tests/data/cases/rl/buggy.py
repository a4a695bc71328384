"""A user's problems, agent, network and solver, each with a bug. The line of each bug ends with `# bug`."""

from dataclasses import dataclass

import numpy as np
from packing import Packing
from sb3_contrib import MaskablePPO

from allocenv import PolicySolver, ProblemSpec, SolverSpec, TwoStageNetwork, register


@dataclass(frozen=True)
class InObserve(Packing):
    def observe(self, state, out, lo, hi):
        out.bins[lo, :, 0] = state.items[lo]  # bug


@dataclass(frozen=True)
class InReset(Packing):
    def reset_row(self, state, row, instance):
        state.load[row] = instance  # bug


@dataclass(frozen=True)
class InConstructor(Packing):
    def __post_init__(self):
        int("four")  # bug


@dataclass(frozen=True)
class WithMissingFile(Packing):
    def sample_instance(self, rng):
        return open("sizes.txt")  # bug


@dataclass(frozen=True)
class WithSolvers(Packing):
    pass


def first_bin(batch):
    return np.zeros((batch.n, 2), np.int32)


def fails_later(problem, instance, options):
    """Work on the first test instance, on which methods are tried before an evaluation starts."""
    _, first_instance = next(iter(problem.instance_set("test")))
    if not np.array_equal(instance, first_instance):
        np.zeros(2) + np.zeros(3)  # bug
    return PolicySolver(lambda problem, rng: first_bin)(problem, instance, options)


register(ProblemSpec(WithSolvers, solvers=lambda problem: {"fails_later": SolverSpec(fails_later, "quick")}))


def agent(obs):
    return int(obs["bins"].reshape(7)[0])  # bug


class Network(TwoStageNetwork):
    def __init__(self, widths):
        len(7)  # bug


class Algorithm(MaskablePPO):
    def _setup_model(self):
        len(7)  # bug
