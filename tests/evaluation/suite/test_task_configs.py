"""Each task of the benchmark has a built-in config that trains, validates and tests on that task."""

from dataclasses import fields, replace
from itertools import islice

import numpy as np
import pytest

from allocenv.agents.config import RunConfig
from allocenv.core.instances.instance_sets import TEST
from allocenv.evaluation.suite.config_algorithms import ConfigAlgorithm
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.problems.registry import make_problem
from allocenv.utils.hashing import fingerprint
from tests.support.task_configs import TASK_CONFIGS

N_INSTANCES = 2

every_task = pytest.mark.parametrize("task", TASKS, ids=lambda task: task.name)


def rules_of(problem, *left_out):
    """Return the problem's parameters, apart from the one that names its held-out sets."""
    names = [field.name for field in fields(problem) if field.name not in ("held_out", *left_out)]
    return {name: getattr(problem, name) for name in names}


def test_the_manual_names_a_config_for_each_task():
    assert list(TASK_CONFIGS) == [task.name for task in TASKS]


@pytest.mark.slow
@every_task
def test_a_config_trains_as_the_benchmark_does(task):
    config = RunConfig.load(TASK_CONFIGS[task.name])
    entry = ConfigAlgorithm("two_stage", {}).config(task, seed=0)

    assert config.agent_params == entry.agent_params
    assert replace(config.train, checkpoint_every=entry.train.checkpoint_every) == entry.train

    # A config cannot unset a limit for its training, so it lifts that, and the instances must show it.
    problems = config.make_problem(), entry.make_problem()
    assert rules_of(problems[0], "max_requests") == rules_of(problems[1], "max_requests")
    for seed in range(N_INSTANCES):
        assert len({fingerprint(problem.sample_instance(np.random.default_rng(seed))) for problem in problems}) == 1


@pytest.mark.slow
@every_task
def test_a_config_validates_and_tests_on_its_task(task):
    problem = RunConfig.load(TASK_CONFIGS[task.name]).make_validation_problem()
    test_set = replace(task.test_sets[SYNTHETIC], size=N_INSTANCES)
    (validation,) = replace(task.for_validation().test_sets[SYNTHETIC], size=N_INSTANCES).load(task.problem)

    assert rules_of(problem) == rules_of(make_problem(task.problem, **test_set.params))
    assert fingerprint(problem.validation_instances(N_INSTANCES)) == fingerprint(validation.instances)
    if test_set.instances is not None:  # otherwise they are sampled with those parameters
        instances = [instance for _, instance in islice(problem.instance_set(TEST), N_INSTANCES)]
        assert fingerprint(instances) == fingerprint(test_set.load(task.problem)[0].instances)


@pytest.mark.parametrize("name", ["missions/projects", "missions/projects_maskable_ppo"])
def test_projects_are_tested_on_projects_but_an_earlier_run_keeps_its_own_test(name):
    config = RunConfig.load(name)
    earlier = config.to_dict() | {"params": {}, "train_params": config.params}

    assert config.make_problem().preset == config.make_validation_problem().preset == "plain_projects"
    assert RunConfig.load(earlier).make_validation_problem() == make_problem("missions")
