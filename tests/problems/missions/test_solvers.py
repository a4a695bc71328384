"""The solvers of `missions`, and their results on the published benchmarks."""

import numpy as np
import pytest

import allocenv
from allocenv.agents.two_stage.solver import best_trajectory
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.solver import SolverOptions, never
from allocenv.heuristics import random_legal
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.annealing import anneal
from allocenv.problems.missions.solvers.registry import LINEAR_WEIGHTS, linear, planner_objective
from allocenv.problems.registry import solvers_of
from tests.support.mission_episodes import parse_content, play, random_file


def solve(name, problem, instance, seconds=1.0):
    return solvers_of(problem)[name].solver(problem, instance, SolverOptions(seconds, np.random.default_rng(0)))


@pytest.mark.slow
def test_the_search_scores_an_episode_as_the_environment_does_and_never_makes_it_worse():
    n_unchanged = 0
    for seed in range(80):
        rng = np.random.default_rng(seed)
        routing = parse_content(random_file(rng, max_entities=4, max_tasks=5)).problem
        batch = play(routing, random_legal(rng))
        schedule = batch.problem.schedule(batch.state, 0)

        result = anneal(routing, 60.0, seed=0, max_iterations=0, starts=[schedule])
        assert result.objectives <= anneal(routing, 60.0, seed=0, max_iterations=0).objectives
        assert routing.value @ np.isfinite(result.schedule.start) >= routing.value @ np.isfinite(schedule.start)
        if result.schedule.routes == schedule.routes:
            n_unchanged += any(schedule.routes)
            assert planner_objective(routing, result.objectives) == pytest.approx(batch.costs()[0])

    assert n_unchanged >= 10


def test_the_search_keeps_a_start_that_is_better_than_its_own():
    routing = Missions(preset="dcmrta").sample_instance(np.random.default_rng(0)).routing
    good_schedule = anneal(routing, 60.0, seed=0, max_iterations=2000).schedule

    assert anneal(routing, 60.0, seed=1, max_iterations=0).schedule.makespan > good_schedule.makespan
    assert (
        anneal(routing, 60.0, seed=1, max_iterations=0, starts=[good_schedule]).schedule.routes == good_schedule.routes
    )


@pytest.mark.slow
def test_sampling_improves_on_the_networks_episode_unless_the_temperature_is_near_zero():
    problem = Missions(preset="heteromrta")
    missions = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(3)]
    network = allocenv.load("missions_two_stage").policy(problem).network

    def best_of(n_rows, temperature=1.0):
        rng = np.random.default_rng(0)
        trajectories = [
            best_trajectory(network, problem, mission, n_rows, rng, never, temperature) for mission in missions
        ]
        return sum(trajectory.objective for trajectory in trajectories)

    assert best_of(24) < best_of(1)
    assert best_of(24, temperature=1e-6) == pytest.approx(best_of(1))


def test_the_linear_rule_plays_each_mission_of_a_mixed_batch_as_it_would_alone():
    rng = np.random.default_rng(0)
    missions = [Missions(preset=preset, n_tasks=12).sample_instance(rng) for preset in LINEAR_WEIGHTS]
    problem = Missions().for_instances(missions)

    costs_together = [episode.cost for episode in rollout(problem, missions, linear)]

    assert costs_together == [solve("linear", problem, mission).objective for mission in missions]


def test_the_planners_search_is_a_valid_row_of_an_evaluation():
    results = allocenv.evaluate("missions", against="annealing,earliest_start", seconds=0.02, limit=3, n_tasks=10)
    table = results.to_pandas()

    assert table.valid.all()
    assert table.kind["annealing"] == "search"
    assert 0.6 * table.objective["earliest_start"] < table.objective["annealing"] < table.objective["earliest_start"]


@pytest.mark.data
def test_the_pretrained_policies_beat_the_published_agent_on_dcmrta():
    methods = "two_stage,linear,earliest_start,published_rl_lf"
    table = allocenv.evaluate("missions", instances="dcmrta", against=methods).to_pandas()

    assert table.kind["published_rl_lf"] == "published"
    assert table.objective["published_rl_lf"] == pytest.approx(34.88, abs=0.01)
    assert table.objective["earliest_start"] == pytest.approx(34.41, abs=0.01)
    assert table.objective["two_stage"] <= 32.0
    assert table.objective["linear"] <= 32.8


@pytest.mark.data
def test_the_pretrained_policies_beat_earliest_start_on_heteromrta():
    methods = "two_stage,linear,earliest_start,published_ctas_d"
    objective = allocenv.evaluate("missions", instances="heteromrta", against=methods).to_pandas().objective

    assert objective["published_ctas_d"] == pytest.approx(23.47, abs=0.01)
    assert max(objective["two_stage"], objective["linear"]) < objective["earliest_start"]
