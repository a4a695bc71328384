"""The checks that no method, reward or view of an evaluation reads the future."""

import numpy as np

from allocenv.agents.engines.options import EngineOptions
from allocenv.checker.future import other_future
from allocenv.checker.leakage import (
    REWARDS_READ_TEST_DATA,
    leakage_warnings,
    rewards_read_held_out,
)
from allocenv.checker.views import check_views
from allocenv.core import Problem
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.solving.episode_rule import EpisodeRule, EpisodeRulePolicy
from allocenv.evaluation.inputs.setting import Setting, problem_for
from allocenv.evaluation.kinds import ORACLE
from allocenv.evaluation.running.job import BUILT_IN_PREFIX, EvaluationJob
from allocenv.heuristics import GENERAL_SOLVERS
from allocenv.playing.runner import MethodRunner
from allocenv.problems.registry import built_in, solvers_of, spec_of
from allocenv.utils.notes import Note, Weight


def check_leakage(job: EvaluationJob, runner: MethodRunner) -> dict[str, str]:
    """Return a warning for each method that reads the future, or whose rewards in training have read test data."""
    instances = [instance for _, instance in runner.instances]
    methods = runner.rounds[-1]

    # No weights can make our own code cheat. Replaying it is slow, so `tests/checker/test_leakage.py` does that.
    exempt = {name for name, method in methods.items() if method.kind == ORACLE} | job.identities.keys()
    if not built_in(type(runner.problem)):  # the general heuristics read nothing but the masks
        exempt |= {name for name, method in methods.items() if method.is_baseline and _is_general(runner.problem, name)}
    if isinstance(runner.problem, EpisodeProblem):
        exempt |= job.agents.keys() - agents_in_this_process(
            job, EngineOptions()
        )  # trained agents read nothing but the views

    warnings: dict[str, str] = {}
    rules = _episode_rules(job)
    for name, method in methods.items():
        problem = method.problem or runner.problem
        for solver in method.solvers if name not in exempt else ():
            warnings |= leakage_warnings(problem, instances, {name: solver}, job.seed, method.limit, rules)

    for name, runs in job.agents.items():
        records = [agent.training_record for agent in runs if agent.training_record]
        if records and records[0].has_its_data and rewards_read_held_out(records[0].make_problem(), job.seed):
            warnings |= dict.fromkeys(methods.keys() & {name, *job.search_rows(name)}, REWARDS_READ_TEST_DATA)
    return warnings


def check_users_views(setting: Setting) -> list[Note]:
    """Raise UserError if a view of a user's problem shows the future. Return a caution if that cannot be checked."""
    problem = setting.problem
    instances = [instance for _, instance in setting.instances]
    if built_in(type(problem)):
        return []

    doubts = check_views(problem, instances)
    if not problem.fully_observable and other_future(problem, instances[0], np.random.default_rng(0)) is None:
        doubts.append(
            "nothing has checked whether a view or a heuristic reads the future. "
            f"Define {type(problem).__name__}.resample_future, or set `fully_observable = True` if nothing is hidden."
        )
    return [Note(doubt, Weight.CAUTION) for doubt in doubts]


def _is_general(problem: Problem, name: str) -> bool:
    return name in GENERAL_SOLVERS and solvers_of(problem)[name].solver is GENERAL_SOLVERS[name].solver


def _episode_rules(job: EvaluationJob) -> dict[str, EpisodeRule]:
    """Return the function behind each row that plays a rule of an `EpisodeProblem`."""
    problem = job.setting.problem
    if not isinstance(problem, EpisodeProblem):
        return {}

    rules = {
        BUILT_IN_PREFIX + name if name in job.agents else name: rule for name, rule in spec_of(problem).rules.items()
    }
    for name, runs in job.agents.items():
        policy = runs[0].policy(problem_for(runs[0], problem))
        if isinstance(policy, EpisodeRulePolicy) and len(runs) == 1:
            rules[name] = policy.rule
    return rules


def agents_in_this_process(job: EvaluationJob, engine: EngineOptions) -> list[str]:
    """Return the agents that are the user's objects. They may keep a state, so they are only copied on request."""
    if engine != EngineOptions():
        return []
    return [name for name, runs in job.agents.items() if any(agent.fingerprint is None for agent in runs)]
