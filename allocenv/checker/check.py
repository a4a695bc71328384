"""`check_problem`, which finds the usual errors in a problem's class, as Gymnasium's `check_env` does."""

import math
import time
from contextlib import AbstractContextManager

import numpy as np

from allocenv.checker.definition import check_definition
from allocenv.checker.features import feature_notes
from allocenv.checker.findings import ProblemError, fault, finding
from allocenv.checker.future import N_CHECKED_INSTANCES
from allocenv.checker.global_rng import temporary_global_rngs
from allocenv.checker.hooks import validate_hooks
from allocenv.checker.leakage import describe_warning, heuristic_warnings
from allocenv.checker.lengths import length_notes
from allocenv.checker.notes import MIN_EPISODES, notes_on
from allocenv.checker.one_episode import check_methods
from allocenv.checker.play import Play
from allocenv.checker.time_limit import CHECK_SECONDS, TimeLimit, time_limit
from allocenv.checker.views import check_views
from allocenv.core import Instance, Problem
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.subclasses import validate_not_class
from allocenv.problems.registry import built_in, is_user_defined, make_problem, validate_subclass
from allocenv.utils.display.console import report_console

EPISODES_PER_DIRECT_CHECK = 50  # for every so many, the methods of an `EpisodeProblem` are checked on one instance


#: The share of the time that each stage may take. Unless a problem is slow, only the episodes use theirs up.
TIME_SHARES = {"methods": 0.15, "episodes": 0.25, "lengths": 0.05, "views": 0.2, "rules": 0.25, "features": 0.1}


def check_problem(
    problem: str | Problem, *, episodes: int = 200, seconds: float = CHECK_SECONDS, progress: bool = False
) -> list[str]:
    """Play episodes of a problem, and raise an error at the first method that breaks the contract of `Problem`.

    It also checks that no view and no registered heuristic reads the future, and examines the features. An exception in
    one of the problem's methods is passed on with its traceback. The global random generators of Python and NumPy are
    left as they were.

    Args:
        problem: a problem, or its name, such as `module:Class`.
        episodes: the number of episodes to play.
        seconds: about the most CPU time that it takes, although some stages finish the episode that they have begun.
            A note says if that was too little for the checks of the future.
        progress: whether to name each stage as it begins.

    Returns:
        Notes on what is allowed but often not meant, such as rewards that do not follow the cost.

    Raises:
        UserError: a method is at fault. The message names it, and says what was seen and what to do.
    """
    if isinstance(problem, str):
        problem = make_problem(problem)
    validate_not_class(problem)

    console = report_console(quiet=not progress)

    def stage(name: str) -> AbstractContextManager[TimeLimit]:
        console.print(f"Checking the {name}.")
        return time_limit(TIME_SHARES[name] * seconds)

    with temporary_global_rngs():
        with stage("methods"):
            notes = _check_class(problem, episodes)
        with stage("episodes"):
            notes += _check_episodes(problem, episodes, TIME_SHARES["episodes"] * seconds)
        if isinstance(problem, EpisodeProblem):
            with time_limit(TIME_SHARES["lengths"] * seconds):
                notes += length_notes(problem)
        with stage("views") as views_limit:
            notes += _check_future(problem)
        with stage("rules") as rules_limit:
            for name, warning in heuristic_warnings(problem, _sample_instances(problem)).items():
                raise ProblemError(describe_warning(name, warning))
        with stage("features"):
            notes += feature_notes(problem)

    if views_limit.has_cut_work or rules_limit.has_cut_work:
        seen = f"{seconds:g} seconds were too few to finish checking whether a view or a heuristic reads the future"
        notes.append(finding(problem, "resample_future", seen, "Raise --seconds, or check shorter episodes"))
    return notes


def check_environment(problem: Problem, episodes: int, seconds: float) -> list[str]:
    """Do the part of `check_problem` without which a training makes no sense: all but the heuristics and the features.

    The `seconds` limit only the episodes. These are too few for notes, so only those on the future are returned.
    """
    with temporary_global_rngs():
        _check_class(problem, episodes)
        _check_episodes(problem, episodes, seconds)
        return _check_future(problem)


def _check_class(problem: Problem, episodes: int) -> list[str]:
    notes = validate_subclass(type(problem))
    validate_hooks(problem)  # first, since the other checks would blame our own methods
    check_definition(problem)
    if isinstance(problem, EpisodeProblem):
        notes += check_methods(problem, n_instances=math.ceil(episodes / EPISODES_PER_DIRECT_CHECK))
    return notes


def _check_episodes(problem: Problem, episodes: int, seconds: float) -> list[str]:
    """Play episodes in a batch. If none ends in time, take half as long again to hurry to the last state of one."""
    play = Play(problem)
    play.step()  # before the clock starts, since it may compile kernels

    deadline = time.process_time() + seconds
    while len(play.ended) < episodes and time.process_time() < deadline:
        play.step()

    if not play.ended:
        play.check_last_state(deadline + seconds / 2)

    if len(play.ended) >= MIN_EPISODES and all(episode.is_stuck for episode in play.ended):
        seen = "every episode reaches a state without a legal placement, and goes on"
        advice = "End the episode as soon as no action is left, or mend `placement_mask`"
        raise fault(problem, "is_over", seen, advice)
    return list(notes_on(play))


def _check_future(problem: Problem) -> list[str]:
    try:
        return check_views(problem, _sample_instances(problem))
    except ProblemError as error:
        # A variant may get privileged features on purpose. `evaluate` does not rank an agent that uses them.
        if built_in(type(problem)) and is_user_defined(type(problem)):
            return [str(error)]
        raise


def _sample_instances(problem: Problem) -> list[Instance]:
    rng = np.random.default_rng(0)
    return [problem.sample_instance(rng) for _ in range(N_CHECKED_INSTANCES)]
