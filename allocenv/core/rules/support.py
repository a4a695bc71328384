"""`RuleSupport`, the record with which a built-in problem lets its subclasses change its rules.

A constraint forbids pairs of an *item* and a *place*, such as a VM and a machine. Unlike slots and placements, these
have no padding and no variants. Shapes: I items, N places, K kinds of items, S slots, L placements.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, NamedTuple

import numpy as np

from allocenv.core.rules.facts import Facts
from allocenv.core.types import Array, BoolArray, Instance, IntArray, State

#: What an episode keeps beside the simulator's state, by name: the names of its items, and the user's own data.
type EpisodeData = dict[str, Array]


class Gains(NamedTuple):
    """By how much each move would lower the user's cost: the sum of what its departure and its arrival gain."""

    leaving: Array  # [I]
    arriving: Array  # [K, N]
    kind_of: Array  # [I]
    best_placement: Array  # [I]  the legal one on another place that gains most, or -1
    best: Array  # [I]  its gain, or 0
    is_complete: bool  # whether the cost reads nothing that a move changes and that these estimates leave out


class RuleSupport(ABC):
    """All that the core must know about a problem to apply a user's rules. `state` is always the built-in one."""

    #: The NamedTuple that `read` returns. Its names are a promise to users, and its annotations are their reference.
    facts_class: ClassVar[type]
    #: What the items and the places are, in the plural.
    axes: ClassVar[tuple[str, str]]
    #: The shape and the meaning of each array that `read_proposals` returns.
    proposal_facts: ClassVar[Mapping[str, str]] = {}

    @abstractmethod
    def read(self, problem: Any, state: State, row: int, data: EpisodeData) -> Any:
        """Return copies of what the hooks see of a row. It must hold nothing that an agent may not know."""

    @abstractmethod
    def shape(self, facts: Any) -> tuple[int, int]:
        """Return the numbers of items and of places, given the result of `read`."""

    @abstractmethod
    def identity(self, instance: Instance) -> object:
        """Return arrays and numbers that tell instances apart, and that `resample_future` leaves as they are."""

    @abstractmethod
    def reward_unit(self, problem: Any, state: State, row: int) -> float:
        """Return the decrease in the built-in cost that earns a reward of 1."""

    @abstractmethod
    def obedient_solvers(self, problem: Any) -> tuple[str, ...]:
        """Return the heuristics that take only actions which the masks allow, and so obey a constraint."""

    @abstractmethod
    def is_idle(self, state: State, row: int, actions: IntArray) -> bool:
        """Return whether the row's action of these, [B, 2], is no step for `next_data`, as after an episode's end."""

    def read_proposals(self, problem: Any, state: State, row: int) -> dict[str, Array]:
        """Return what `s` also has for heuristics and features. It varies with the actions, so no rule sees it."""
        return {}

    def probe(self, instance: Instance) -> Instance:
        """Return an instance like this one whose first steps are typical, on which the hooks can be checked."""
        return instance

    def start_data(self, problem: Any, instance: Instance) -> EpisodeData:
        """Return what `read` needs besides the state. The names must begin with an underscore."""
        return {}

    def step_data(self, state: State, row: int, data: EpisodeData) -> EpisodeData:
        """Return that data after a step."""
        return data

    def refusal(self, problem: Any) -> str:
        """Return the sentences that say why the problem's parameters rule out its hooks; empty if they do not."""
        return ""

    def suits_training(self, problem_class: Any, source: object) -> bool:
        """Return whether a subclass should train on the source that a built-in config names."""
        return True

    # Constraints

    def forbidden_placements(self, problem: Any, pairs: BoolArray, slot: int) -> BoolArray:
        """Return the placements of a slot that forbidden pairs [I, N] rule out, [L]. By default, items are slots."""
        sizes = problem.sizes
        forbidden = np.zeros(sizes.placements, np.bool_)
        if slot < len(pairs):
            forbidden[: pairs.shape[1] * sizes.variants] = pairs[slot].repeat(sizes.variants)
        return forbidden

    def restrict_slots(self, problem: Any, state: State, row: int, pairs: BoolArray, slot_mask: BoolArray) -> None:
        """Remove the slots that have only forbidden placements from a row's `slot_mask`, [S]."""
        slot_mask[: len(pairs)] &= ~pairs.all(axis=1)

    def unmet_by(self, pairs: BoolArray) -> str:
        """Return what is expected of the forbidden pairs, [I, N], if they fail to meet it; otherwise nothing."""
        return ""

    def adapts(self, problem: Any) -> bool:
        """Return whether `adapt` has to be called after each step."""
        return False

    def adapt(self, problem: Any, state: State, row: int, pairs: BoolArray) -> None:  # noqa: B027
        """Revise what the problem has prepared for the next decision, such as the teams that it proposes."""

    # Other objectives

    def foresight(self, state: State, row: int, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the facts that the user's cost sees differently when it is turned into a reward.

        An agent with a low discount learns only from the reward of the decision itself. A mean so far would overcharge
        early decisions, and an outcome that is revealed later would be charged to another decision. At the end of an
        episode these values must equal the true ones, so that the return still follows the objective.
        """
        return {}

    def gains(
        self, problem: Any, state: State, row: int, facts: Facts, cost_of: Callable[[Facts], Array], pairs: BoolArray
    ) -> Gains | None:
        """Return what the moves would gain, given the user's cost and the forbidden pairs; None if that is unknown."""
        return None

    @property
    def estimates_gains(self) -> bool:
        """Whether `gains` may return any."""
        return type(self).gains is not RuleSupport.gains
