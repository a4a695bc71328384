"""Pretrained agents join an evaluation wherever their weights fit, act legally, and beat random play."""

import shlex
from itertools import islice, pairwise

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig, parse_assignments
from allocenv.agents.files.model_cards import model_cards, weights_file
from allocenv.agents.files.weights import read_exported
from allocenv.agents.loading.export import reference_objectives
from allocenv.agents.solvers.pretrained import _solver_name, pretrained_solvers
from allocenv.agents.solvers.suitability import interface_of
from allocenv.core.problem.interface import with_interface
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import SolverOptions
from allocenv.heuristics import GENERAL_SOLVERS
from allocenv.problems.registry import PROBLEMS, make_problem, spec_of
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.vm.observation import general

N_INSTANCES = 4
TRAINED_ON_REAL_DATA = {"storage_migration"}


def mean_objective(solver, problem, instances):
    """Return the mean objective of the solver's plans, and assert that they are legal."""
    objectives = []
    for instance in instances:
        solution = solver(problem, instance, SolverOptions(1.0, np.random.default_rng(0)))
        replayed = replay(problem, instance, solution.actions)
        assert not replayed.illegal.any()
        objectives.append(replayed.costs[-1])
    return np.mean(objectives)


def test_every_model_card_names_a_known_problem():
    assert {card["problem"] for card in model_cards().values()} <= set(PROBLEMS)


@pytest.mark.parametrize("name", model_cards())
def test_a_model_card_names_a_command_that_trains_its_agent(name):
    card = model_cards()[name]
    program, command, config_name, *options = shlex.split(card["command"])
    assignments = [value for option, value in pairwise(options) if option == "--set"]

    config = RunConfig.load(config_name, parse_assignments(assignments))

    assert (program, command) == ("allocenv", "train")
    assert config.agent_params == RunConfig.from_dict(card["config"]).agent_params
    assert card["trained_with"].get("command", card["command"]).startswith("allocenv train ")


@pytest.mark.parametrize("name", model_cards())
def test_a_model_card_lists_its_outside_data_or_says_that_it_has_none(name):
    _, card = read_exported(weights_file(name))

    assert card["outside_data"]  # the export leaves it empty
    for entry in card["outside_data"]:
        assert entry.keys() == {"data", "result", "command"}
        assert bool(entry["command"]) == (entry["data"] != "none")


@pytest.mark.slow
@pytest.mark.parametrize("name", model_cards())
def test_a_pretrained_agent_acts_legally_and_beats_random_play(name):
    card = model_cards()[name]
    problem = make_problem(card["problem"], **card["offer"]["params"])
    problem = with_interface(problem, interface_of(card, problem))
    excerpt = spec_of(problem).report.excerpt
    instances = [excerpt(instance) for _, instance in islice(problem.instance_set("test"), N_INSTANCES)]
    problem = problem.for_instances(instances)

    agent = pretrained_solvers(problem)[_solver_name(name, card)].solver
    random_play = GENERAL_SOLVERS["random"].solver

    assert mean_objective(agent, problem, instances) < mean_objective(random_play, problem, instances)


def test_weights_for_another_preset_are_not_available():
    assert pretrained_solvers(TaskAllocation("rbf")).keys() == {
        "two_stage",
        "members",
        "preassign",
        "preassign_sampled",
        "preassign_sac",
        "preassign_sac_sampled",
    }
    assert not any(name.startswith("preassign") for name in pretrained_solvers(TaskAllocation("material")))


def test_weights_for_other_features_are_not_available(monkeypatch):
    assert pretrained_solvers(make_problem("vm"))

    names = general.FEATURE_NAMES
    monkeypatch.setattr(general, "FEATURE_NAMES", names._replace(slots=("new", *names.slots)))
    assert not pretrained_solvers(make_problem("vm"))


def test_a_pretrained_agent_brings_its_own_actions():
    assert pretrained_solvers(TaskAllocation("rbf"))["preassign"].interface == {"action": "entity", "view": 1}


def test_a_subclass_of_a_problem_inherits_its_pretrained_agents():
    class ExtendedTask(TaskAllocation):
        pass

    assert "two_stage" in pretrained_solvers(ExtendedTask("rbf"))


@pytest.mark.slow
@pytest.mark.parametrize("name", model_cards())
def test_every_pretrained_agent_fits_its_own_config(name):
    agent = allocenv.load(name)
    assert agent.build().weights().keys() >= agent.weights.keys()


def assert_cards_hold(names):
    found, expected = {}, {}
    for name in names:
        agent = allocenv.load(name)
        found[name] = reference_objectives(agent.build(), agent.config.make_problem())
        expected[name] = pytest.approx(model_cards()[name]["reproduce"], rel=1e-3)
    assert found == expected


@pytest.mark.slow
def test_every_pretrained_agent_reaches_the_objectives_on_its_card():
    assert_cards_hold(model_cards().keys() - TRAINED_ON_REAL_DATA)


@pytest.mark.data
def test_so_do_those_that_were_trained_on_real_data():
    assert_cards_hold(TRAINED_ON_REAL_DATA)
