"""Beam search with a two-stage network: its policy proposes the decisions, and its critic ranks the partial plans.

A child is ranked before its step is taken, by its parent's predicted return and by its *gap* in log-probability to the
most likely decision. So the network sees only one state for each place in the beam. The first place always follows the
most likely actions, and the result is therefore no worse than the agent's own episode.

Shapes: B plans in the beam, n children.

Source: Kool et al., "Deep policy dynamic programming for vehicle routing problems", CPAIOR 2022, section 3, for a beam
that a policy guides and that merges equal states.
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.agents.acting.stop_rule import mask_unlikely_stop
from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.agents.two_stage.decoding import Scores, TwoStagePolicy
from allocenv.agents.two_stage.solver import SECONDS_PER_STEP, Trajectory, row_seconds
from allocenv.core import Array, FloatArray, Instance, IntArray, LongArray, Problem
from allocenv.core.arrays import named_arrays
from allocenv.core.batch import Batch
from allocenv.core.problem.work import WorkTally, missing_of
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.jit import kernel
from allocenv.jit.random import GOLDEN_GAMMA, scramble
from allocenv.wrappers.spaces import stop_rule_of

N_SLOTS = 4  # tried in each state
N_PLACEMENTS = 2  # the placements that are tried for each chosen slot
TIE = 1e-5  # actions whose logits are this close are taken to be symmetric, and only one of them is tried

GAP_COST = 0.1  # the reward that a child is taken to lose for each nat of its gap
GAP_MEMORY = 0.3  # a child inherits this share of its parent's gap, in case the critic has missed the damage
RETURN_TOLERANCE = 1e-4

MAX_WIDTH = 512
MAX_STATE_BYTES = 100e6  # the memory for the states of the whole beam
SPARE_STEPS = 0.5  # the time that is held back, since the width can only follow the time of the step before
RESERVE = 0.1  # the share of a wall-time limit that is held back too, if an unfinished plan is worth nothing


class PartialPlans(NamedTuple):
    """Partial plans of equal length."""

    actions: IntArray  # [B, steps, 2]
    returns: Array  # [B]  the rewards so far, in the unit of the critic
    gaps: Array  # [B]
    keys: LongArray  # [B]  equal for plans that lead to equivalent states

    def take(self, rows: Array) -> PartialPlans:
        return PartialPlans._make(column[rows] for column in self)


class Beam:
    """A beam search on one instance. Call `advance` until `is_finished`.

    Attributes:
        best: the best valid plan so far. Its objective is infinite if there is none.
        n_repeats: the number of plans that the latest step has dropped, since others had reached the same state.
    """

    def __init__(self, policy: TwoStagePolicy, problem: Problem, instance: Instance) -> None:
        self.policy = replace(policy, _scorer=None)  # a scorer must not be shared between threads
        self.problem = problem
        self.batch = Batch(problem, 1)
        self.batch.load([instance])
        self.plans = PartialPlans(np.zeros((1, 0, 2), np.int32), np.zeros(1), np.zeros(1), np.zeros(1, np.int64))
        self.is_finished = False
        self.n_repeats = 0
        self._tally = WorkTally()
        self._all_work = self._missing().item()

        self.best = Trajectory(np.inf, self.plans.actions[0])
        self._best_return = -np.inf
        if problem.may_stop:
            self._keep_if_best(0)

    def advance(self, width: int) -> None:
        """Extend the plans by one decision, and keep the best `width` of the results that go on."""
        parents, children, ranks = self._children(self.policy.score(self.batch))
        if len(parents) == 0:
            self.is_finished = True
            return

        order = np.argsort(-ranks, kind="stable")
        _, first_of_each_key = np.unique(children.keys[order], return_index=True)
        chosen = order[np.sort(first_of_each_key)[:width]]

        self.plans = children.take(chosen)
        self.batch = self.batch.take(parents[chosen])
        missing_before = self._missing()
        outcome = self.batch.step(self.plans.actions[:, -1])
        self._tally.add(missing_before, self._missing())
        self.plans.returns[:] += outcome.rewards / self.policy.reward_scale

        for row in np.flatnonzero(~outcome.illegal & (outcome.terminated | self.problem.may_stop)).tolist():
            self._keep_if_best(row)

        running = np.flatnonzero(~(outcome.terminated | outcome.truncated | outcome.illegal))
        running = self._without_repeats(running)
        self.is_finished = len(running) == 0
        if 0 < len(running) < len(chosen):
            self.plans = self.plans.take(running)
            self.batch = self.batch.take(running)

    def _without_repeats(self, rows: Array) -> Array:
        """Return those of the rows whose state differs from that of all before them."""
        keys = self.problem.state_keys(self.batch.state)
        if keys is None:
            return rows

        first_rows = {keys[row].tobytes(): row for row in rows[::-1]}
        self.n_repeats = len(rows) - len(first_rows)
        return np.sort(list(first_rows.values()))

    def _children(self, scores: Scores) -> tuple[Array, PartialPlans, Array]:
        """Return the parent [n] of each child worth a try, the children before their rewards, and their ranks [n]."""
        mask_unlikely_stop(scores.slot_logits, stop_rule_of(self.problem))
        actions, gaps = likely_actions(scores)

        may_improve = self.plans.returns + scores.return_bounds > self._best_return + RETURN_TOLERANCE
        parents, columns = np.nonzero(np.isfinite(gaps) & may_improve[:, None])
        actions = actions[parents, columns]

        before = self.plans.take(parents)
        children = PartialPlans(
            actions=np.concatenate([before.actions, actions[:, None]], axis=1),
            returns=before.returns,
            gaps=gaps[parents, columns] + GAP_MEMORY * before.gaps,
            keys=self._keys(parents, actions),
        )

        ranks = children.returns + self._returns_to_come(scores)[parents] - GAP_COST * children.gaps
        ranks[:1] = np.inf  # the most likely action of the first plan
        return parents, children, ranks

    def _returns_to_come(self, scores: Scores) -> Array:
        """Return the rewards that each plan is predicted to earn from now on, [B].

        A critic of centred rewards leaves out the average reward of the work that is left, and a plan that has waited
        has more of that. As in training, the average is that of the steps so far.
        """
        if not (self.policy.is_centred_by_waits and self._tally.shows_waits):
            return scores.values()

        missing = self._missing()
        average_reward = self.plans.returns.sum() / max((self._all_work - missing).sum(), 1)
        returns: Array = scores.values() + average_reward * missing
        return returns

    def _missing(self) -> LongArray:
        return missing_of(self.batch.state, self.batch.n)

    def _keys(self, parents: Array, actions: IntArray) -> LongArray:
        """Return the children's keys. A sum of hashes does not depend on the order of the decisions."""
        decision_keys = self.problem.decision_keys(self.batch.state, parents.astype(np.int32), actions)
        if decision_keys is None:
            return np.arange(len(parents))

        keys: LongArray = self.plans.keys[parents]
        _add_hashes(np.ascontiguousarray(decision_keys, np.int64), keys.view(np.uint64))
        return keys

    def _keep_if_best(self, row: int) -> None:
        objective = self.problem.cost(self.batch.state, row)
        if objective < self.best.objective:
            self.best = Trajectory(objective, self.plans.actions[row])
            self._best_return = self.plans.returns[row]


