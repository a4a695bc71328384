"""The observation with `action="member"` as a graph: a node for each task, and one for each legal action.

The features are those of `members.py`. Each action reads the task to which it belongs. Waiting reads all the tasks that
could be started instead: otherwise, anything that raises the scores of all tasks would also count against waiting, and
training can then lose the choice to wait, or get stuck with it.
"""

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
from allocenv.core.observation import FeatureTable
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.members.partners import MAY_NOT_JOIN
from allocenv.problems.task.members.state import Forming
from allocenv.problems.task.observation.members import (
    CONTEXT_FEATURES,
    EXCESS,
    MAX_TRAVEL,
    MEMBER_FEATURES,
    SHORTFALL,
    TASK_FEATURES,
    describe_episode,
    describe_member,
    describe_task,
    next_finish_time,
    prepare_members,
)
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import EMPTY, NO_BIN, State, row_params

_choice = FeatureTable(MEMBER_FEATURES)
STARTS = _choice.add("is an action that starts a task")
WAITS = _choice.add("is the action that waits")
START_EXCESS = _choice.add(f"start of a task: {TASK_FEATURES[EXCESS]}")
START_SHORTFALL = _choice.add(f"start of a task: {TASK_FEATURES[SHORTFALL]}")
START_TRAVEL = _choice.add(f"start of a task: {TASK_FEATURES[MAX_TRAVEL]}")

SCHEMA = GraphSchema(
    nodes={"task": TASK_FEATURES, "choice": _choice.descriptions},
    choices="choice",
    context=CONTEXT_FEATURES,
    relations={"its task": Relation("choice", "task")},
)
TASK = SCHEMA.node_type("task")
CHOICE = SCHEMA.node_type("choice")
ITS_TASK = SCHEMA.relation("its task")


@kernel
def write_graph(shared: Params, state: State, forming: Forming, out: GraphWriter, lo: int, hi: int) -> None:
    """Describe the episodes of these rows; see `Problem.write_graph`."""
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        describe_episode(params, state, forming, row, out.context[row])

        is_forming = forming.task_bin[row] != NO_BIN
        wait = state.phase.shape[1]
        wait_node = as_index(NO_NODE)
        if not is_forming:
            wait_node = _add_action_without_entity(state, out, wait)
            out.features[CHOICE, wait_node, WAITS] = 1.0

        next_finish = next_finish_time(state, row)
        n_startable = forming.can_start[row].sum()
        for task_bin in range(state.n_bins[row]):
            if state.phase[row, task_bin] == EMPTY:
                continue
            task_node = add_node(out, as_index(TASK), task_bin, as_index(NO_BIN), 0.0)
            describe_task(params, state, forming, row, task_bin, next_finish, out.features[TASK, task_node])

            if task_bin == forming.task_bin[row]:
                _add_members(params, state, forming, out, row, task_node)
            elif not is_forming and forming.can_start[row, task_bin]:
                _add_start(state, out, task_bin, task_node)
                add_edge(out, as_index(ITS_TASK), wait_node, task_node, 1.0 / n_startable, as_index(0))

        finish_row(out, row)


@kernel
def _add_action_without_entity(state: State, out: GraphWriter, task_bin: int) -> int:
    """Add the action that starts the bin's task or, for the index after the last bin, waits. Return its node."""
    node = add_node(out, as_index(CHOICE), as_index(NO_SLOT), as_index(NO_BIN), 0.0)

    menu = next_menu(out)
    add_option(out, menu, state.cost.shape[1], node)
    add_pick(out, task_bin, menu, as_index(NO_NODE))
    return node


@kernel
def _add_start(state: State, out: GraphWriter, task_bin: int, task_node: int) -> None:
    node = _add_action_without_entity(state, out, task_bin)
    add_edge(out, as_index(ITS_TASK), node, task_node, 1.0, as_index(0))

    out.features[CHOICE, node, STARTS] = 1.0
    out.features[CHOICE, node, START_EXCESS] = out.features[TASK, task_node, EXCESS]
    out.features[CHOICE, node, START_SHORTFALL] = out.features[TASK, task_node, SHORTFALL]
    out.features[CHOICE, node, START_TRAVEL] = out.features[TASK, task_node, MAX_TRAVEL]


@kernel
def _add_members(params: Params, state: State, forming: Forming, out: GraphWriter, row: int, task_node: int) -> None:
    """Add an action for each entity that may join the forming team."""
    best_pair_cost = prepare_members(params, state, forming, row)

    menu = next_menu(out)
    for entity in range(state.n_entities[row]):
        if forming.pair_cost[row, entity] == MAY_NOT_JOIN:
            continue
        node = add_node(out, as_index(CHOICE), as_index(NO_SLOT), entity, 0.0)
        describe_member(params, state, forming, row, entity, best_pair_cost, out.features[CHOICE, node])
        add_edge(out, as_index(ITS_TASK), node, task_node, 1.0, as_index(0))
        add_option(out, menu, entity, node)

    add_pick(out, forming.task_bin[row], menu, as_index(NO_NODE))
