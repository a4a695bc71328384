"""The graph network, its pooling and its two stages, against their definitions."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.agents.two_stage.graph import pooling
from allocenv.agents.two_stage.graph.base_network import GraphPass
from allocenv.agents.two_stage.graph.decisions import DecisionLogits
from allocenv.agents.two_stage.graph.linear_network import LinearGraphNetwork
from allocenv.agents.two_stage.graph.network import BOUND_SHARPNESS, GraphNetwork
from allocenv.core.graph.graph_writer import GraphBuilder
from tests.support.random_graphs import CHOICE, N_PLACEMENTS, N_SLOTS, SCHEMA, random_graph

GRAPHS = st.lists(st.integers(0, 10_000), min_size=1, max_size=3).map(random_graph)


def all_pairs(graph, scores):
    """Return the score of every decision, [B, S, L], by listing them."""
    scores = torch.cat([scores, torch.zeros(1)])
    pairs = torch.full((graph.n_rows, N_SLOTS, N_PLACEMENTS), FORBIDDEN)
    for row in range(graph.n_rows):
        for pick in range(*graph.picks.starts[row : row + 2]):
            menu = np.flatnonzero(graph.options.menus == graph.picks.menus[pick])
            for option in np.setdiff1d(menu, graph.exclusions.options[graph.exclusions.picks == pick]):
                score = scores[graph.picks.nodes[pick]] + scores[graph.options.nodes[option]]
                pairs[row, graph.picks.slots[pick], graph.options.placements[option]] = score
    return pairs


def outputs_of(network, graph):
    """Return the slots' logits beside the values, [B, 2 * S + 1]."""
    outputs = GraphPass(network, graph, N_SLOTS, N_PLACEMENTS)
    return torch.cat([outputs.logits.slots().clamp(min=-100), outputs.values()], dim=1)


@pytest.fixture(autouse=True, scope="module")
def _seed_torch():
    torch.manual_seed(0)


@pytest.mark.slow
@given(GRAPHS, st.sampled_from([2, 20]))
def test_the_stages_are_the_marginal_and_the_conditional_of_all_decisions(graph, spread):
    scores = torch.tensor(spread * graph.choices.features[:, 0], requires_grad=True)
    pairs = all_pairs(graph, scores)

    logits = DecisionLogits(graph, scores, N_SLOTS, N_PLACEMENTS)

    torch.testing.assert_close(logits.slots(), pairs.logsumexp(dim=2))
    for slot in range(N_SLOTS):
        torch.testing.assert_close(logits.placements(np.full(graph.n_rows, slot)), pairs[:, slot])
    if pairs.requires_grad:
        gradients = [torch.autograd.grad(result.sum(), scores) for result in (logits.slots(), pairs.logsumexp(dim=2))]
        torch.testing.assert_close(*gradients, atol=1e-4, rtol=1e-4)


def test_a_slot_keeps_its_logit_when_an_overwhelming_option_is_excluded():
    def write(out):
        menu = out.add_menu({placement: out.add_node(CHOICE, [0, 0, 0]) for placement in range(2)})
        out.add_pick(0, menu, excluded_options=(menu,))
        out.finish_row(0)

    logits = DecisionLogits(GraphBuilder(SCHEMA).build(write, 1), torch.tensor([500.0, 0.0]), 1, 2)

    assert logits.slots().tolist() == [[0.0]]


@pytest.mark.slow
@settings(max_examples=20)
@given(GRAPHS)
def test_the_kernel_gives_the_outputs_and_gradients_of_plain_torch(graph):
    network = GraphNetwork(SCHEMA, width=8, n_rounds=2)

    def results():
        outputs = outputs_of(network, graph)
        return outputs, torch.autograd.grad(outputs.sin().sum(), list(network.parameters()))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pooling, "_suits_kernel", lambda messages: False)
        expected = results()

    torch.testing.assert_close(results(), expected, atol=1e-3, rtol=1e-3)


def test_a_maximum_has_the_second_derivative_of_plain_torch(monkeypatch):
    edges = random_graph(range(6)).edges["near"]
    generator = torch.Generator().manual_seed(0)
    messages = torch.randn(edges.senders.max() + 1, 4, generator=generator, requires_grad=True)
    label_terms = torch.randn(edges.labels.max() + 1, 4, generator=generator)

    def second_derivative():
        maxima = pooling.max_over_edges(messages, edges, edges.receivers.max() + 1, label_terms)
        (gradient,) = torch.autograd.grad(maxima.pow(3).sum(), messages, create_graph=True)
        return torch.autograd.grad(gradient.sum(), messages)[0]

    by_kernel = second_derivative()
    monkeypatch.setattr(pooling, "_suits_kernel", lambda messages: False)

    assert by_kernel.any()
    torch.testing.assert_close(by_kernel, second_derivative())


@settings(max_examples=50)
@given(st.lists(st.integers(-2, 9), max_size=40), st.integers(0, 10))
def test_the_check_of_indices_agrees_with_its_definition(indices, limit):
    assert pooling._are_below(np.array(indices, np.int32), limit) == all(0 <= index < limit for index in indices)


def test_edges_between_other_nodes_are_refused():
    edges = random_graph(range(6)).edges["near"]

    with pytest.raises(IndexError):
        pooling.sum_over_edges(torch.zeros(100, 4), edges, n_receivers=1)


@pytest.mark.parametrize("network_class", [GraphNetwork, LinearGraphNetwork])
def test_an_episode_is_scored_alike_in_any_batch(network_class):
    network = network_class(SCHEMA)

    alone = torch.cat([outputs_of(network, random_graph([seed])) for seed in range(6)])

    torch.testing.assert_close(outputs_of(network, random_graph(range(6))), alone)


def test_the_critic_respects_the_bound_on_the_return():
    graph = random_graph(range(10))
    network = GraphNetwork(SCHEMA)
    torch.nn.init.constant_(network.value_out[-1].bias, 300.0)

    values = GraphPass(network, graph, N_SLOTS, N_PLACEMENTS).values().sum(dim=1).detach().numpy()

    has_bound = np.isfinite(graph.return_bounds)
    np.testing.assert_allclose(values[has_bound], 1 - 1 / BOUND_SHARPNESS, rtol=1e-4)
    assert values[~has_bound].min() > 50


@pytest.mark.slow
@given(GRAPHS)
def test_the_rule_of_a_linear_network_takes_its_most_likely_actions(graph):
    network = LinearGraphNetwork(SCHEMA, scale=1000)
    pairs = all_pairs(graph, network.scores(graph, None)).detach()
    problem = SimpleNamespace(has_stop_slot=False, sizes=SimpleNamespace(slots=N_SLOTS, placements=N_PLACEMENTS))

    slots, placements = network.as_rule()(SimpleNamespace(n=graph.n_rows, problem=problem, graph=lambda: graph)).T

    rows = np.arange(graph.n_rows)
    torch.testing.assert_close(pairs[rows, slots].logsumexp(dim=1), pairs.logsumexp(dim=2).amax(dim=1))
    torch.testing.assert_close(pairs[rows, slots, placements], pairs[rows, slots].amax(dim=1))