class BeamSolver(NamedTuple):
    """A solver that runs one beam search, as wide in each step as the time left allows.

    Args:
        policy: a policy whose network has learned its values.
        name: the solver name reported in `Solution.found_by`.
        max_width: the largest number of plans. Without a time limit, the beam has this width throughout.
    """

    policy: TwoStagePolicy
    name: str = "two_stage_beam"
    max_width: int = MAX_WIDTH

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        start_time = clock.now()
        beam = Beam(self.policy, problem, instance)
        seconds_per_row = row_seconds(self.policy.network, problem, instance)
        steps_left = problem.expected_steps(instance)

        state_bytes = sum(array.nbytes for _, array in named_arrays(beam.batch.state))
        width = max_width = self.max_width
        if options.seconds < np.inf:
            max_width = np.clip(MAX_STATE_BYTES / state_bytes, 1, max_width)
            width = min(N_SLOTS, max_width)
        share = 1.0 if problem.may_stop or clock.is_counted() else 1.0 - RESERVE

        while not beam.is_finished and not options.stop():
            n_rows = beam.batch.n + beam.n_repeats
            step_start = clock.now()
            beam.advance(round(width))
            now = clock.charge(SECONDS_PER_STEP + n_rows * seconds_per_row)

            # Under the counted clock, an episode always ends, as in `PolicySolver`.
            seconds_left = options.seconds - (now - start_time)
            if seconds_left <= 0 and not clock.is_counted():
                break

            steps_left = max(steps_left - 1, 1)
            allowed_seconds = (share * options.seconds - (now - start_time)) / (steps_left + SPARE_STEPS)
            width = np.clip(n_rows * allowed_seconds / (now - step_start), 1, max_width)

        if options.start is not None and options.start.objective <= beam.best.objective:
            return options.start
        return Solution(beam.best.actions, beam.best.objective, found_by=self.name, seconds=clock.now() - start_time)


def likely_actions(scores: Scores) -> tuple[IntArray, Array]:
    """Return k likely actions of each row, [B, k, 2], and their gaps [B, k], which are infinite for padding.

    The gap is the log-probability that an action gives up against the best one, summed over both stages.
    """
    slots, slot_gaps = _best_distinct(scores.slot_logits, N_SLOTS)
    placement_logits = np.stack([scores.placement_logits(column.copy()) for column in slots.T], axis=1)
    placements, placement_gaps = _best_distinct(placement_logits.reshape(slots.size, -1), N_PLACEMENTS)

    actions = np.column_stack([slots.repeat(N_PLACEMENTS), placements.ravel()])
    gaps = slot_gaps.reshape(-1, 1) + placement_gaps
    return actions.reshape(len(slots), -1, 2), gaps.reshape(len(slots), -1)


def _best_distinct(logits: FloatArray, n_options: int) -> tuple[IntArray, Array]:
    """Return the options with the highest distinct logits in each row, and how far each is below the first."""
    options = np.empty((len(logits), n_options), np.int32)
    best_logits = np.empty(options.shape)
    for rank in range(n_options):
        options[:, rank] = logits.argmax(axis=1)
        best_logits[:, rank] = logits.max(axis=1)
        logits = np.where(logits < best_logits[:, rank, None] - TIE, logits, FORBIDDEN)

    return options, np.where(best_logits > FORBIDDEN / 2, best_logits[:, :1] - best_logits, np.inf)


@kernel
def _add_hashes(keys: LongArray, sums: Array) -> None:
    """Add a hash of each row of integers [n, k] to `sums` [n], mixed so that sums of different hashes differ."""
    for row in range(keys.shape[0]):
        bits = np.uint64(0)
        for column in range(keys.shape[1]):
            bits = scramble(bits + np.uint64(keys[row, column]) + GOLDEN_GAMMA)
        sums[row] += bits
