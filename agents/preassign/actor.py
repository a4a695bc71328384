"""The pre-assign network as an agent that acts on observations."""

from functools import partial
from typing import NamedTuple

import numpy as np
import torch

from allocenv.agents.acting import Agent, Observations
from allocenv.agents.preassign.network import PreassignNetwork
from allocenv.agents.preassign.observation import RawObservation, Rounds
from allocenv.agents.preassign.plans import Plans
from allocenv.agents.preassign.teams import assign_candidates, select_teams
from allocenv.core import Array, LongArray
from allocenv.wrappers.two_step import SLOT

FIXED_SEED = 0


class Memory(NamedTuple):
    """The `state` of `predict`, which updates it in place."""

    plans: Plans
    generators: list[torch.Generator]  # one per row, so that an episode does not depend on those beside it
    shapes: tuple[tuple[int, ...], ...]  # of the observed slots and bins


class PreassignActor(Agent):
    """Agent that decides every round `tries` times and sends the teams with the highest net value.

    One try takes the most likely choices; the others are sampled, from the same seed in every episode. With
    `deterministic=False` there is a single sampled try, and each episode draws its seed from torch.

    Without its `state` it decides anew in every call. That is slower and uses other samples, but scores about the same.
    """

    def __init__(self, network: PreassignNetwork, tries: int) -> None:
        super().__init__("preassign")
        self.network = network
        self.tries = tries

    def act(
        self, obs: Observations, state: Memory | None, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, Memory]:
        raw = RawObservation(obs)
        shapes = (obs["slots"].shape, obs["bins"].shape)
        if state is None or state.shapes != shapes:
            state = Memory(Plans(raw), [torch.Generator().manual_seed(FIXED_SEED) for _ in raw.step], shapes)

        chooses_slot = obs["stage"][:, 0] == SLOT
        starts = chooses_slot & ((raw.step == 0) | (raw.step < state.plans.step))
        if episode_start is not None:
            starts |= np.asarray(episode_start, np.bool_)
        state.plans.forget(starts)
        for row in np.flatnonzero(starts):
            state.generators[row].manual_seed(FIXED_SEED if deterministic else _draw_seed(torch.default_generator))

        pairs = state.plans.actions(raw, partial(self._decide, state.generators, deterministic))
        choices = np.where(chooses_slot, pairs[:, 0], pairs[:, 1])

        # The caller may have taken another slot than the one proposed, for instance to explore.
        mask = obs["action_mask"]
        return np.where(mask[np.arange(len(mask)), choices], choices, mask.argmax(axis=1)), state

    @torch.inference_mode()
    def _decide(
        self, generators: list[torch.Generator], deterministic: bool, rows: LongArray, rounds: Rounds
    ) -> LongArray:
        """Return the task of each entity in the best try of each round: [D, M]."""
        greedy = torch.arange(self.tries) == 0 if deterministic else torch.tensor([False])

        assignments = []
        for index, row in enumerate(rows):
            generator = torch.Generator().manual_seed(_draw_seed(generators[row]))
            tries = rounds.take(np.full(len(greedy), index))
            choice = assign_candidates(self.network, tries, greedy, generator)
            teams = select_teams(self.network, tries, choice, greedy, generator)
            assignments.append(teams.assignment[teams.net.argmax()].numpy())
        return np.stack(assignments)


def _draw_seed(generator: torch.Generator) -> int:
    return int(torch.randint(2**31, (), generator=generator))
