"""What a user's own rules see of a training, and how they bind its groups. See `core/rules/`."""

from collections.abc import Mapping
from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import UNPLACED
from allocenv.core.rules.support import EpisodeData, RuleSupport
from allocenv.problems.budget.instances.pool import Instance
from allocenv.problems.budget.model import ROLLOUTS, UPDATE, VALUE, State
from allocenv.problems.budget.reward import MIN_GROUP, OBJECTIVE_ROLLOUTS


class PoolFacts(NamedTuple):
    """A pool of P prompts, of which S are on offer, and V sizes of groups."""

    prompt_names: Annotated[Array, "[P] the ids of the prompts in the log that is the `source`, or else their keys"]
    source_of: Annotated[IntArray, "[P] the number of each prompt's data set"]
    n_groups: Annotated[IntArray, "[P] the groups that it has got, including any of this update"]
    n_mixed: Annotated[IntArray, "[P] those with both outcomes, in the updates that are finished"]
    offered: Annotated[LongArray, "[S] the prompts that are on offer in this update"]
    sizes: Annotated[LongArray, "[V] the rollouts of each size of group"]
    n_rollouts: Annotated[int, "the rollouts of all groups so far, unless the end of the budget has cut a group off"]
    budget: Annotated[int, "the tokens of the whole training, in mean rollouts; divide a sum by it"]
    progress: Annotated[float, "the share of the updates that are finished"]
    value: Annotated[float, "the total value of the groups of these updates"]


class PoolRules(RuleSupport):
    """The items are the offered prompts, and the places are the sizes of a group."""

    facts_class = PoolFacts
    axes = ("offered prompts", "sizes")

    def start_data(self, problem: Any, instance: Instance) -> EpisodeData:
        names = [problem.prompt_ids.get(key, str(key)) for key in instance.pool.keys.tolist()]
        return {"_prompt_names": np.array(names, np.str_), "_value": np.zeros(())}

    def step_data(self, state: State, row: int, data: EpisodeData) -> EpisodeData:
        """Take over the value once an update has ended. Before that, it would reveal the update's outcomes."""
        if state.alloc.n_held[row, UPDATE] > 0:
            return data
        return {**data, "_value": np.array(state.totals[row, VALUE])}

    def read(self, problem: Any, state: State, row: int, data: EpisodeData) -> PoolFacts:
        n_prompts, n_offered = state.n_prompts.item(row), state.alloc.n_items.item(row)
        offered = state.offered[row, :n_offered].copy()
        n_groups = state.beliefs.n_visits[row, :n_prompts].copy()
        n_groups[offered] += state.alloc.bin_of[row, :n_offered] != UNPLACED

        return PoolFacts(
            prompt_names=data["_prompt_names"],
            source_of=state.beliefs.source[row, :n_prompts].copy(),
            n_groups=n_groups,
            n_mixed=state.beliefs.n_mixed[row, :n_prompts].copy(),
            offered=offered,
            sizes=MIN_GROUP + np.arange(state.alloc.demand.shape[2]),
            n_rollouts=int(state.totals[row, ROLLOUTS]),
            budget=state.n_updates.item(row) * n_offered,
            progress=state.update.item(row) / state.n_updates.item(row),
            value=float(data["_value"]),
        )

    def shape(self, facts: PoolFacts) -> tuple[int, int]:
        return len(facts.offered), len(facts.sizes)

    def identity(self, instance: Instance) -> object:
        return instance.pool.keys, int(instance.seed)

    def reward_unit(self, problem: Any, state: State, row: int) -> float:
        return OBJECTIVE_ROLLOUTS / float(state.n_updates[row] * state.alloc.n_items[row])

    def obedient_solvers(self, problem: Any) -> tuple[str, ...]:
        return ("value_per_token",)

    def is_idle(self, state: State, row: int, actions: IntArray) -> bool:
        return bool(state.update.item(row) >= state.n_updates.item(row) or state.steps_left.item(row) <= 0)

    def foresight(self, state: State, row: int, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the whole progress, and the outcomes of this update's groups, as the built-in reward knows them."""
        n_offered = len(values["offered"])
        n_correct = state.group_correct[row, :n_offered]
        is_mixed = (n_correct > 0) & (n_correct < MIN_GROUP + state.alloc.variant_of[row, :n_offered])

        n_mixed = values["n_mixed"].copy()
        n_mixed[values["offered"]] += is_mixed & (state.alloc.bin_of[row, :n_offered] != UNPLACED)
        return {"progress": 1.0, "n_mixed": n_mixed, "value": state.totals.item(row, VALUE)}

    def forbidden_placements(self, problem: Any, pairs: BoolArray, slot: int) -> BoolArray:
        forbidden: BoolArray = pairs[slot] if slot < len(pairs) else np.zeros(pairs.shape[1], np.bool_)
        return forbidden
