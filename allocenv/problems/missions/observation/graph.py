"""The observation as a graph of offers, open tasks and crews. The offers are the choices.

An offer gets messages from all its members. In every other relation, a node keeps only its MAX_EDGES heaviest edges.
A task answers for its own rewards. Once it is served, the crews that are still there answer for them.
"""

import numpy as np

from allocenv.core import FloatArray
from allocenv.core.graph.graph import NO_NODE, NO_SLOT, GraphSchema, Relation
from allocenv.core.graph.graph_writer import (
    GraphWriter,
    add_edge,
    add_node,
    add_option,
    add_pick,
    finish_row,
    next_menu,
)
from allocenv.core.observation import NO_BIN
from allocenv.jit import inlined, kernel
from allocenv.problems.missions.observation import columns
from allocenv.problems.missions.observation.arrays import FLEET_BIN
from allocenv.problems.missions.observation.consequences import next_start
from allocenv.problems.missions.observation.describe import describe, write_squashed
from allocenv.problems.missions.observation.outlook import work_share
from allocenv.problems.missions.observation.scales import TASK_RADIUS, crew_nearness, in_step, nearness
from allocenv.problems.missions.reward.reward import return_bound, stake
from allocenv.problems.missions.state import MAX_EDGES, State, list_member_crews, offer_end

SCHEMA = GraphSchema(
    nodes={"offer": columns.OFFER.descriptions, "task": columns.TASK.descriptions, "crew": columns.CREW.descriptions},
    choices="offer",
    context=columns.CONTEXT.descriptions,
    relations={
        "neighbours": Relation("task", "task"),
        "likely_crews": Relation("task", "crew"),
        "likely_tasks": Relation("crew", "task"),
        "own_task": Relation("offer", "task"),
        "next_tasks": Relation("offer", "task"),
        "harmed_tasks": Relation("offer", "task"),
        "members": Relation("offer", "crew"),
        "companions": Relation("offer", "crew"),
    },
    has_item_rewards=True,
)

OFFER = SCHEMA.node_type("offer")
TASK = SCHEMA.node_type("task")
CREW = SCHEMA.node_type("crew")

NEIGHBOURS = SCHEMA.relation("neighbours")
LIKELY_CREWS = SCHEMA.relation("likely_crews")
LIKELY_TASKS = SCHEMA.relation("likely_tasks")
OWN_TASK = SCHEMA.relation("own_task")
NEXT_TASKS = SCHEMA.relation("next_tasks")
HARMED_TASKS = SCHEMA.relation("harmed_tasks")
MEMBERS = SCHEMA.relation("members")
COMPANIONS = SCHEMA.relation("companions")

TASK_WEIGHT = 0.5  # the most that one of several near tasks weighs


@kernel
def write_graph(state: State, out: GraphWriter, n_rows: int) -> None:
    """Describe the first `n_rows` episodes."""
    for row in range(n_rows):
        out.return_bounds[row] = return_bound(state, row)
        if state.tasks.n_open[row] > 0:
            _write_episode(state, row, out)
        else:  # the action that ends the episode
            menu = next_menu(out)
            add_option(out, menu, 0, add_node(out, OFFER, NO_SLOT, NO_BIN, 0.0))
            add_pick(out, 0, menu, NO_NODE)
        finish_row(out, row)


@kernel
def _write_episode(state: State, row: int, out: GraphWriter) -> None:
    features = state.features
    describe(state, row)
    write_squashed(features.context[row], out.context[row])

    first_task = out.nodes.lengths[TASK]
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        node = add_node(out, TASK, task, FLEET_BIN, stake(state, row, task))
        write_squashed(features.tasks[row, task], out.features[TASK, node])
        state.scratch.task_node[row, task] = node

    first_crew = out.nodes.lengths[CREW]
    for crew in range(state.crews.length[row]):
        place = state.crews.place[row, crew]
        node = add_node(out, CREW, place if place < state.mission.n_tasks[row] else NO_SLOT, FLEET_BIN, 0.0)
        write_squashed(features.crews[row, crew], out.features[CREW, node])
        _link_crew(state, row, out, crew, node, first_task)

    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        _link_task(state, row, out, task, first_crew)
        if state.offers.n_of_task[row, task] == 0:
            continue

        menu = next_menu(out)
        for team, offer in enumerate(state.offers.of_task[row, task, : state.offers.n_of_task[row, task]]):
            node = add_node(out, OFFER, task, FLEET_BIN, 0.0)
            write_squashed(features.offers[row, offer], out.features[OFFER, node])
            _link_offer(state, row, out, offer, node, first_task, first_crew)
            add_option(out, menu, team, node)
        add_pick(out, task, menu, NO_NODE)


