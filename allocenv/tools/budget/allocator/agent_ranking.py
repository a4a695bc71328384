"""Rank a trainer's prompts with an agent that was trained in the `budget` environment."""

import math
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import Array, FloatArray, Observation
from allocenv.problems.budget import observation
from allocenv.problems.budget.model import UPDATE
from allocenv.problems.budget.problem import Budget
from allocenv.utils.errors import UserError

if TYPE_CHECKING:
    from allocenv.agents.acting.agent import Agent

#: The allocator does not know when training ends, so the agent always sees the middle of an episode of one pass.
ASSUMED_PASSES_LEFT = 0.5


def load_agent(source: object) -> "Agent":
    """Return the agent. Raises UserError if it cannot be loaded, or was trained on another problem."""
    from allocenv.agents.loading.load import load  # needs the full installation

    agent = load(source)
    try:
        agent_priorities(agent, np.ones((1, len(observation.SLOT_FEATURES)), np.float32), n_chosen=1)
    except UserError as error:
        advice = "Expected an agent of `budget` itself, or none for the rule retry, which beats that of `budget/rounds`"
        raise UserError(f"{advice}. {error}") from None
    return agent


def agent_priorities(agent: "Agent", features: FloatArray, n_chosen: int) -> Array:
    """Return the priorities, [M], of prompts with these features, [M, F]: the earlier the agent picks one, the higher.

    The prompts are dealt out into offers of the size that agents train on, and the agent picks from all offers at once.
    """
    from allocenv.wrappers.conversion import as_dict
    from allocenv.wrappers.spaces import SLOT
    from allocenv.wrappers.two_step import NO_CHOICE

    problem = Budget()
    sizes = problem.sizes
    n_offers = math.ceil(len(features) / problem.offered)
    slot_of, offer_of = np.divmod(np.arange(len(features)), n_offers)

    obs = Observation.zeros(n_offers, sizes)
    obs.slots[offer_of, slot_of] = features
    obs.slots[:, -1, observation.IS_STOP_SLOT] = 1.0
    obs.slot_mask[offer_of, slot_of] = True
    obs.context[:, observation.PASSES_LEFT] = ASSUMED_PASSES_LEFT / observation.PASSES_SCALE
    first_stage: dict[str, Array] = {
        "stage": np.full((n_offers, 1), SLOT, np.int8),
        "chosen": np.full((n_offers, 1), NO_CHOICE, np.int32),
        "placements": np.zeros((n_offers, sizes.placements, sizes.placement_features), np.float32),
    }

    offers = np.arange(n_offers)
    priorities = np.full((n_offers, sizes.slots), -np.inf)
    n_picks = math.ceil(n_chosen / n_offers)

    for pick in range(n_picks):
        obs.bins[:, UPDATE, observation.FREE_SHARE] = 1.0 - pick / n_picks
        obs.context[:, observation.FREE_ROLLOUTS] = 1.0 - pick / n_picks
        slots, _ = agent.predict(as_dict(obs) | first_stage | {"action_mask": obs.slot_mask.astype(np.int8)})

        # An offer that has run out of prompts yields an arbitrary slot.
        priorities[offers, slots] = np.maximum(priorities[offers, slots], -pick)
        obs.slot_mask[offers, slots] = False
        obs.slot_bin[offers, slots] = UPDATE

    return priorities[offer_of, slot_of]
