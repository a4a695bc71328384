"""The rules that the benchmark enforces: what counts against the budget, and what a tested agent gets to see."""

import copy
import pickle
from contextlib import closing
from dataclasses import replace

import numpy as np
import pytest
from gymnasium.vector import AsyncVectorEnv
from sb3_contrib import MaskablePPO

import allocenv
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.core.instances.instance_sets import TEST_SEED
from allocenv.core.solving.rollout import rollout
from allocenv.evaluation.suite import tasks
from allocenv.evaluation.suite.meter import metering
from allocenv.evaluation.suite.records import TRAINING
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.heuristics import first_fit
from allocenv.problems.registry import PROBLEMS
from tests.support.benchmark_entries import FixedChoice, play, play_vector

pytestmark = pytest.mark.usefixtures("small_test_sets")


@pytest.fixture(autouse=True)
def _without_files(monkeypatch):
    """Drawing the plot would take most of each test's time."""
    monkeypatch.setattr("allocenv.evaluation.suite.files.write_results", lambda results, out: None)


def enter(train, task_name):
    return allocenv.benchmark({"entry": train}, tasks=task_name, seeds=1)


def decisions_of(use_task, task_name):
    """Return the decisions that the benchmark records for a training function that does this."""

    def train(task, seed):
        use_task(task)
        return FixedChoice()

    (record,) = enter(train, task_name).records
    assert not record.errors
    return record.decisions


def assert_is_refused(results, stage, message):
    assert message in results.records[0].errors[stage]
    assert not results.records[0].scores
    assert not results.scores()


# What counts


def test_the_steps_of_a_single_environment_count():
    assert decisions_of(lambda task: play(task.make(), 500), "voting") == 500


@pytest.mark.slow
@pytest.mark.parametrize("duplicate", [copy.deepcopy, lambda env: pickle.loads(pickle.dumps(env))])
def test_the_steps_of_a_copy_count(duplicate):
    def use_task(task):
        env = task.make()
        play(env, 20)
        play(duplicate(env), 400)

    assert decisions_of(use_task, "budget") == 210


def test_environments_that_the_task_has_not_made_count():
    def use_task(task):
        play(allocenv.make("voting"), 30)
        play_vector(allocenv.make_vec(task.problem, 4, threads=2), 10)

    assert decisions_of(use_task, "voting") == 70


@pytest.mark.slow
def test_a_rollout_without_an_environment_counts():
    def use_task(task):
        rollout(task.problem, [task.problem.sample_instance(np.random.default_rng(0))], first_fit, steps=7)

    assert decisions_of(use_task, "budget") == 7


@pytest.mark.slow
def test_a_compiled_episode_counts_but_the_way_to_its_first_choice_does_not():
    (task,) = tasks.choose_tasks("storage-migration")
    problem = allocenv.make(task.problem, **task.params).problem
    policy = allocenv.load("storage_migration").policy(problem)

    with metering(type(problem)) as meter:
        (episode,) = rollout(problem, [problem.sample_instance(np.random.default_rng(0))], policy)

        assert episode.measurement is not None  # it was played by `play_compiled`
        assert meter.decisions == len(episode.actions)


@pytest.mark.long
@pytest.mark.parametrize(
    "context", [pytest.param("fork", marks=pytest.mark.posix("fork")), pytest.param("spawn", marks=pytest.mark.slow)]
)
def test_the_steps_in_subprocesses_count(context):
    def use_task(task):
        with closing(AsyncVectorEnv([task.make] * 2, context=context)) as envs:
            play_vector(envs, 10)

    assert decisions_of(use_task, "budget") == 10


def test_training_that_is_put_off_until_the_test_counts():
    class LateLearner(FixedChoice):
        def act(self, obs, state, episode_start, deterministic):
            if episode_start.all():
                play(allocenv.make("voting"), 50)
            return super().act(obs, state, episode_start, deterministic)

    assert enter(lambda task, seed: LateLearner(), "voting").records[0].decisions == 50


@pytest.mark.slow
def test_an_environment_that_cannot_be_counted_is_refused():
    sent_tasks = []
    decisions_of(lambda task: sent_tasks.append(pickle.dumps(task)), "budget")

    with pytest.raises(allocenv.UserError, match="cannot be counted on another machine"):
        pickle.loads(sent_tasks[0]).make()  # as there, the meter's folder does not exist


def test_the_problem_is_as_before_after_a_run_that_has_failed():
    members = dict(vars(PROBLEMS["budget"]))

    assert enter(lambda task, seed: 1 / 0, "budget").failures
    assert dict(vars(PROBLEMS["budget"])) == members


# What is not ranked


