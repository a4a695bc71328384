"""Shipped agents take part wherever their weights fit, act legally, and are better than chance."""

import numpy as np
import pytest

import allocenv
from allocenv.agents.model_cards import model_cards
from allocenv.agents.pretrained.solvers import _solver_name, pretrained_solvers
from allocenv.core.replay import replay
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import SolverOptions
from allocenv.heuristics import HEURISTICS
from allocenv.problems.registry import PROBLEMS

OFFERED = {name: card for name, card in model_cards().items() if "offer" in card}
N = 4  # instances


def test_they_are_of_known_problems():
    assert {card["problem"] for card in OFFERED.values()} <= set(PROBLEMS)


@pytest.mark.parametrize("name", OFFERED)
def test_it_acts_legally_and_better_than_chance(name):
    card = OFFERED[name]
    problem = PROBLEMS.find(card["problem"])(**card["offer"]["params"])
    chosen = [problem.excerpt(instance) for _, instance in list(problem.instance_set("test"))[:N]]
    problem = problem.for_instances(chosen)
    agent = pretrained_solvers(problem)[_solver_name(name, card, problem)].solver
    found = []
    for solver in (agent, PolicySolver(lambda problem, rng: HEURISTICS["random"](rng))):
        plans = [solver(problem, each, SolverOptions(1.0, np.random.default_rng(0))).actions for each in chosen]
        played = [replay(problem, each, plan) for each, plan in zip(chosen, plans, strict=True)]
        found.append(np.mean([each.costs[-1] for each in played]))
        assert not any(each.illegal.any() for each in played)
    assert found[0] < found[1]


def test_weights_of_another_preset_or_shape_are_not_offered():
    task = PROBLEMS.find("task")
    agents = {"preassign", "maskable_ppo"}
    assert pretrained_solvers(task("rbf", observation="raw")).keys() == {"preassign"}
    assert "maskable_ppo" in pretrained_solvers(type("Extended", (task,), {})("rbf"))
    assert pretrained_solvers(task("rbf")).keys() == {"two_stage", "generalist", "maskable_ppo"}
    assert not pretrained_solvers(task("rbf", teacher_score=True))
    assert not agents & pretrained_solvers(task("material")).keys()


@pytest.mark.parametrize("name", model_cards())
def test_every_pretrained_agent_fits_its_own_config(name):
    agent = allocenv.load(name)
    assert agent.build().weights().keys() >= agent.weights.keys()
