"""One episode in a state of its own, in which the masks are checked against each other and against the dynamics."""

from collections.abc import Callable

import numpy as np

from allocenv.checker.decision_keys import check_decision_keys
from allocenv.checker.findings import ProblemError, fault, has_default_step
from allocenv.checker.graph import check_decisions, slots_with_decisions
from allocenv.checker.rows import Rows
from allocenv.core import BoolArray, Instance, Observation, Outcome, Problem
from allocenv.core.graph.graph import Graph
from allocenv.core.problem.episode import EpisodeProblem

#: Chooses one of the indices at which a mask is True.
type Choice = Callable[[BoolArray], int]

SLOTS_PER_STEP = 4  # of both the offered and the other slots, so many have their placements checked
GRAPH_SLOTS_PER_STEP = 8  # have their decisions in the graph compared with their placements
STEPS_PER_KEY_CHECK = 3
BOUND_TOLERANCE = 1e-4  # relative to the return

SLOT_MASK_ADVICE = "Set `out.slot_mask[row, slot]` exactly where `placement_mask` allows a placement of that slot"


class CheckedEpisode:
    """An episode of legal actions, on a state of one row that no other episode has used.

    Args:
        problem: the problem to check.
        instance: the instance to start from.
        choose: the way in which slots and placements are chosen.
        rng: the generator that samples further actions to check.

    Attributes:
        is_stuck: whether the only slot has had no legal placement, so that the episode can only be cut off.
    """

    def __init__(self, problem: Problem, instance: Instance, choose: Choice, rng: np.random.Generator) -> None:
        self.problem = problem
        self.choose = choose
        self.rng = rng

        self.rows = Rows(problem)
        self.rows.reset_row(0, instance)
        self._trial = Rows(problem)  # a copy, for actions that the episode does not take

        self.first_cost = self.rows.cost(0)
        self.n_steps = 0
        self.total_reward = 0.0
        self.is_stuck = False
        self._return_limit = np.inf  # the lowest that the graph's bounds have promised for the whole episode

    def next_action(self, obs: Observation) -> tuple[int, int]:
        """Check the masks of the current state, and return a legal action; `noop_action` if the episode is stuck."""
        slot_mask = obs.slot_mask[0]
        if self.n_steps == 0:
            self._check_start()
        if not slot_mask.any():
            raise self._no_legal_slot()

        slot = self.choose(slot_mask)
        mask = self._placements(slot)
        self.is_stuck = len(slot_mask) == 1 and self.n_steps > 0 and not mask.any()
        if self.is_stuck:
            return self.problem.noop_action

        other_slots = [*self._sample(slot_mask, SLOTS_PER_STEP), *self._sample(~slot_mask, SLOTS_PER_STEP)]
        for checked_slot in dict.fromkeys([slot, *other_slots]):
            self._check_slot(checked_slot, is_offered=bool(slot_mask[checked_slot]))

        placement = self.choose(mask)
        if has_default_step(self.problem):
            self._check_act(slot, placement, holder=int(obs.slot_bin[0, slot]))
        else:
            self._check_step_refuses(slot)
            self._check_step_refuses(int(self.rng.integers(len(slot_mask))))
        return slot, placement

    def step(self, action: tuple[int, int]) -> Outcome:
        """Apply the result of `next_action`."""
        outcome = self.rows.step([action])
        is_dead_end = outcome.terminated[0] and isinstance(self.problem, EpisodeProblem)
        if outcome.illegal[0] and not (self.is_stuck or is_dead_end):
            raise self._step_disagrees(action, "refuses", "allows")

        self.n_steps += 1
        self.total_reward += float(outcome.rewards[0])
        self._check_length(outcome)
        if outcome.terminated[0] or outcome.truncated[0]:
            self._check_return()
        return outcome

    def check_graph(self, slot_mask: BoolArray) -> Graph:
        """Check the decisions of the current graph against the masks, and return it."""
        problem = self.problem
        graph = self.rows.graph()
        if not problem.shapes_reward:  # otherwise, no agent gets the bounds
            self._return_limit = min(self._return_limit, self.total_reward + float(graph.return_bounds[0]))

        is_suspect = slots_with_decisions(graph, len(slot_mask)) != slot_mask
        for slot in (*self._sample(is_suspect, 1), *self._sample(slot_mask, GRAPH_SLOTS_PER_STEP)):
            is_allowed = self._placements(slot) & slot_mask[slot]
            if problem.has_stop_slot and slot == problem.noop_action[0]:
                is_allowed &= np.arange(len(is_allowed)) == problem.noop_action[1]
            check_decisions(problem, graph, slot, is_allowed, self._when)
        return graph

    def check_keys(self) -> None:
        """Check the decision keys of short plans from the current state. That is slow, so most steps go without."""
        if self.n_steps % STEPS_PER_KEY_CHECK == 0:
            check_decision_keys(self.rows, self._trial, self.rng)

    @property
    def _when(self) -> str:
        return f"after step {self.n_steps}" if self.n_steps else "at the start"

    def _placements(self, slot: int) -> BoolArray:
        mask: BoolArray = self.rows.placement_mask([slot])[0]
        return mask

    def _sample(self, mask: BoolArray, n_indices: int) -> list[int]:
        indices: list[int] = self.rng.permutation(np.flatnonzero(mask))[:n_indices].tolist()
        return indices

    def _check_start(self) -> None:
        problem = self.problem
        if has_default_step(problem) and self.rows.is_over(0):
            advice = "Return False until nothing is left to decide, and let `reset_row` start with something to decide"
            raise fault(problem, "is_over", "it is true at the start of an episode", advice)

        if problem.may_stop:
            self._trial.copy_from(self.rows)
            if self._trial.step([problem.noop_action]).illegal[0]:
                seen = f"the action {problem.noop_action} is illegal at the start, although `may_stop` is set"
                raise fault(problem, "noop_action", seen, "Return the action that stops, and allow it in both masks")

    def _no_legal_slot(self) -> ProblemError:
        """Return the error for an empty `slot_mask`, with the blame on the method that contradicts the others."""
        problem = self.problem
        if any(self._placements(slot).any() for slot in range(problem.sizes.slots)):
            return fault(problem, "observe", f"no slot is legal in `slot_mask` {self._when}", SLOT_MASK_ADVICE)

        if self.n_steps == 0:
            advice = "Write the legal placements into `out[row]`, and their slots into `slot_mask` in `observe`"
            return fault(problem, "placement_mask", "no action is legal at the start", advice)

        method = "is_over" if has_default_step(problem) else "step"
        seen = f"the episode goes on {self._when}, but no slot is legal"
        return fault(problem, method, seen, "End the episode as soon as no action is left")

    def _check_slot(self, slot: int, is_offered: bool) -> None:
        has_placement = self._placements(slot).any()
        if is_offered and not has_placement:
            seen = f"`slot_mask` offers slot {slot} {self._when}, but `placement_mask` gives it no legal placement"
            raise fault(self.problem, "observe", seen, SLOT_MASK_ADVICE)

        if has_placement and not is_offered and not self.problem.shortlists_slots:
            seen = f"it allows a placement of slot {slot} {self._when}, but `observe` leaves it out of `slot_mask`"
            raise fault(self.problem, "placement_mask", seen, "Let both masks apply the same conditions")

    def _check_act(self, slot: int, placement: int, holder: int) -> None:
        """Call the parts of the default `step` one by one, so that a fault is blamed on the right one."""
        trial = self._trial
        trial.copy_from(self.rows)
        trial.act(0, slot, placement)
        trial.cost(0)
        trial.is_over(0)

        stays_in_its_bin = placement // self.problem.sizes.variants == holder
        if self.problem.may_stop or stays_in_its_bin or trial.differences(0, self.rows):
            return

        # An action that passes, such as rejecting an item, is sound if the count of steps ends the episode.
        for steps in range(self.n_steps + 1, self.problem.max_steps + 1):
            trial.arrays["steps"][0] = steps
            if trial.is_over(0):
                return

        seen = f"it changes nothing for the action {(slot, placement)} {self._when}, which `placement_mask` allows"
        raise fault(self.problem, "act", seen, "Change the state's arrays in place, or mask the action")

    def _check_step_refuses(self, slot: int) -> None:
        for placement in self._sample(~self._placements(slot), 1):
            self._trial.copy_from(self.rows)
            if not self._trial.step([(slot, placement)]).illegal[0]:
                raise self._step_disagrees((slot, placement), "accepts", "forbids")

    def _step_disagrees(self, action: tuple[int, int], step_verb: str, mask_verb: str) -> ProblemError:
        if has_default_step(self.problem):  # which has only asked for the mask again
            advice = "Compute it from the state alone, without random numbers"
            return fault(self.problem, "placement_mask", "it gives two results for the same state", advice)

        seen = f"it {step_verb} the action {action} {self._when}, which `placement_mask` {mask_verb}"
        return fault(self.problem, "step", seen, "Set `out.illegal[row]` by the same conditions as the mask")

    def _check_return(self) -> None:
        excess = self.total_reward - self._return_limit
        if excess > BOUND_TOLERANCE * (1 + abs(self.total_reward)):
            seen = f"the rest of an episode has brought {excess:.3g} more reward than `return_bounds` allowed"
            raise fault(self.problem, "write_graph", seen, "Write a bound that no policy exceeds, or leave it infinite")

    def _check_length(self, outcome: Outcome) -> None:
        problem = self.problem
        if outcome.terminated[0] or self.is_stuck:
            return

        if outcome.truncated[0] and not problem.may_stop:
            method = "is_over" if has_default_step(problem) else "step"
            seen = f"an episode is cut off after {self.n_steps} legal actions, before `{method}` has ended it"
            advice = f"Raise `max_steps` or mend `{method}`. If an episode need not be finished, set `may_stop = True`"
            raise fault(problem, "max_steps", seen, advice)

        if not outcome.truncated[0] and self.n_steps >= problem.max_steps:
            seen = f"an episode goes on after `max_steps`, {problem.max_steps} steps"
            raise fault(problem, "step", seen, "Set `out.terminated[row]` or `out.truncated[row]` by then")
