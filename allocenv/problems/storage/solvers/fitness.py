"""The fitness function that the `evolution` agent uses to train the `admission` policy."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

import numpy as np

from allocenv.core import Array
from allocenv.problems.storage.admission import FEATURES
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulation import measure
from allocenv.problems.storage.solvers.learned_admission import AdmissionPolicy, LearnedAdmission
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace

MAX_WINDOWS = 10_000


@dataclass(frozen=True)
class AdmissionFitness:
    """The time that a policy saves on windows of the problem's traces, on randomly chosen systems.

    Args:
        problem: a storage problem in `admission` mode.
        n_instances: the number of windows in each generation.
        devices: the device combinations to sample from.
        shares: the fastest-device capacities to sample from, as fractions of the window's pages.
        decay: the L2 penalty on the distance from the initial weights, which work well on any trace.
    """

    problem: Storage
    n_instances: int = 8
    devices: tuple[str, ...] = ("H&M", "H&L_SSD")
    shares: tuple[float, ...] = (0.02, 0.05, 0.1)
    decay: float = 0.02

    def __post_init__(self) -> None:
        if self.problem.mode != "admission":
            raise ValueError(f"expected mode `admission`, got {self.problem.mode!r}")
        if not 1 <= self.n_instances <= MAX_WINDOWS:
            raise ValueError(f"expected n_instances from 1 to {MAX_WINDOWS}, got {self.n_instances}")

        for devices in self.devices:
            for share in self.shares:
                System.from_names(devices, (share,))  # fail now rather than during training

    def start(self) -> Array:
        """Return the initial weights [F]. They admit a request whose expected gain is 1.5 times its cost."""
        weights = np.zeros(len(FEATURES))
        weights[0] = 1.0  # (gain - cost) / (gain + cost)
        weights[-1] = -0.2  # the constant
        return weights

    def returns(self, population: Array, rng: np.random.Generator) -> Array:
        """Return the fraction of latency saved by each weight vector [P, F], minus its penalty, [P, n_instances]."""
        savings = np.zeros((len(population), self.n_instances))
        for i in range(self.n_instances):
            window = self.problem.sample_instance(rng)
            system = self._sample_system(rng)

            # `head` drops the pages outside the window, so that capacities are relative to the window's pages.
            trace = window.trace.part(window.begin - window.warm, window.end).head(window.warm + len(window))
            savings[:, i] = [_saved_fraction(weights, trace, window.warm, system) for weights in population]

        penalty: Array = self.decay * ((population - self.start()) ** 2).sum(axis=1, keepdims=True)
        return savings - penalty

    def unflatten(self, weights: Array) -> dict[str, Array]:
        return {"weights": weights}

    def flatten(self, named_weights: Mapping[str, Array]) -> Array:
        return np.asarray(named_weights["weights"], np.float64)

    def policy(self, weights: Array) -> AdmissionPolicy:
        return AdmissionPolicy(weights)

    def _sample_system(self, rng: np.random.Generator) -> System:
        devices = System.from_names(rng.choice(self.devices)).devices
        share = float(rng.choice(self.shares))
        return replace(self.problem.system, devices=devices, shares=(share,))


def _saved_fraction(weights: Array, trace: Trace, begin: int, system: System) -> float:
    """Return the latency saved from request `begin` onwards, as a fraction of the slowest device's latency."""
    measured_requests = trace.part(begin, len(trace)).requests
    slowest = len(system.devices) - 1
    baseline_us = float(idle_latency_us(measured_requests, system.rules(trace).timing, slowest).mean())
    return 1.0 - measure(trace, system, LearnedAdmission(weights), begin).mean / baseline_us