@kernel
def _link_crew(state: State, row: int, out: GraphWriter, crew: int, node: int, first_task: int) -> None:
    """Link a crew to the tasks that it can serve, by their nearness and their part of its load."""
    weights = state.scratch.weights[row, : state.tasks.n_open[row]]
    for position, task in enumerate(state.tasks.open[row, : state.tasks.n_open[row]]):
        weight = crew_nearness(state, row, crew, task) + min(2.0 * state.outlook.load_share[row, task, crew], 1.0)
        weights[position] = TASK_WEIGHT * weight * (state.tasks.ready_at[row, task, crew] < np.inf)
    _link_heaviest(state, row, out, LIKELY_TASKS, node, first_task, weights)


@kernel
def _link_task(state: State, row: int, out: GraphWriter, task: int, first_crew: int) -> None:
    """Link a task to its neighbours, and to the crews that can serve it, by their nearness and part of its work."""
    task_node = state.scratch.task_node[row]
    radius = TASK_RADIUS * state.mission.mean_travel[row]
    for other in state.features.neighbours[row, task, : state.features.n_neighbours[row]]:
        weight = TASK_WEIGHT * nearness(state.mission.travel[row, task, other], radius)
        if weight == 0.0:
            break
        add_edge(out, NEIGHBOURS, task_node[task], task_node[other], weight, 0)

    weights = state.scratch.weights[row, : state.crews.length[row]]
    for crew in range(len(weights)):
        weight = crew_nearness(state, row, crew, task) + work_share(state, row, task, crew)
        weights[crew] = weight * (state.tasks.ready_at[row, task, crew] < np.inf)
    _link_heaviest(state, row, out, LIKELY_CREWS, task_node[task], first_crew, weights)


@kernel
def _link_offer(
    state: State, row: int, out: GraphWriter, offer: int, node: int, first_task: int, first_crew: int
) -> None:
    task_node = state.scratch.task_node[row]
    task = state.offers.task[row, offer]
    n_taken = state.offers.n_taken[row, offer]
    size = state.offers.size[row, offer]
    end = offer_end(state, row, offer)
    n_crews = list_member_crews(state, row, offer)
    members = state.scratch.team[row, :n_crews]

    add_edge(out, OWN_TASK, node, task_node[task], 1.0, 0)
    for crew in members:
        add_edge(out, MEMBERS, node, first_crew + crew, n_taken[crew] / size, 0)

    # A next task weighs more the sooner it could start, and the more of the members could go on to it.
    radius = TASK_RADIUS * state.mission.mean_travel[row]
    for other in state.features.neighbours[row, task, : state.features.n_neighbours[row]]:
        start = next_start(state, row, offer, other)
        if start - end >= radius:
            continue

        n_able = 0
        for crew in members:
            n_able += n_taken[crew] * (start <= state.mission.latest_start[row, state.crews.entity[row, crew], other])
        if n_able > 0:
            weight = TASK_WEIGHT * nearness(start - end, radius) * n_able / size
            add_edge(out, NEXT_TASKS, node, task_node[other], weight, 0)

    harm = state.features.harm[row, offer, : state.tasks.n_open[row]]
    _link_heaviest(state, row, out, HARMED_TASKS, node, first_task, harm)

    weights = state.scratch.weights[row, : state.crews.length[row]]
    for crew in range(len(weights)):
        weights[crew] = in_step(state, row, crew, task, end) * (n_taken[crew] < state.crews.size[row, crew])
    _link_heaviest(state, row, out, COMPANIONS, node, first_crew, weights)


@inlined
def _link_heaviest(
    state: State, row: int, out: GraphWriter, relation: int, receiver: int, first_sender: int, weights: FloatArray
) -> None:
    """Add edges for the MAX_EDGES largest positive `weights`, which belong to consecutive senders."""
    senders = state.scratch.senders[row]
    n_senders = 0
    for sender in range(len(weights)):
        senders[n_senders] = sender
        n_senders += weights[sender] > 0.0

    for sender in senders[MAX_EDGES:n_senders]:
        lightest = 0
        lightest_weight = weights[senders[0]]
        for kept in range(1, MAX_EDGES):
            if weights[senders[kept]] < lightest_weight:
                lightest = kept
                lightest_weight = weights[senders[kept]]
        if weights[sender] > lightest_weight:
            senders[lightest] = sender

    for sender in senders[: min(n_senders, MAX_EDGES)]:
        add_edge(out, relation, receiver, first_sender + sender, weights[sender], 0)
