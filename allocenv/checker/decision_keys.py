"""The check that plans with the same `decision_keys` are equally good, so that a beam may drop all but one."""

from typing import NamedTuple

import numpy as np

from allocenv.checker.findings import fault
from allocenv.checker.rows import Rows, are_close

PLAN_LENGTH = 2


class ShortPlan(NamedTuple):
    """Legal actions, their keys in sorted order, and the cost that they lead to."""

    actions: list[tuple[int, int]]
    keys: list[list[int]]
    cost: float


def check_decision_keys(start: Rows, trial: Rows, rng: np.random.Generator) -> None:
    """Compare a random plan from a state of one row with its reverse, and with another. `trial` is overwritten."""
    plan = _play(start, trial, rng, [])

    for other in (_play(start, trial, rng, plan.actions[::-1]), _play(start, trial, rng, [])):
        if plan.keys == other.keys and not are_close(plan.cost, other.cost):
            costs = f"{plan.cost:g} and {other.cost:g}"
            seen = f"the plans {plan.actions} and {other.actions} have the same keys, but the costs {costs}"
            advice = "Let a key hold all that a decision's effect depends on, or return None if the order matters"
            raise fault(start.problem, "decision_keys", seen, advice)


def _play(start: Rows, trial: Rows, rng: np.random.Generator, preferred: list[tuple[int, int]]) -> ShortPlan:
    """Take the preferred actions as far as they are legal, and otherwise random ones."""

    def choose(legal: list[int], preference: int | None) -> int:
        return preference if preference in legal else int(rng.choice(legal or [0]))

    trial.copy_from(start)
    actions = []
    keys = []
    for step in range(PLAN_LENGTH):
        preferred_slot, preferred_placement = preferred[step] if step < len(preferred) else (None, None)
        slot = choose(np.flatnonzero(trial.observe().slot_mask).tolist(), preferred_slot)
        placements = np.flatnonzero(trial.placement_mask([slot])).tolist()
        action = (slot, choose(placements, preferred_placement))

        key = trial.decision_keys([action]) if placements else None
        if key is None:
            break

        actions.append(action)
        keys.append(key[0].tolist())
        outcome = trial.step([action])
        if outcome.terminated[0] or outcome.truncated[0]:
            break
    return ShortPlan(actions, sorted(keys), trial.cost(0))
