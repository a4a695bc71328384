"""A method that `allocenv list` names is never called unknown. It plays, or its refusal says what keeps it out."""

import re

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig, configs_for_problem
from allocenv.agents.config.overrides import parse_assignments
from allocenv.agents.solvers.pretrained import pretrained_solvers
from allocenv.evaluation.inputs.against import Against
from allocenv.evaluation.inputs.baselines import available_baselines, choose_baselines
from allocenv.problems.descriptions import baseline_descriptions
from allocenv.problems.registry import REGISTRY, spec_of
from allocenv.utils.errors import ArgumentError
from tests.support.training import SMALL_PARAMS

#: Parameters that leave methods out, besides those of the built-in configs and sets.
UNUSUAL_PARAMS = {
    "vm": [
        *({"objective": objective} for objective in ("empty", "balance", "cpu:64x2", "cpu:16 + empty")),
        {"objective": "empty", "goal": -0.5},
        {"objective": "empty", "observation": "plain"},
        {"objective": "cpu:8", "observation": "plain"},
    ],
    "storage": [{"loop": "open"}, {"mode": "migration", "devices": "H,M,L_SSD"}],
    "task": [{"preset": "plain"}, {"n_abilities": 2}],
}
NO_REASON = re.compile("expected names among|does not suit")


def settings_of(name):
    """Return the parameters of a problem's configs and sets, and some unusual ones, each once."""
    settings = [RunConfig.load(config).params for config in configs_for_problem(name)]
    settings += [{}, *spec_of(allocenv.PROBLEMS[name]).instance_set_params.values(), *UNUSUAL_PARAMS.get(name, ())]
    return list({repr(params): dict(params) for params in settings}.values())


def refusals(name, params):
    """Return the refusal of each listed method that cannot play with these parameters."""
    default = allocenv.make_problem(name)
    problem = allocenv.make_problem(name, **params)
    available = available_baselines(problem, [problem.sample_instance(np.random.default_rng(0))])

    messages = {}
    for method in [*baseline_descriptions(default), *pretrained_solvers(default)]:
        try:
            choose_baselines(problem, available, Against((method,)))
        except ArgumentError as error:
            messages[method] = str(error)
    return messages


def assert_refusals_help(name, params):
    problem_class = allocenv.PROBLEMS[name]
    for method, message in refusals(name, params).items():
        assert not NO_REASON.search(message), params

        remedy = parse_assignments(re.findall(r'\w+="\w+"', message))
        assert set(remedy) <= set(problem_class.interface_params), "a remedy must leave the rules as they are"
        assert not remedy or method not in refusals(name, params | remedy), message


@pytest.mark.slow
@pytest.mark.parametrize("name", REGISTRY)
def test_a_listed_method_plays_or_is_refused_with_a_reason_and_a_remedy_that_works(name):
    for params in settings_of(name):
        assert_refusals_help(name, params)


@pytest.mark.data
def test_that_holds_for_the_published_step_function_too():
    assert_refusals_help("task", {"mode": "paper"})


@pytest.mark.slow
@pytest.mark.parametrize("name", REGISTRY)
def test_a_solver_plays_with_the_parameters_that_its_refusal_names(name):
    for method, params in spec_of(allocenv.PROBLEMS[name]).solver_requirements.items():
        # A sentence names no parameters, and the requirement of `tuned_heat` only shows the form of a value.
        if not isinstance(params, str) and method != "tuned_heat":
            assert method not in refusals(name, dict(params))


@pytest.mark.slow
def test_the_pre_assign_agent_meets_the_genetic_algorithm_without_any_setting():
    results = allocenv.evaluate("task", against="preassign,round_genetic", limit=1, **SMALL_PARAMS["task"])

    assert [row.method for row in results.rows if row.legal] == ["preassign", "round_genetic"]


def test_a_pretrained_agent_says_what_it_was_trained_for():
    with pytest.raises(ArgumentError, match="trained only where preset is rbf, and here it is plain"):
        allocenv.evaluate("task", against="preassign_sampled", limit=1, preset="plain")


def test_a_baseline_in_place_of_an_agent_is_sent_to_against():
    with pytest.raises(allocenv.UserError, match=r"a baseline of storage.*--against"):
        allocenv.evaluate("storage", "page_value")
