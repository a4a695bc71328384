"""`check_problem` finds the mistakes in a graph, in its item rewards and in its decision keys."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv import GraphWriter, UserError, check_problem
from tests.support.graph_knapsack import GraphKnap

ADD_NODE = GraphWriter.add_node
ADD_EDGE = GraphWriter.add_edge
ADD_MENU = GraphWriter.add_menu
ADD_PICK = GraphWriter.add_pick


def pick_twice(out, *arguments):
    ADD_PICK(out, *arguments)
    ADD_PICK(out, *arguments)


def exclude_from_another_menu(out, slot, menu, node, excluded):
    ADD_PICK(out, slot, menu, node, [out.add_menu({0: node})])


#: By message, the method of the writer that is called wrongly.
WRONG_CALLS = {
    "it lacks the decision": {"add_pick": lambda out, slot, *rest: slot == 3 or ADD_PICK(out, slot, *rest)},
    "which an agent may not take": {"add_pick": lambda out, slot, menu, *rest: ADD_PICK(out, slot, menu)},
    "it repeats the decision": {"add_pick": pick_twice},
    "not in its menu": {"add_pick": exclude_from_another_menu},
    "an option twice": {"add_pick": lambda out, slot, menu, node, _: ADD_PICK(out, slot, menu, node, [menu, menu])},
    "its first option": {"add_pick": lambda out, slot, menu, *rest: ADD_PICK(out, slot, menu + 1)},
    "a menu of another row": {"add_pick": lambda out, slot, *rest: ADD_PICK(out, slot, 0)},
    "a decision has the slot 6": {"add_pick": lambda out, slot, *rest: ADD_PICK(out, slot + 1, *rest)},
    "has the placement 2": {"add_menu": lambda out, nodes: ADD_MENU(out, nodes | {2: nodes[0]})},
    "a node of another row": {"add_menu": lambda out, nodes: ADD_MENU(out, {0: 0, 1: 1})},
    "a sender of another row": {"add_edge": lambda out, relation, receiver, _: ADD_EDGE(out, relation, receiver, 0)},
    "has the bin 2": {"add_node": lambda out, *arguments, **_: ADD_NODE(out, *arguments, bin=2)},
    "stake is not finite": {"add_node": lambda out, *arguments, **_: ADD_NODE(out, *arguments, stake=np.nan)},
}


def after_writing(change):
    def write_graph(self, state, out, n_rows):
        GraphKnap.write_graph(self, state, out, n_rows)
        change(state, out)

    return {"write_graph": write_graph}


def act_and_decay(self, state, row, slot, placement):
    GraphKnap.act(self, state, row, slot, placement)
    state.value[row, ~state.packed[row]] /= 2


#: By message, the members of a faulty subclass.
WRONG_MEMBERS = {
    "write_graph: it changes `value`": after_writing(lambda state, out: state.value.sort()),
    "write_graph: the same episode": after_writing(lambda state, out: out.features.fill(state.value.mean())),
    "write_graph: the rest of an episode": after_writing(lambda state, out: out.return_bounds.fill(0.5)),
    "graph_schema: it is a method": {"graph_schema": lambda self: GraphKnap.graph_schema},
    "graph_schema: `has_item": {"graph_schema": replace(GraphKnap.graph_schema, has_item_rewards=False)},
    "item_rewards: the slots": {"slots_persist": False},
    "item_rewards: it writes nan": {"item_rewards": lambda self, state, out, lo, hi: out[lo:hi].fill(np.nan)},
    "item_rewards: the same episode": {"item_rewards": lambda self, state, out, lo, hi: out[lo:hi].fill(lo)},
    "decision_keys: it returns": {"decision_keys": lambda self, state, rows, actions: actions[:, 0]},
    "decision_keys: the same episode": {"decision_keys": lambda self, state, rows, actions: rows[:, None]},
    "decision_keys: the plans": {"decision_keys": lambda self, state, rows, actions: actions[:, 1:]},
    "decision_keys: .* if the order matters": {"act": act_and_decay},
}


def test_a_correct_graph_passes():
    assert check_problem(GraphKnap(), episodes=6) == []


@pytest.mark.parametrize("message", WRONG_CALLS)
def test_a_wrong_call_of_the_writer_is_found(message, monkeypatch):
    ((method, mistake),) = WRONG_CALLS[message].items()
    monkeypatch.setattr(GraphWriter, method, mistake)

    with pytest.raises(UserError, match=rf"^GraphKnap\.write_graph: .*{message}"):
        check_problem(GraphKnap(), episodes=12)


@pytest.mark.parametrize("message", WRONG_MEMBERS)
def test_a_mistake_is_blamed_on_its_member(message):
    problem = type("Faulty", (GraphKnap,), WRONG_MEMBERS[message])()

    with pytest.raises(UserError, match=rf"^Faulty\.{message}"):
        check_problem(problem, episodes=12)


def test_a_weight_that_the_pooling_would_ignore_is_refused(monkeypatch):
    schema = GraphKnap().graph_schema
    relations = {name: relation._replace(pooling="max") for name, relation in schema.relations.items()}
    monkeypatch.setattr(GraphKnap, "graph_schema", replace(schema, relations=relations))
    monkeypatch.setattr(GraphWriter, "add_edge", lambda out, *arguments: ADD_EDGE(out, *arguments, weight=0.5))

    with pytest.raises(UserError, match="has a weight, which pooling by `max` ignores"):
        check_problem(GraphKnap(), episodes=1)
