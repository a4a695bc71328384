"""Planning solvers for the portfolio: simple rules run to the end of the window.

Planning knows the window's future, so the best rule is chosen in hindsight; no single rule looks ahead.
"""

from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Any, cast

import numpy as np

from allocenv.core import FloatArray, IntArray, Observation
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.comparison import MethodSpec
from allocenv.core.rollout import Policy, PolicySolver, Rollout, rollout
from allocenv.core.solver import Solution, SolverOptions, SolverSpec
from allocenv.problems.storage.instance_sets import Window
from allocenv.problems.storage.model import STAY
from allocenv.problems.storage.solvers.frequency import FrequencyPolicy
from allocenv.problems.storage.solvers.heuristics import (
    ADMISSIONS,
    HPS,
    AdmissionRule,
    FixedTarget,
    SelectiveLru,
    epoch_of,
    hindsight_tuned,
    tuned_before,
    tuned_cde,
)
from allocenv.problems.storage.solvers.learned_admission import AdmissionPolicy, shipped_weights

if TYPE_CHECKING:
    pass

if TYPE_CHECKING:
    from allocenv.problems.storage.problem import Storage

Rule = Callable[[Batch, Observation, np.random.Generator], tuple[int, int]]  # the next action of row 0


def in_place(batch: Batch, seen: Observation, rng: np.random.Generator) -> tuple[int, int]:
    """Serve every request where its first page is, without migrations."""
    here = int(seen.slot_bin[0, 0])
    return (0, here) if here >= 0 and _legal(batch, 0)[here] else batch.problem.noop_action


def admitting(rule: AdmissionRule) -> Rule:
    """Return a rule that serves admitted requests from the fastest legal device, and the others in place.

    A window has no record of sequential runs, so `rule.cutoff` has no effect.
    """

    def act(batch: Batch, seen: Observation, rng: np.random.Generator) -> tuple[int, int]:
        problem, state = cast("Storage", batch.problem), batch.state
        page = problem.prepared_traces[int(state.progress.trace_index[0])].requests.first_page[
            int(state.model.next_request[0])
        ]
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
    "lru_4hit": admitting(AdmissionRule(hits=4)),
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
    first = window.trace.requests.first_page[window.begin : window.end]
    to_come = np.zeros(len(first), np.int64)
    seen: dict[int, int] = {}
    for i in range(len(first) - 1, -1, -1):
        to_come[i] = seen.get(int(first[i]), 0)
        seen[int(first[i])] = int(to_come[i]) + 1

    def rule(batch: Batch, seen: Observation, rng: np.random.Generator) -> tuple[int, int]:
        again = to_come[int(batch.state.model.next_request[0]) - window.begin]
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


def solvers_for(problem: "Storage") -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem, by name."""
    return SOLVERS | ADMISSION_SOLVERS if problem.mode == "admission" else SOLVERS


def _of(module: str) -> Any:
    """Return a module of this folder."""
    return import_module(f"allocenv.problems.storage.solvers.{module}")


POLICIES = {
    "slow_only": MethodSpec(lambda *_: FixedTarget(STAY), "every page stays on the slowest device"),
    "lru": MethodSpec(
        lambda *_: SelectiveLru(ADMISSIONS["lru"]), "every page to the fastest device, least recently used out"
    ),
    "lru_p05": MethodSpec(
        lambda *_: SelectiveLru(ADMISSIONS["lru_p05"]), "LRU, 5 % of the requests admitted at random"
    ),
    "s3fifo": MethodSpec(
        lambda *_: _of("eviction").S3Fifo(), "every page to the fastest device, S3-FIFO says which leaves"
    ),
    "frequency": MethodSpec(
        lambda trace, *_: _of("frequency").FrequencyReplayer(trace),
        "admits pages that are used more often than the one that would leave, as TinyLFU does",
    ),
    "tuned_lru": MethodSpec(tuned_before, "selective LRU: the best setting on the first half", trained_before=True),
    "cde": MethodSpec(
        lambda trace, system, _: tuned_cde(trace, system),
        "hot or random writes up, cold sequential ones down",
        trained_before=True,
    ),
    "hps": MethodSpec(lambda trace, *_: HPS(epoch_of(trace)), "by epochs: pages used above a threshold"),
    "oracle_tuned_lru": MethodSpec(hindsight_tuned, "selective LRU: the best setting on the half it is judged on"),
    "oracle_cost_aware": MethodSpec(
        lambda trace, system, _: _of("eviction").cost_aware(trace, system),
        "the future known: pages used next, and often enough to pay for their move; tuned on the half it is judged on",
    ),
    "sibyl": MethodSpec(
        lambda *run: _of("sibyl_harmonia").Sibyl(*run),
        "Sibyl (ISCA 2022): C51 chooses each request's device, learning online",
        learned=True,
    ),
    "admission": MethodSpec(
        lambda *_: import_module("allocenv.problems.storage.solvers.learned_admission").LearnedAdmission(),
        "ours: admits requests whose pages are expected to save more than they cost, learning their reuse online",
        learned=True,
    ),
    "foresight": MethodSpec(
        lambda *run: _of("foresight").Foresight.taught(*run),
        "ours: values learned on the first half and online, rules in shadows",
        learned=True,
        trained_before=True,
    ),
    "harmonia": MethodSpec(
        lambda *run: _of("sibyl_harmonia").Harmonia(*run),
        "Harmonia (2025): one Q-network places, one migrates, learning online",
        learned=True,
    ),
}
