"""The rule `look_ahead`: move the VM that gains most within a few moves, or that makes room for one that does.

`greedy` only makes moves with an immediate gain. This rule also makes moves that set up a later gain, using only the
agent's observation, so it is the baseline for agents to beat. On some clusters, `linear.py` has a better one.
"""

from dataclasses import dataclass

import numpy as np

from allocenv.core import Array, FloatArray, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.observation import FIRST_VIEW
from allocenv.core.problem.interface import with_interface
from allocenv.core.solving import clock
from allocenv.core.solving.replay import best_solution
from allocenv.core.solving.rollout import Policy, rollout
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.observation import arrays as columns
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import actions_of, moves_of
from allocenv.utils.errors import UserError

PRIORITY = 100.0  # a weight that outranks all tuned ones

MAX_BONUS = 0.5  # for `Completion`

# As a solver, the rule is the same whatever the agents observe.
_INTERFACE = {"observation": columns.FULL, "view": FIRST_VIEW}

# The costs that the counted clock charges
SECONDS_PER_STEP = 2e-4  # in addition to `Problem.step_seconds`
SECONDS_PER_KEPT_MOVE = 1e-4  # `Completion` repeats the move, and looks ahead from its machines again


@dataclass(frozen=True)
class LookAhead:
    """A policy that scores the VMs, then the targets of the best VM. It has the same shortlist as an agent.

    A VM scores the gain per move of its bundle, or the weighted room that it makes if that is more. A target scores
    twice the gain of the move. The other weights add to these; `python -m benchmarks.tuning.rules vm`
    tunes them all.

    Args:
        move_weight: preference for VMs that gain at once.
        room_weight: preference for VMs that make room for another one.
        blocker_weight: preference for VMs that make room for a blocker.
        offer_weight: preference for VMs that would gain if the rest of their bundle found room.
        size_weight: preference for small VMs, which fit into more gaps.
        fill_weight: preference for VMs that fill a remainder exactly.
        remainder_weight: preference for cells that the VM fills tightly.
        machine_weight: preference for full machines.
        other_weight: preference for targets on which the VM uses up another resource.
        spoil_weight: preference for cells that are not about to gain themselves.
        rival_weight: preference for machines that no other VM needs.
        stay_weight: preference for leaving the machine, which makes room on it.
    """

    move_weight: float = 0.3
    room_weight: float = 0.7
    blocker_weight: float = 0.3
    offer_weight: float = 0.1
    size_weight: float = 0.3
    fill_weight: float = 0.02
    remainder_weight: float = 0.5
    machine_weight: float = 0.1
    other_weight: float = 0.1
    spoil_weight: float = 0.3
    rival_weight: float = 0.1
    stay_weight: float = 0.1

    def __call__(self, batch: Batch, bonus: Array | float = 0.0) -> IntArray:
        """Return one action per row, [B, 2]. A `bonus` for each slot, [S], is added to its score."""
        if batch.state.obs_cache.is_plain:
            raise UserError(f"look_ahead reads the gains of observation={columns.FULL}, which this problem lacks.")

        obs = batch.observe()
        vm_scores = self.score_slots(obs.slots) + bonus
        vms = np.where(obs.slot_mask, vm_scores, -np.inf).argmax(axis=1).astype(np.int32)

        # Few placements are legal where VMs have many variants, so only those are scored.
        is_legal = batch.placement_mask(vms)
        rows, _ = legal = np.nonzero(is_legal)
        target_scores = np.full(is_legal.shape, -np.inf, np.float32)
        target_scores[legal] = self.score_placements(obs.slots[rows, vms[rows]], batch.placement_features(vms)[legal])

        return np.stack([vms, target_scores.argmax(axis=1)], axis=1, dtype=np.int32)

    def score_slots(self, slots: FloatArray) -> FloatArray:
        """Return the score of each VM, [B, S]."""
        bundle_gain = slots[..., columns.VM_BUNDLE_GAIN]
        room_gain = slots[..., columns.VM_ROOM_GAIN]
        scores: FloatArray = (
            np.maximum(
                bundle_gain, self.room_weight * room_gain + self.blocker_weight * slots[..., columns.VM_BLOCKER_GAIN]
            )
            + self.move_weight * slots[..., columns.VM_MOVE_GAIN]
            + self.offer_weight * slots[..., columns.VM_OFFER]
            - self.size_weight * slots[..., columns.VM_SIZE]
            + self.fill_weight * slots[..., columns.VM_FILLS_REMAINDER]
        )

        # The rule stops once only VMs are left whose move loses for nothing.
        only_loses = (bundle_gain < 0) & (room_gain == 0)
        scores -= PRIORITY * only_loses
        scores -= PRIORITY / 2 * slots[..., columns.IS_STOP_SLOT]
        return scores

    def score_placements(self, slot: FloatArray, placements: FloatArray) -> FloatArray:
        """Return the score of each target of the chosen VM, [B, N * V]."""
        scores: FloatArray = (
            2 * placements[..., columns.TOTAL_GAIN]
            - self.remainder_weight * placements[..., columns.TARGET_REMAINDER_AFTER]
            - self.machine_weight * placements[..., columns.TARGET_PM_FREE_AFTER]
            - self.other_weight * placements[..., columns.TARGET_OTHER_FREE_AFTER]
            - self.spoil_weight * placements[..., columns.TARGET_BUNDLE_GAIN]
            - self.rival_weight * placements[..., columns.TARGET_RIVAL_GAIN]
            - self.stay_weight * placements[..., columns.TARGET_IS_SOURCE]
        )
        return scores

    def solve(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        """Follow the rule for one episode; see `follow_rule`."""
        return follow_rule(self, "look_ahead", problem, instance, options)


def follow_rule(
    rule: Policy,
    name: str,
    problem: Problem,
    instance: Instance,
    options: SolverOptions,
    slowdown: float = 1.0,
    view: int = FIRST_VIEW,
) -> Solution:
    """Follow a rule for one episode or until the time is up, and drop trailing moves that do not pay off.

    The counted clock takes each step to last `slowdown` times as long as one of `look_ahead`. The rule reads
    the full observation in this `view`.
    """
    start_time = clock.tick()
    step_seconds = slowdown * (SECONDS_PER_STEP + problem.step_seconds(instance))

    def should_stop() -> bool:
        return options.stop() or clock.charge(step_seconds) - start_time > options.seconds

    (episode,) = rollout(with_interface(problem, _INTERFACE | {"view": view}), [instance], rule, stop=should_stop)
    returns = np.cumsum([0.0, *episode.rewards])
    best_prefix = episode.actions[: returns.argmax()]
    return best_solution(problem, instance, best_prefix, name, start_time, options.start)


class Completion:
    """Spends the rest of a plan's budget by the rule, with a random bonus for each VM so that the results differ."""

    def __init__(self, problem: VMRescheduling, cluster: Cluster, rng: np.random.Generator) -> None:
        self.problem = problem
        self.rng = rng
        self.step_seconds = SECONDS_PER_STEP + problem.step_seconds(cluster)

        # After the first observation, looking ahead only has to examine the machines that a plan changes.
        self.batch = Batch(with_interface(problem, _INTERFACE), 1)
        self.batch.load([cluster])
        self.batch.observe()
        self.start = self.batch.state_dict()

    def __call__(self, moves: Array, deadline: float) -> IntArray:
        """Return the moves [m, 3] that follow these legal ones, [n, 3], as far as it gets before the deadline."""
        problem = self.problem
        self.batch.load_state_dict(self.start)
        for action in actions_of(problem, moves):
            self.batch.step(action[None])
        clock.charge(SECONDS_PER_KEPT_MOVE * len(moves))

        rule = LookAhead()
        bonus = MAX_BONUS * self.rng.random() * self.rng.random(problem.sizes.slots)
        actions = []
        for _ in range(problem.max_moves - len(moves)):
            if clock.charge(self.step_seconds) > deadline:
                break
            actions.append(rule(self.batch, bonus))
            if self.batch.step(actions[-1]).terminated[0]:
                break
        return moves_of(problem, np.array(actions, np.int32).reshape(-1, 2))
