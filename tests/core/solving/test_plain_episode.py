"""Rules play as in a user's own loop, with the results of a batch. A plan that could be forged is replayed."""

from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.core.solving.plain_episode import PlainEpisode
from allocenv.core.solving.rollout import PolicySolver, policy_spec, rollout
from allocenv.examples.bin_packing import BinPacking
from allocenv.heuristics import first_fit, random_legal
from tests.support.machines import Machines, fastest
from tests.support.sales_desk import Desk, with_rules


class Shaped(Machines):
    def shape_reward(self, step):
        return 2 * step.reward


class CutOff(Machines):
    max_steps = 3


PROBLEMS = [Machines(), Machines(deadline=0.9), CutOff(), Desk(n_steps=9), BinPacking(n_items=12)]


def objectives(problem, method, instances):
    return [row.objective for row in allocenv.evaluate(problem, against=method, instances=instances).rows]


@pytest.mark.parametrize("problem", PROBLEMS, ids=str)
def test_legal_and_illegal_actions_have_the_effects_that_they_have_in_a_batch(problem):
    rng = np.random.default_rng(0)
    for instance in problem.validation_instances(10):
        batch = allocenv.Batch(problem, 1)
        batch.load([instance])
        episode = PlainEpisode(problem, instance)

        is_legal = True
        while episode.is_running:
            actions = random_legal(rng)(batch) if rng.random() < 0.9 else rng.integers(-1, 6, (1, 2))
            outcome = batch.step(actions)
            episode.step(*actions[0].tolist())
            is_legal &= not outcome.illegal[0]

            assert (episode.rewards[-1], episode.costs[-1]) == (outcome.rewards[0], batch.costs()[0])
            assert episode.is_running != (outcome.terminated[0] or outcome.truncated[0])

        assert episode.is_valid == (is_legal and outcome.terminated[0])
        np.testing.assert_equal(episode.batch_state(), batch.state)


@pytest.mark.parametrize("problem", PROBLEMS, ids=str)
def test_random_play_draws_the_actions_of_a_batch(problem):
    instances = problem.validation_instances(1)

    (plain,) = rollout(problem, instances, random_legal(np.random.default_rng(0)))
    (batched,) = rollout(problem, instances, random_legal(np.random.default_rng(0)).__call__)

    np.testing.assert_array_equal(plain.actions, batched.actions)


@pytest.mark.parametrize("problem_class", [Machines, Shaped])
def test_a_rule_with_a_memory_gets_the_result_of_its_own_loop(problem_class):
    memory = {}

    def round_robin(state, view):
        memory["turn"] = 0 if state.waits.all() else memory["turn"] + 1
        return state.waits.argmax(), memory["turn"] % len(state.load)

    def own_loop(instance):
        state = problem.start(instance)
        while (view := problem.view(state)).legal.any():
            problem.decide(state, *round_robin(state, view))
        return view.cost

    problem = with_rules(problem_class, round_robin=round_robin)()
    instances = problem.validation_instances(6)

    assert objectives(problem, "round_robin", instances) == list(map(own_loop, instances))


def test_a_rule_cannot_change_the_episode():
    def vandal(state, view):
        scores = fastest(state, view)
        state.times[:] = 0
        view.legal[:] = True
        return scores

    problem = with_rules(Machines, vandal=vandal, fastest=fastest)()
    instances = problem.validation_instances(3)

    assert objectives(problem, "vandal", instances) == objectives(problem, "fastest", instances)


@pytest.mark.parametrize(("load", "message"), [([np.nan, 0], "finite features"), ([0], "the shape")])
def test_a_faulty_feature_in_the_middle_of_an_episode_is_named(load, message):
    class Faulty(Machines):
        def view(self, state):
            view = super().view(state)
            is_faulty = state.waits.sum() == 1 and (state.times == 1).all()
            return replace(view, places={"load": np.array(load)}) if is_faulty else view

    with pytest.raises(allocenv.UserError, match=rf"Faulty\.view: expected .*{message}"):
        objectives(Faulty(), fastest, [np.ones((3, 2))])


def write_into_batch(batch):
    problem = batch.problem
    for row in range(batch.n):
        state = problem.episode_state(batch.state, row)
        state.load[:] = 0
        problem.store_states({row: state}, batch.state)
    return first_fit(batch)


def play_on_easier_instance(problem, instance, options):
    return PolicySolver(lambda problem, rng: first_fit)(problem, instance / 2, options)


@pytest.mark.parametrize(
    "spec",
    [
        policy_spec(write_into_batch, "forger"),
        allocenv.SolverSpec(PolicySolver(lambda problem, rng: write_into_batch), "quick"),
        allocenv.SolverSpec(play_on_easier_instance, "quick"),
    ],
)
def test_the_plan_of_a_users_policy_or_solver_is_replayed(spec):
    problem_class = type("Forged", (Machines,), {})
    allocenv.register(allocenv.ProblemSpec(problem_class, solvers=lambda problem: {"forger": spec}))
    problem = problem_class()
    instances = problem.validation_instances(3)

    assert objectives(problem, "forger", instances) == objectives(problem, "first_fit", instances)


def test_scores_for_the_places_alone_are_refused_with_their_remedy():
    with pytest.raises(allocenv.UserError, match=r"place_scores\[None\]"):
        objectives(Machines(), lambda state, view: -state.load, [np.ones((3, 2))])
