"""What `Storage` needs to know about a mode."""

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from allocenv.core import FeatureNames, IntArray, Outcome
from allocenv.problems.storage.episode import Episode, EpisodeParams
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests

#: (requests, rules, params, episode, actions, outcome, lo, hi): carries out an action in each row, and observes
StepKernel: TypeAlias = Callable[[Requests, Rules, EpisodeParams, Episode, IntArray, Outcome, int, int], None]
#: (requests, rules, params, episode, row): writes the first observation of an episode
StartKernel: TypeAlias = Callable[[Requests, Rules, EpisodeParams, Episode, int], None]


class Mode(NamedTuple):
    """A form of the environment."""

    features: FeatureNames
    n_variants: int
    rewards: tuple[str, ...]  # the rewards that it supports
    uses_idle_time: bool
    start: StartKernel
    step: StepKernel