@pytest.mark.parametrize(("n_decisions", "is_ranked"), [(22, True), (23, False)])
def test_an_entry_that_is_a_tenth_over_its_budget_is_the_last_to_be_ranked(n_decisions, is_ranked, monkeypatch):
    monkeypatch.setattr(tasks, "TASKS", [replace(task, decisions=20) for task in tasks.TASKS])

    def train(task, seed):
        play(task.make(), n_decisions)
        return FixedChoice()

    results = enter(train, "voting")

    assert ("entry" in results.scores()) == is_ranked
    assert ("entry is not ranked: it took more decisions than the budget allows" in str(results)) != is_ranked


@pytest.mark.slow
def test_an_entry_without_any_counted_decision_is_listed_apart():
    results = allocenv.benchmark(
        {"pretrained": lambda task, seed: "value_per_token", "random": "random"}, tasks="budget", seeds=1
    )

    assert results.task_scores("pretrained", "budget")[0] > results.task_scores("random", "budget")[0]
    assert list(results.scores()) == ["random", "pretrained"]
    assert "* pretrained came trained" in str(results)


@pytest.mark.slow
@pytest.mark.parametrize("task_name", ["vm-plain", "budget"])
def test_an_entry_that_trains_on_test_instances_is_refused(task_name):
    def train(task, seed):
        play_vector(task.make_vec(3), 2, seed=TEST_SEED)
        return FixedChoice()

    assert_is_refused(enter(train, task_name), TRAINING, "has started episodes on 3 of the instances")


# What a tested agent sees


def test_an_agent_that_asks_for_the_simulator_is_refused():
    class Search(FixedChoice):
        def policy(self, problem):
            raise AssertionError("It was shown the problem.")

    assert_is_refused(enter(lambda task, seed: Search(), "vm-chunks"), SYNTHETIC, "Search replaces `policy`")


def test_a_trained_agent_cannot_bring_another_observation_than_the_task_has(monkeypatch):
    (task,) = tasks.choose_tasks("vm-chunks")
    test_set = task.test_sets[SYNTHETIC]
    test_set = replace(test_set, params={**test_set.params, "observation": "plain"})
    monkeypatch.setattr(tasks, "TASKS", [replace(task, test_sets={SYNTHETIC: test_set})])

    results = allocenv.benchmark(agents="vm_two_stage")

    assert_is_refused(results, SYNTHETIC, "needs observation=full, but the task has observation=plain")


@pytest.mark.slow
def test_a_trained_agent_cannot_bring_its_own_tuned_heuristic():
    pretrained = allocenv.load("storage_migration")
    config = replace(pretrained.config, params={**pretrained.config.params, "heat_settings": "min_reserve=0.3"})
    agent = TrainedAgent(config, pretrained.weights, "mine")

    results = allocenv.benchmark(agents={"mine": agent}, tasks="storage-migration")

    assert_is_refused(results, SYNTHETIC, "trained with its own heat_settings")


@pytest.mark.slow
def test_no_other_method_of_an_agent_is_shown_the_test():
    class Curious(FixedChoice):
        @property
        def training_record(self):
            return self

        def exposures(self, problem, instances):
            raise AssertionError("It was shown the instances.")

        def has_fixed_sizes(self, problem):
            raise AssertionError("It was shown the problem.")

        def interface(self, problem_class):
            raise AssertionError("It could choose its observations.")

    assert not enter(lambda task, seed: Curious(), "budget").failures


@pytest.mark.parametrize("task_name", ["budget", "voting"])
def test_an_agent_is_never_shown_an_episode_that_has_ended(task_name):
    def train(task, seed):
        rng = np.random.default_rng(seed)
        return lambda obs: rng.choice(np.flatnonzero(obs["action_mask"]))  # an ended episode has no legal action

    assert not enter(train, task_name).failures


@pytest.mark.slow
def test_an_agent_is_told_when_its_episodes_start():
    starts = []

    class WithMemory(FixedChoice):
        def act(self, obs, state, episode_start, deterministic):
            starts.append(episode_start.tolist())
            return super().act(obs, state, episode_start, deterministic)

    allocenv.benchmark(agents={"entry": WithMemory()}, tasks="budget")

    first_step, *later_steps = starts
    assert first_step == [True] * 4
    assert later_steps == [[False] * 4] * len(later_steps)


@pytest.mark.slow
def test_a_flat_network_gets_a_score_where_the_test_has_the_sizes_of_the_training():
    def train(task, seed):
        return MaskablePPO("MultiInputPolicy", task.make_sb3(2), n_steps=16, batch_size=32, n_epochs=1).learn(32)

    assert "entry" in enter(train, "vm-plain,missions-projects").scores()
