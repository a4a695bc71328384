"""The linear policy in compiled code takes the decisions that it takes in a batch, or it leaves them to the batch."""

from dataclasses import dataclass

import numpy as np
import pytest

import allocenv
from allocenv.agents.cma_es.generation import GenerationJob, Round
from allocenv.agents.cma_es.policy import CONTEXT, LinearPolicy, Term, Terms
from allocenv.core import Observation, Sizes
from allocenv.core.graph.derived import derive_graph, derived_schema
from allocenv.core.observation import NO_BIN, FeatureNames, LegalPairs
from allocenv.core.solving.compiled import LiveObservation
from allocenv.core.solving.rollout import rollout
from allocenv.problems.registry import make_problem
from allocenv.problems.storage.problem import Storage
from tests.support.training import SMALL_PARAMS

SHORT_TRACES = {"episode": 150, "min_episode": 100, "warm": 0, "devices": "H,M,L_SSD", "shares": [0.2, 0.2]}


def random_policy(terms, rng):
    limits = np.sort(rng.normal(size=terms.no_limits().shape), axis=0)
    return LinearPolicy(terms, rng.normal(size=terms.shape), limits)


def shuffled_terms(sizes, rng):
    """Return the terms of a problem with one slot. The columns of each group are in a random order."""
    groups = ["pairs"] * sizes.placement_features + ["items"] * sizes.slot_features + ["places"] * sizes.bin_features
    of_pair = [Term(groups[column], "", column) for column in rng.permutation(len(groups))]
    of_context = [Term(CONTEXT, "", column) for column in rng.permutation(sizes.context)]

    features = [term for term in of_pair if term.group != "items"]
    return Terms(tuple(features), (*of_context, *(term for term in of_pair if term.group == "items")))


def empty_observation(sizes):
    obs = Observation.zeros(1, sizes)
    obs.slot_bin.fill(NO_BIN)
    obs.slot_mask.fill(True)
    features = np.zeros((1, sizes.placements, sizes.placement_features), np.float32)
    return LiveObservation(obs, np.ones((1, sizes.placements), bool), features)


def graph_of(live, sizes):
    counts = (sizes.slot_features, sizes.bin_features, sizes.context, sizes.placement_features)
    names = FeatureNames._make(tuple(map(str, range(count))) for count in counts)
    slots, placements = np.nonzero(live.placement_mask)
    pairs = LegalPairs(np.zeros_like(slots), slots, placements, live.placement_features[slots, placements])
    return derive_graph(derived_schema(names, bins_hold_slots=False), live.obs, pairs, sizes.variants)


@pytest.mark.parametrize(
    "sizes",
    [Sizes(1, 4, 1, 2, 3, 2, 2), Sizes(1, 3, 3, 1, 2, 3, 1), Sizes(1, 5, 2, 2, 2, 1, 0), Sizes(1, 2, 4, 0, 0, 0, 2)],
    ids=["plain", "variants", "no placement features", "only placement features"],
)
def test_any_arrays_of_one_slot_give_the_decision_of_their_graph(sizes):
    rng = np.random.default_rng(0)
    policy = random_policy(shuffled_terms(sizes, rng), rng)
    live = empty_observation(sizes)
    choose = policy.compiled_network(sizes).chooser(live)

    for _ in range(100):
        for features in (*live.obs[:3], live.placement_features):
            features[:] = rng.integers(-1, 2, features.shape)  # so few values give ties
        live.placement_mask[:] = rng.random(sizes.placements) < 0.7

        assert list(choose()) == policy.decisions(graph_of(live, sizes)).best(1)[0].tolist()


def test_the_first_placement_that_ties_with_the_best_is_chosen():
    sizes = Sizes(1, 4, 1, 0, 0, 0, 1)
    terms = shuffled_terms(sizes, np.random.default_rng(0))
    policy = LinearPolicy(terms, np.array([[0.6e-9], [0.0]]), terms.no_limits())
    live = empty_observation(sizes)
    live.placement_features[0, :, 0] = [0, 1, 2, 3]

    assert list(policy.chooser(live)()) == policy.decisions(graph_of(live, sizes)).best(1)[0].tolist() == [0, 2]


def test_a_feature_that_is_not_finite_is_refused():
    sizes = Sizes(1, 4, 1, 2, 3, 2, 2)
    rng = np.random.default_rng(0)
    live = empty_observation(sizes)
    live.obs.bins[0, 1, 2] = np.nan

    with pytest.raises(allocenv.UserError, match="bins"):
        random_policy(shuffled_terms(sizes, rng), rng).chooser(live)()


def test_there_is_no_compiled_form_for_several_slots_for_other_columns_or_for_a_problems_own_graph():
    sizes = Sizes(1, 4, 1, 2, 3, 2, 2)
    rng = np.random.default_rng(0)
    policy = random_policy(shuffled_terms(sizes, rng), rng)
    missions = make_problem("missions", **SMALL_PARAMS["missions"])
    on_own_graph = random_policy(Terms.of(missions, has_products=True), rng)

    assert policy.compiled_network(sizes._replace(slots=2)) is None
    assert policy.compiled_network(sizes._replace(context=1)) is None
    assert policy._replace(weights=policy.weights[None]).compiled_network(sizes) is None
    assert on_own_graph.compiled_network(Sizes(1, 4, 1, 99, 99, 99, 99)) is None


@pytest.mark.slow
def test_storage_plays_the_episodes_of_a_batch_decision_by_decision():
    problem = Storage(**SHORT_TRACES)
    terms = Terms.of(problem, has_products=True)
    rng = np.random.default_rng(0)

    n_varied_episodes = 0
    for _ in range(20):
        policy = random_policy(terms, rng)
        window = problem.sample_instance(rng)
        (compiled,) = rollout(problem, [window], policy)
        (stepped,) = rollout(problem, [window], policy, steps=problem.max_steps)

        assert compiled.measurement is not None
        assert stepped.measurement is None
        np.testing.assert_array_equal(compiled.actions, stepped.actions)
        assert (compiled.cost, compiled.valid) == (stepped.cost, stepped.valid)
        n_varied_episodes += len(np.unique(compiled.actions, axis=0)) > 1

    assert n_varied_episodes >= 5


@dataclass(frozen=True)
class Stepped(Storage):
    """Its own `step` keeps it from playing compiled."""

    def step(self, *arguments):
        super().step(*arguments)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("measures_ranges", "max_steps", "n_compiled"), [(False, None, 6), (True, None, 0), (False, 20, 0)]
)
def test_a_generation_is_compiled_unless_it_must_watch_the_steps(measures_ranges, max_steps, n_compiled, monkeypatch):
    problem = Storage(**SHORT_TRACES)
    terms = Terms.of(problem, has_products=True)
    candidates = np.random.default_rng(0).normal(size=(3, *terms.shape))
    task = Round(0, 2, max_steps or problem.max_steps, candidates, terms.no_limits())

    windows = []
    play_compiled = Storage.play_compiled

    def play_and_count(self, window, network):
        windows.append(window)
        return play_compiled(self, window, network)

    monkeypatch.setattr(Storage, "play_compiled", play_and_count)
    result = GenerationJob(problem, terms, seed=0, measures_ranges=measures_ranges)(task)
    expected = GenerationJob(Stepped(**SHORT_TRACES), terms, seed=0, measures_ranges=measures_ranges)(task)

    assert len(windows) == n_compiled
    assert result.episodes == expected.episodes
    np.testing.assert_array_equal(result.ranges, expected.ranges)
