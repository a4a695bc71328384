"""Expert episodes for imitation learning.

Some first follow the network's own choices, the roll-in. The expert then plans from the state that they have reached,
so the network also learns to recover from its own mistakes (DAgger: Ross et al., AISTATS 2011).
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray
from allocenv.core.batch import Batch
from allocenv.core.replay import replay
from allocenv.problems.registry import spec_of
from allocenv.utils.errors import UserError


class _Plan(NamedTuple):
    actions: IntArray  # [n, 2]
    rewards: Array  # [n]


_NO_PLAN = _Plan(np.zeros((0, 2), np.int32), np.zeros(0))


class ExpertEpisodes:
    """A batch of new episodes, each of which follows the expert's plan from the end of its roll-in.

    Args:
        batch: the environments to play in. Their problem must have an expert.
        rng: the generator for the instances, the roll-ins and the expert.
        rollin_prob: the probability that an episode has a roll-in, whose length is then uniformly random.
    """

    def __init__(self, batch: Batch, rng: np.random.Generator, rollin_prob: float) -> None:
        self.batch = batch
        self.rng = rng
        self.instances = [batch.problem.sample_instance(rng) for _ in range(batch.n)]
        batch.load(self.instances)

        has_rollin = rng.random(batch.n) < rollin_prob
        self.rollin_steps = np.where(has_rollin, rng.integers(0, batch.problem.max_steps, batch.n), 0)

        self.n_steps = 0
        self.ended = np.zeros(batch.n, np.bool_)
        self._plans: dict[int, _Plan] = {}  # row -> the expert's plan, starting where the roll-in ends

    @property
    def rolling_in(self) -> BoolArray:
        """The rows [B] that follow the network in this step."""
        return (self.n_steps < self.rollin_steps) & ~self.ended

    @property
    def all_ended(self) -> bool:
        """Whether every episode has ended."""
        return bool(self.ended.all())

    def next_actions(self, network_actions: IntArray | None) -> tuple[IntArray, BoolArray]:
        """Return the action of each row [B, 2], and whether it is the expert's [B].

        Args:
            network_actions: the network's actions, [B, 2]. Only needed while some row is rolling in.
        """
        rolling_in = self.rolling_in
        follows_expert = ~rolling_in & ~self.ended

        actions = np.tile(np.array(self.batch.problem.noop_action, np.int32), (self.batch.n, 1))
        if network_actions is not None:
            actions[rolling_in] = network_actions[rolling_in]

        for row in np.flatnonzero(follows_expert).tolist():
            if row not in self._plans:
                self._plans[row] = self._ask_expert(row)
            remaining = self._remaining_plan(row)
            if len(remaining.actions):
                actions[row] = remaining.actions[0]
        return actions, follows_expert

    def acceptable(self) -> BoolArray:
        """Return the slots [B, S] that count as the expert's choice in this step.

        The moves up to the plan's next reward or stop can often be made in any order, so all their slots are
        acceptable. Later moves are not: the agent should finish one macro-move before starting another. A stop is never
        reordered. If the problem has no stop action, the order itself must be learned, so only the next move counts.
        """
        problem = self.batch.problem
        stop_slot = problem.noop_action[0]
        acceptable = np.zeros((self.batch.n, problem.sizes.slots), np.bool_)

        for row in range(self.batch.n):
            plan = self._remaining_plan(row)
            slots = plan.actions[:, 0]
            if len(slots) == 0 or slots[0] == stop_slot:
                acceptable[row, stop_slot] = True
                continue

            if problem.may_stop:
                macro_move_ends = np.flatnonzero((plan.rewards > 0) | (slots == stop_slot))
                n_moves = macro_move_ends[0] + 1 if len(macro_move_ends) else len(slots)
            else:
                n_moves = 1
            acceptable[row, slots[:n_moves]] = True
            acceptable[row, stop_slot] = False
        return acceptable

    def returns(self) -> FloatArray:
        """Return the remaining reward of the expert's plan in each row, [B]."""
        return np.array([self._remaining_plan(row).rewards.sum() for row in range(self.batch.n)], np.float32)

    def step(self, actions: IntArray) -> None:
        """Carry out the actions [B, 2]."""
        outcome = self.batch.step(actions)
        self.n_steps += 1
        self.ended |= outcome.terminated | outcome.truncated

    def _remaining_plan(self, row: int) -> _Plan:
        plan = self._plans.get(row, _NO_PLAN)
        position = max(self.n_steps - self.rollin_steps[row], 0)
        return _Plan(plan.actions[position:], plan.rewards[position:])

    def _ask_expert(self, row: int) -> _Plan:
        """Return the expert's plan from the row's current state. Raises ValueError if it is malformed or illegal."""
        problem = self.batch.problem
        expert = spec_of(problem).expert
        assert expert is not None  # the agent has checked it

        instance = self.instances[row]
        if problem.has_snapshot:
            instance = problem.snapshot(instance, self.batch.state, row)
        actions, rewards = map(
            np.asarray, expert(problem, instance, problem.steps_left(self.batch.state, row), self.rng)
        )

        name = f"The expert of {type(problem).__name__}"
        if actions.size and (actions.shape != (len(actions), 2) or rewards.shape != (len(actions),)):
            shapes = f"{actions.shape} and {rewards.shape}"
            raise ValueError(f"{name}: expected actions [n, 2] and rewards [n], got {shapes}.")
        actions = actions.astype(np.int32).reshape(-1, 2)

        if self.n_steps == 0:
            refusal_reason = replay(problem, self.instances[row], actions).refused
            if refusal_reason:
                raise UserError(f"{name}: expected a legal plan, but {refusal_reason}.")
        return _Plan(actions, rewards)
