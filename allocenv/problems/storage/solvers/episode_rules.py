"""Simple rules that act in the environment, on one window at a time.

A planner knows the window's future, so it can pick the best rule in hindsight. Only `oracle_reuse` itself looks ahead.
"""

from collections import Counter
from collections.abc import Callable
from typing import TypeAlias

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray, Observation
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.rollout import Policy, PolicySolver, Rollout, rollout
from allocenv.core.solver import Solution, SolverOptions
from allocenv.problems.storage.instance_sets import Window
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.solvers.heuristics import ADMIT_5_PERCENT, ADMIT_ALL, AdmissionRule

REQUEST_SLOT = 0  # the other slots are candidates for migration
ORACLE_MIN_USES = (1, 2, 4, 8, 16, 32)

Action: TypeAlias = tuple[int, int]
Rule: TypeAlias = Callable[[Batch[Storage], Observation, np.random.Generator], Action]  # for a batch of one window


def serve_in_place(batch: Batch[Storage], obs: Observation, rng: np.random.Generator) -> Action:
    """Serve every request on the device of its first page, and migrate nothing."""
    device = int(obs.slot_bin[0, REQUEST_SLOT])
    if device >= 0 and _legal_devices(batch, REQUEST_SLOT)[device]:
        return REQUEST_SLOT, device
    return batch.problem.noop_action


def promote_candidates(batch: Batch[Storage], obs: Observation, rng: np.random.Generator) -> Action:
    """Migrate every candidate on a slower device to the fastest one, and serve requests in place."""
    on_slower_device = obs.slot_mask[0] & (obs.slot_bin[0] > 0)
    for slot in np.flatnonzero(on_slower_device).tolist():
        if slot != REQUEST_SLOT and _legal_devices(batch, slot)[0]:
            return slot, 0
    return serve_in_place(batch, obs, rng)


def selective_lru(admission: AdmissionRule) -> Rule:
    """Return a rule that serves admitted requests from the fastest legal device, and the others in place.

    A window has no record of sequential runs, so `admission.cutoff` has no effect.
    """

    def rule(batch: Batch[Storage], obs: Observation, rng: np.random.Generator) -> Action:
        model = batch.state.model
        requests = batch.problem.prepared_traces[int(batch.state.progress.trace_index[0])].requests
        first_page = requests.first_page[model.next_request[0]]

        has_enough_hits = model.accesses[0, first_page] >= admission.hits
        if has_enough_hits and (admission.probability >= 1 or rng.random() < admission.probability):
            return REQUEST_SLOT, int(_legal_devices(batch, REQUEST_SLOT).argmax())
        return serve_in_place(batch, obs, rng)

    return rule


RULES: dict[str, Rule] = {
    "in_place": serve_in_place,
    "lru": selective_lru(ADMIT_ALL),
    "lru_p05": selective_lru(ADMIT_5_PERCENT),
    "lru_4hit": selective_lru(AdmissionRule(hits=4)),
    "promote": promote_candidates,
}


def as_policy(rule: Rule, rng: np.random.Generator) -> Policy:
    """Return the rule as a policy for a batch of one window."""

    def policy(batch: Batch[Storage]) -> IntArray:
        return np.array([rule(batch, batch.observe(), rng)], np.int32)

    return policy


def as_solver(rule: Rule, name: str) -> PolicySolver:
    """Return a solver that follows the rule to the end of the window."""
    return PolicySolver(lambda problem, rng: as_policy(rule, rng), name)


def run_rule(
    problem: Storage, window: Window, rule: Rule, rng: np.random.Generator, max_steps: int | None = None
) -> Rollout:
    """Run a rule for one episode, or for at most `max_steps` steps."""
    (episode,) = rollout(problem, [window], as_policy(rule, rng), max_steps)
    return episode


def oracle_reuse(problem: Storage, window: Window, options: SolverOptions) -> Solution:
    """Return the best LRU plan that admits only pages with enough uses in the rest of the window."""
    start_time = perf_counter()
    later_uses = _count_later_uses(window)
    best = options.start

    for min_uses in ORACLE_MIN_USES:
        solver = as_solver(_admit_marked(window, later_uses >= min_uses), f"oracle_reuse, {min_uses} uses")
        best = solver(problem, window, options._replace(seconds=np.inf, start=best))
        if options.stop() or perf_counter() - start_time > options.seconds:
            break

    assert best is not None
    return best


def _count_later_uses(window: Window) -> LongArray:
    """For each request in the window, return the number of later requests with the same first page."""
    first_pages = window.trace.requests.first_page[window.begin : window.end].tolist()
    uses_left = Counter(first_pages)

    later_uses = np.zeros(len(first_pages), np.int64)
    for i, page in enumerate(first_pages):
        uses_left[page] -= 1
        later_uses[i] = uses_left[page]
    return later_uses


def _admit_marked(window: Window, is_admitted: BoolArray) -> Rule:
    """Return an LRU rule that admits exactly the marked requests in the window."""

    def rule(batch: Batch[Storage], obs: Observation, rng: np.random.Generator) -> Action:
        position = int(batch.state.model.next_request[0]) - window.begin
        if is_admitted[position]:
            return RULES["lru"](batch, obs, rng)
        return serve_in_place(batch, obs, rng)

    return rule


def _legal_devices(batch: Batch[Storage], slot: int) -> BoolArray:
    legal: BoolArray = batch.placement_mask(np.array([slot], np.int32))[0]
    return legal
