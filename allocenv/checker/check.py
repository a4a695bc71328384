"""`check_problem`, which finds the usual errors in a problem's class, as Gymnasium's `check_env` does."""

import math
import time
from typing import NamedTuple

import numpy as np

from allocenv.checker.definition import check_definition
from allocenv.checker.features import feature_notes
from allocenv.checker.findings import ProblemError, fault
from allocenv.checker.future import N_CHECKED_INSTANCES
from allocenv.checker.global_rng import temporary_global_rngs
from allocenv.checker.leakage import describe_warning, own_rule_warnings
from allocenv.checker.notes import MIN_EPISODES, notes_on
from allocenv.checker.one_episode import check_methods
from allocenv.checker.play import Play
from allocenv.checker.views import check_views
from allocenv.core import Instance, Problem
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.problems.registry import built_in, is_user_defined, make_problem, validate_subclass

EPISODES_PER_DIRECT_CHECK = 50  # for every so many, the methods of an `EpisodeProblem` are checked on one instance


class Notes(NamedTuple):
    """The notes of `check_environment`."""

    minor: list[str]  # only `check` shows these, since a training's quick check has too few episodes for them
    on_future: list[str]


def check_problem(problem: str | Problem, *, episodes: int = 200, seconds: float = 10.0) -> list[str]:
    """Play episodes of a problem, and raise an error at the first method that breaks the contract of `Problem`.

    It also checks that no view and no registered rule reads the future, and examines the features. An exception in
    one of the problem's methods is passed on with its traceback. The global random generators of Python and NumPy are
    left as they were.

    Args:
        problem: a problem, or its name, such as `module:Class`.
        episodes: the number of episodes to play.
        seconds: the CPU time after which it plays no more of them. If none has ended by then, it takes half as long
            again to hurry through one, of which it checks only the last state and the reset.

    Returns:
        Notes on what is allowed but often not meant, such as rewards that do not follow the cost.

    Raises:
        UserError: a method is at fault. The message names it, and says what was seen and what to do.
    """
    if isinstance(problem, str):
        problem = make_problem(problem)

    notes = check_environment(problem, episodes, seconds)
    with temporary_global_rngs():
        for name, warning in own_rule_warnings(problem, _sample_instances(problem)).items():
            raise ProblemError(describe_warning(name, warning))
        return [*notes.minor, *notes.on_future, *feature_notes(problem)]


def check_environment(problem: Problem, episodes: int, seconds: float) -> Notes:
    """Do the part of `check_problem` without which a training makes no sense: all but the rules and the features."""
    minor_notes = validate_subclass(type(problem))

    with temporary_global_rngs():
        check_definition(problem)
        if isinstance(problem, EpisodeProblem):
            minor_notes += check_methods(problem, n_instances=math.ceil(episodes / EPISODES_PER_DIRECT_CHECK))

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
        return Notes([*minor_notes, *notes_on(play)], _check_future(problem))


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
