"""A trained agent decides on a live view of any size, in the library and from an ONNX file alike."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.loading import onnx_file
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.core.solving.rollout import rollout
from tests.support.machines import MACHINES, Machines
from tests.support.shop import Shop, train
from tests.support.training import untrained_agent

pytestmark = pytest.mark.slow

AGENTS = {
    "graph": {},
    "linear_graph": {"agent_params.network": "linear_graph"},
    "tree": {"agent_params.network": "tree"},
    "cma_es": {"agent": "cma_es"},
    "maskable_ppo": {"agent": "maskable_ppo"},
}
SIZES = [(1, 1), (1, 6), (4, 1), (5, 3), (23, 9)]


@dataclass(frozen=True)
class Described(Machines):
    """With features of every group, in awkward units. Equal times make equal decisions."""

    def view(self, state):
        view = super().view(state)
        pairs = {"time": np.where(view.legal, 5000 * state.times, np.nan)}
        return replace(view, items={"mean": state.times.mean(axis=1)}, pairs=pairs, context={"left": state.waits.sum()})


def agent_with_random_weights(kind):
    config = RunConfig.load(f"{__name__}:Described", AGENTS[kind])
    with preserve_rng_state():
        trainable = untrained_agent(config)
    trainable.standardise_features()

    rng = np.random.default_rng(0)
    weights = {name: tensor.clone() for name, tensor in trainable.weights().items()}
    for name, tensor in weights.items():
        if "feature_inputs" not in name:
            tensor.numpy()[...] += rng.normal(0, 0.1, tensor.shape)
    return TrainedAgent(config, weights, kind)


def views_of_an_episode(agent, times):
    problem = Described()
    state = problem.start(times)
    while (view := problem.view(state)).legal.any():
        yield view
        problem.decide(state, *agent.decide(view))


def times_of_size(size):
    return np.random.default_rng(size).integers(1, 4, size) / 3


@pytest.mark.parametrize("kind", AGENTS)
def test_live_decisions_are_those_of_an_evaluation(kind):
    agent = agent_with_random_weights(kind)
    for times in np.random.default_rng(0).random((2, 23, 9)):
        problem = Described().for_instances([times])
        (episode,) = rollout(problem, [times], agent.policy(problem))

        assert [list(agent.decide(view)) for view in views_of_an_episode(agent, times)] == episode.actions.tolist()


@pytest.mark.parametrize("kind", AGENTS)
@pytest.mark.parametrize("size", SIZES)
def test_the_decision_is_the_most_probable_place_of_the_most_probable_item(kind, size):
    agent = agent_with_random_weights(kind)
    for view in views_of_an_episode(agent, np.random.default_rng(0).random(size)):
        probabilities = agent.decision_probabilities(view)
        item, place = agent.decide(view)

        assert probabilities[view.legal].sum() == pytest.approx(1)
        assert probabilities[item].sum() == pytest.approx(probabilities.sum(axis=1).max(), rel=1e-3)
        assert probabilities[item, place] == pytest.approx(probabilities[item].max(), rel=1e-3)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"legal": np.zeros((5, 3), bool)}, "expected a view with a legal decision"),
        ({"context": {}}, r"expected `context` to have the names \['left'\]"),
        ({"items": {"mean": np.ones(3)}}, r"expected items\['mean'\] to have the shape \(5,\)"),
        ({"context": {"left": np.nan}}, r"got nan in context\['left'\]"),
    ],
)
def test_a_faulty_view_is_refused(changes, message):
    agent = agent_with_random_weights("cma_es")
    view = next(views_of_an_episode(agent, times_of_size((5, 3))))

    with pytest.raises(allocenv.UserError, match=message):
        agent.decide(replace(view, **changes))


@pytest.mark.parametrize(
    "kind", ["cma_es", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("graph", "linear_graph", "tree"))]
)
def test_the_onnx_file_decides_as_the_agent_at_any_size(kind, tmp_path):
    onnxruntime = pytest.importorskip("onnxruntime")
    agent = agent_with_random_weights(kind)
    onnx_file.export_onnx(agent, tmp_path / "policy.onnx")

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 4
    session = onnxruntime.InferenceSession(tmp_path / "policy.onnx", options)

    def decide(view):
        return tuple(map(int, session.run(None, onnx_file.inputs_of_view(view))))

    for size in SIZES:
        for view in views_of_an_episode(agent, times_of_size(size)):
            assert decide(view) == agent.decide(view)

    no_items = {"legal": view.legal[:0], "items": {"mean": []}, "pairs": {"time": np.zeros((0, 9))}}
    for changes in ({"legal": view.legal & False}, no_items, {"context": {"left": np.inf}}):
        assert decide(replace(view, **changes)) == (-1, -1)

    assert '"context": ["left"]' in session.get_modelmeta().custom_metadata_map["features"]
    assert b"site-packages" not in (tmp_path / "policy.onnx").read_bytes()


class WithOddNames(Shop):
    def view(self, basket):
        price, postage = basket.offers[basket.now]
        return replace(super().view(basket), places={"seller's price": price, 'a "b".c\\': postage})


@pytest.mark.slow
def test_the_inputs_of_the_onnx_file_may_have_any_names(tmp_path):
    onnxruntime = pytest.importorskip("onnxruntime")

    onnx_file.export_onnx(allocenv.load(train(f"{__name__}:WithOddNames", out=tmp_path)), tmp_path / "policy.onnx")

    inputs = onnxruntime.InferenceSession(tmp_path / "policy.onnx").get_inputs()
    assert [each.name for each in inputs] == ["legal", "places.seller's price", 'places.a "b".c\\']


def test_a_file_that_decides_otherwise_is_not_delivered(tmp_path, monkeypatch):
    pytest.importorskip("onnxruntime")
    agent = agent_with_random_weights("cma_es")
    monkeypatch.setattr(agent, "decide", lambda view: tuple(np.argwhere(view.legal)[-1].tolist()))

    with pytest.raises(allocenv.UserError, match=r"was not exported: at step \d+ of an episode, the file chose"):
        onnx_file.export_onnx(agent, tmp_path / "policy.onnx")

    assert list(tmp_path.iterdir()) == []


def test_what_cannot_be_exported_gets_one_line(tmp_path):
    pytest.importorskip("onnxruntime")

    with pytest.raises(allocenv.UserError, match="expected two_stage or cma_es, got maskable_ppo"):
        onnx_file.export_onnx(agent_with_random_weights("maskable_ppo"), tmp_path / "policy.onnx")
    with pytest.raises(allocenv.UserError, match="budget is no EpisodeProblem"):
        onnx_file.export_onnx(allocenv.load("budget_two_stage"), tmp_path / "policy.onnx")


def test_the_workers_of_cma_es_need_no_torch():
    code = "import sys, allocenv.agents.cma_es.generation; sys.exit('torch' in sys.modules)"

    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.slow
def test_threads_get_the_same_decisions_as_one_does():
    config = RunConfig.load(MACHINES, {"agent_params.network": "tree"})
    agent = TrainedAgent(config, untrained_agent(config).weights(), "agent")
    problem, rng = Machines(), np.random.default_rng(0)
    views = [problem.view(problem.start(rng.uniform(0.1, 1, (60, 20)))) for _ in range(500)]
    decisions = list(map(agent.decide, views))

    usual_interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)  # so that a race also shows on one core
    try:
        with ThreadPoolExecutor(4) as threads:
            assert list(threads.map(agent.decide, 6 * views)) == 6 * decisions
    finally:
        sys.setswitchinterval(usual_interval)
