"""Planning solvers for the portfolio: simple rules run to the end of the window.

Planning knows the window's future, so the best rule is chosen in hindsight; no single rule looks ahead.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, cast

import numpy as np

from allocenv.core import Array, FloatArray, IntArray, Observation
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.rollout import Policy, PolicySolver, Rollout, rollout
from allocenv.core.solver import Solution, SolverOptions, SolverSpec
from allocenv.problems.storage.admission import (
    FEATURES,
    LearnedAdmission,
    shipped_weights,
)
from allocenv.problems.storage.instance_sets import Window
from allocenv.problems.storage.rules import System, Trace, idle_us
from allocenv.problems.storage.simulation import ADMISSIONS, Admission, measured
from allocenv.problems.storage.solvers.frequency import FrequencyPolicy

if TYPE_CHECKING:
    from allocenv.problems.storage.problem import Storage

Rule = Callable[[Batch, Observation, np.random.Generator], tuple[int, int]]  # the next action of row 0


def in_place(batch: Batch, seen: Observation, rng: np.random.Generator) -> tuple[int, int]:
    """Serve every request where its first page is, without migrations."""
    here = int(seen.slot_bin[0, 0])
    return (0, here) if here >= 0 and _legal(batch, 0)[here] else batch.problem.noop_action


def admitting(rule: Admission) -> Rule:
    """Return a rule that serves admitted requests from the fastest legal device, and the others in place.

    A window has no record of sequential runs, so `rule.cutoff` has no effect.
    """

    def act(batch: Batch, seen: Observation, rng: np.random.Generator) -> tuple[int, int]:
        problem, state = cast("Storage", batch.problem), batch.state
        page = problem.stages[int(state.window.trace[0])].requests.first[int(state.model.at[0])]
        admitted = state.model.accesses[0, page] >= rule.hits
        if admitted and (rule.probability >= 1 or rng.random() < rule.probability):
            return 0, int(_legal(batch, 0).argmax())
        return in_place(batch, seen, rng)

    return act


def promote(batch: Batch, seen: Observation, rng: np.random.Generator) -> tuple[int, int]:
    """Migrate every candidate on a slower device to the fastest one; serve requests in place."""
    for slot in np.flatnonzero(seen.slot_mask[0, 1:] & (seen.slot_bin[0, 1:] > 0)) + 1:
        if _legal(batch, int(slot))[0]:
            return int(slot), 0
    return in_place(batch, seen, rng)


def _legal(batch: Batch, slot: int) -> Any:
    return batch.placement_mask(np.array([slot], np.int32))[0]


RULES: dict[str, Rule] = {
    "in_place": in_place,
    **{name: admitting(rule) for name, rule in ADMISSIONS.items()},
    "lru_4hit": admitting(Admission(hits=4)),
    "promote": promote,
}


def following(rule: Rule, rng: np.random.Generator) -> Policy:
    """Return the policy of a rule, for a batch of one window."""
    return lambda batch: np.array([rule(batch, batch.observe(), rng)], np.int32)


def play(problem: "Storage", window: Window, rule: Rule, rng: np.random.Generator, steps: int | None = None) -> Rollout:
    """Return an episode, or its first steps, under a rule."""
    return rollout(problem, [window], following(rule, rng), steps)[0]


def _solver(name: str, rule: Rule) -> PolicySolver:
    return PolicySolver(lambda _, rng: following(rule, rng), name)


def oracle_reuse(problem: Any, instance: Window, options: SolverOptions) -> Solution:
    """Return the best LRU plan that admits only pages with enough uses in the rest of the window."""
    began = perf_counter()
    best = options.start
    for uses in REUSES:
        solver = _solver(f"oracle_reuse, {uses} uses", _used_again(instance, uses))
        best = solver(problem, instance, options._replace(seconds=np.inf, start=best))
        if options.stop() or perf_counter() - began > options.seconds:
            break
    assert best is not None
    return best


def _used_again(window: Window, uses: int) -> Rule:
    """Return LRU admission for requests whose first page is the first page of at least `uses` later requests."""
    first = window.trace.requests.first[window.begin : window.end]
    to_come = np.zeros(len(first), np.int64)
    seen: dict[int, int] = {}
    for i in range(len(first) - 1, -1, -1):
        to_come[i] = seen.get(int(first[i]), 0)
        seen[int(first[i])] = int(to_come[i]) + 1

    def rule(batch: Batch, seen: Observation, rng: np.random.Generator) -> tuple[int, int]:
        again = to_come[int(batch.state.model.at[0]) - window.begin]
        return RULES["lru" if again >= uses else "in_place"](batch, seen, rng)

    return rule


def frequency(problem: Any, instance: Window, options: SolverOptions) -> Solution:
    """Return the plan of the frequency rule, whose counts begin with the window's warm-up."""
    return PolicySolver(lambda *_: FrequencyPolicy(instance), "frequency")(problem, instance, options)


REUSES = (1, 2, 4, 8, 16, 32)
SOLVERS: dict[str, SolverSpec] = {
    **{name: SolverSpec(_solver(name, rule), "quick") for name, rule in RULES.items()},
    "oracle_reuse": SolverSpec(oracle_reuse, "none"),
}
ADMISSION_SOLVERS = {  # of mode `admission`
    "admission": SolverSpec(PolicySolver(lambda *_: AdmissionPolicy(shipped_weights())), "quick", learned=True),
    "frequency": SolverSpec(frequency, "quick"),
}


def expert(problem: "Storage", window: Window, steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return actions [n, 2] and rewards [n] of the next `steps` steps of `admission` or the best rule."""
    if problem.mode == "admission":
        (learned,) = rollout(problem, [window], AdmissionPolicy(shipped_weights()), steps)
        return learned.actions, learned.rewards
    played = [play(problem, window, rule, np.random.default_rng(0), steps) for rule in RULES.values()]
    best = min(played, key=lambda each: each.cost)
    return best.actions, best.rewards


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
                System.named(devices, (share,))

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
            system = replace(self.problem.system, devices=System.named(devices).devices, shares=(float(share),))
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
    in_place = idle_us(trace.part(begin, len(trace)).requests, system.rules(trace).timing, -1)
    return 1.0 - measured(trace, system, LearnedAdmission(weights), begin).mean / float(in_place.mean())


@dataclass(frozen=True)
class AdmissionPolicy:
    """The same decision in the environment, mode `admission`; without the limit on the excess."""

    weights: Array

    def __call__(self, batch: Batch) -> IntArray:
        admitted = batch.observe().slots[:, 0] @ self.weights > 0
        device = np.where(
            admitted & batch.placement_mask(np.zeros(batch.n, np.int32))[:, 0], 0, batch.problem.sizes.bins - 1
        )
        return np.stack([np.zeros(batch.n), device], axis=1).astype(np.int32)


def solvers_for(problem: "Storage") -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem, by name."""
    return SOLVERS | ADMISSION_SOLVERS if problem.mode == "admission" else SOLVERS
