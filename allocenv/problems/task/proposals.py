"""The dynamics with whole teams as actions (`action="team"`): send the team proposed for an open task, or wait.

Finding the cheapest team is a covering problem, which branch and bound solves better than a network does. The agent
only has to learn which team to send first, and when a cheaper one is worth waiting for. `teams/rounds.py` builds
the teams, at the constant prices of `teams/prices.py`.

The action (t, t) sends the team for task bin t. If t is the index after the last bin, the action waits.
"""

from typing import Annotated, NamedTuple

from allocenv.core import Array, BoolArray, FloatArray, IntArray, Outcome
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.model import advance, commit, value_at
from allocenv.problems.task.params import Params
from allocenv.problems.task.reward import end_team_step, forecast, team_reward
from allocenv.problems.task.state import NO_BIN, OPEN, Shape, State, row_params
from allocenv.problems.task.teams.features import N_FEATURES
from allocenv.problems.task.teams.prices import plain_prices, round_prices
from allocenv.problems.task.teams.rounds import begin_round, prepare_team, reserve_team
from allocenv.problems.task.teams.scratch import Scratch
from allocenv.problems.task.teams.simplex import Workspace


@by_address
class Proposals(NamedTuple):
    """The proposed teams of B rows. Their members are in `Scratch.team`."""

    is_legal: Annotated[BoolArray, "B T"]  # a team is proposed: it is profitable and finishes within the horizon
    features: Annotated[FloatArray, "B T F"]  # see `teams/features.py`; 0 where no team is proposed


def empty_proposals(n_rows: int, shape: Shape) -> Proposals:
    """Return arrays without proposals."""
    return allocate_arrays(Proposals, B=n_rows, T=shape.bins, F=N_FEATURES)


@kernel
def propose(
    params: Params,
    state: State,
    lp: Workspace,
    scratch: Scratch,
    proposals: Proposals,
    coefficients: Array,
    row: int,
    sent_bin: int,
) -> bool:
    """Propose a team for each open task, and return whether at least one was proposed.

    `coefficients` [N_COEFFICIENTS] determine the prices. `sent_bin` is the bin whose team has just left, or NO_BIN
    to begin a new round. The prices and the round features stay fixed within a round.
    """
    if sent_bin == NO_BIN:
        begin_round(params, state, lp, scratch, row)
    else:
        reserve_team(state, scratch, row, sent_bin)
    prices = round_prices(params, state, scratch, coefficients, row)

    any_proposed = False
    for task_bin in range(proposals.is_legal.shape[1]):
        is_undecided = task_bin < state.n_bins[row] and not scratch.is_decided[row, task_bin] and not state.is_over[row]
        if is_undecided and params.is_plain:
            prices = plain_prices(params, state, row, task_bin)
        is_proposed = is_undecided and prepare_team(params, state, lp, scratch, row, task_bin, prices)
        any_proposed = any_proposed or is_proposed
        _record(scratch, proposals, row, task_bin, is_proposed)
    return any_proposed


@kernel
def propose_without(
    params: Params,
    state: State,
    lp: Workspace,
    scratch: Scratch,
    proposals: Proposals,
    coefficients: Array,
    row: int,
    forbidden: BoolArray,
    is_free: BoolArray,
) -> None:
    """Build each proposed team anew that has a forbidden member, [M, T]. A mask alone would leave its task unserved.

    `is_free` is a copy of the row of `Scratch.is_free`.
    """
    n_entities, n_bins = forbidden.shape
    prices = round_prices(params, state, scratch, coefficients, row)

    for task_bin in range(n_bins):
        is_affected = False
        for entity in range(n_entities):
            is_affected |= forbidden[entity, task_bin] and scratch.team[row, task_bin, entity]
        if not (is_affected and proposals.is_legal[row, task_bin]):
            continue

        for entity in range(n_entities):
            scratch.is_free[row, entity] = is_free[entity] and not forbidden[entity, task_bin]
        if params.is_plain:
            prices = plain_prices(params, state, row, task_bin)
        scratch.is_built[row, task_bin] = False
        _record(scratch, proposals, row, task_bin, prepare_team(params, state, lp, scratch, row, task_bin, prices))

        for entity in range(n_entities):
            scratch.is_free[row, entity] = is_free[entity]


@inlined
def _record(scratch: Scratch, proposals: Proposals, row: int, task_bin: int, is_proposed: bool) -> None:
    """Propose the team that has just been prepared, or none for the rest of the round."""
    scratch.is_decided[row, task_bin] = not is_proposed
    proposals.is_legal[row, task_bin] = is_proposed
    for i in range(N_FEATURES):
        proposals.features[row, task_bin, i] = scratch.features[row, i] if is_proposed else 0.0


@kernel
def step(
    shared: Params,
    state: State,
    lp: Workspace,
    scratch: Scratch,
    proposals: Proposals,
    coefficients: Array,
    actions: IntArray,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Apply one action in each row, then advance time until a team can be proposed. See `Problem.step`."""
    wait = proposals.is_legal.shape[1]
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        task_bin = as_index(actions[row, 0])
        is_legal = actions[row, 1] == task_bin and (
            task_bin == wait or (0 <= task_bin < wait and proposals.is_legal[row, task_bin])
        )
        reward = 0.0

        # Wait, or send the proposed team.
        if is_legal and not state.is_over[row]:
            forecast_before = forecast(params, state, row, as_index(NO_BIN), 0.0)
            net_value = 0.0
            if task_bin == wait:
                task_bin = as_index(NO_BIN)
                advance(params, state, row)
            else:
                net_value = _send_team(params, state, scratch, row, task_bin)

            # Skip ahead to the next decision.
            while (
                not propose(params, state, lp, scratch, proposals, coefficients, row, task_bin)
                and not state.is_over[row]
            ):
                task_bin = as_index(NO_BIN)
                advance(params, state, row)

            forecast_after = forecast(params, state, row, as_index(NO_BIN), 0.0)
            reward = team_reward(state, row, net_value, forecast_before, forecast_after)

        end_team_step(state, row, is_legal, reward, out)


@kernel
def _send_team(params: Params, state: State, scratch: Scratch, row: int, task_bin: int) -> float:
    """Commit the team that is proposed for the bin, and return the net value that it will earn."""
    for entity in range(state.n_entities[row]):
        if scratch.team[row, task_bin, entity] and state.phase[row, task_bin] == OPEN:
            commit(params, state, row, entity, task_bin)

    team_cost: float = state.team_cost[row, task_bin]
    return value_at(params, state, row, task_bin, state.finish_time[row, task_bin]) - team_cost


@kernel
def placement_mask(proposals: Proposals, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the placement mask [B, T + 1] for each row's chosen bin [B]. A team can only go to its own bin."""
    wait = proposals.is_legal.shape[1]
    for row in range(lo, hi):
        for placement in range(wait + 1):
            out[row, placement] = placement == slots[row] and (placement == wait or proposals.is_legal[row, placement])
