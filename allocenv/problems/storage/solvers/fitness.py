"""TODO."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import Array
from allocenv.problems.storage.admission import FEATURES
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.simulation import measure
from allocenv.problems.storage.solvers.learned_admission import AdmissionPolicy, LearnedAdmission
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace

if TYPE_CHECKING:
    from allocenv.problems.storage.problem import Storage


@dataclass(frozen=True)
class AdmissionFitness:
    """Training task of the agent `evolution`: windows of the problem's traces, on systems of several kinds."""

    problem: "Storage"
    missions: int = 8  # windows per generation
    devices: tuple[str, ...] = ("H&M", "H&L_SSD")
    shares: tuple[float, ...] = (0.02, 0.05, 0.1)  # of the window's pages
    decay: float = 0.02  # penalty on the squared distance from the initial weights, a rule that is good on any trace

    def __post_init__(self) -> None:
        if self.problem.mode != "admission":
            raise ValueError(f"expected mode `admission`, got {self.problem.mode!r}")
        if not 1 <= self.missions <= 10_000:
            raise ValueError(f"expected missions from 1 to 10000, got {self.missions}")
        for devices in self.devices:
            for share in self.shares:
                System.from_names(devices, (share,))

    def start(self) -> Array:
        """Return the initial weights [F]: admit what is expected to gain half as much again as it costs."""
        weights = np.zeros(len(FEATURES))
        weights[0], weights[-1] = 1.0, -0.2
        return weights

    def returns(self, numbers: Array, rng: np.random.Generator) -> Array:
        """Return the time saved by the weight vectors, as a share of that without moves: [P, missions]."""
        found = np.zeros((len(numbers), self.missions))
        for i in range(self.missions):
            window, devices, share = (
                self.problem.sample_instance(rng),
                rng.choice(self.devices),
                rng.choice(self.shares),
            )
            system = replace(self.problem.system, devices=System.from_names(devices).devices, shares=(float(share),))
            trace = window.trace.part(window.begin - window.warm, window.end).head(window.warm + len(window))
            found[:, i] = [saved(weights, trace, window.warm, system) for weights in numbers]
        penalty: Array = self.decay * ((numbers - self.start()) ** 2).sum(axis=1, keepdims=True)
        return found - penalty

    def unflatten(self, numbers: Array) -> dict[str, Array]:
        return {"weights": numbers}

    def flatten(self, parts: Mapping[str, Any]) -> Array:
        return np.asarray(parts["weights"], np.float64)

    def policy(self, numbers: Array) -> "AdmissionPolicy":
        return AdmissionPolicy(numbers)


def saved(weights: Array, trace: Trace, begin: int, system: System) -> float:
    """Return the time saved from request `begin` on, as a share of that without moves."""
    in_place = idle_latency_us(trace.part(begin, len(trace)).requests, system.rules(trace).timing, -1)
    return 1.0 - measure(trace, system, LearnedAdmission(weights), begin).mean / float(in_place.mean())
