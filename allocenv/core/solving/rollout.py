"""The policy interface, and rollouts of a policy over whole episodes."""

import copy
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from typing import Any, Literal, NamedTuple, Protocol, runtime_checkable

import numpy as np

from allocenv.core.arrays import take_rows
from allocenv.core.batch import Batch
from allocenv.core.problem.base import Problem
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import View
from allocenv.core.solving import clock
from allocenv.core.solving.compiled import CompilablePolicy, CompiledNetwork
from allocenv.core.solving.plain_episode import PlainEpisode
from allocenv.core.solving.solver import Measurement, Replay, Solution, SolverOptions, SolverSpec, never
from allocenv.core.types import Array, BoolArray, FloatArray, Instance, IntArray, State
from allocenv.utils.code.source_files import is_library_code
from allocenv.utils.errors import UserError

BATCH_INSTANCES = 32  # the instances that a `BatchSolver` gets at a time
# The most slots in all rows of a batch. A larger graph takes more memory, and saves little more time.
MAX_GRAPH_SLOTS = 8_000
MAX_IDLE_SHARE = 0.15  # a batch drops its ended episodes once they are this share of its rows

#: Called with the number of episodes in a batch, the steps that they have taken, and about how many they will take.
type StepListener = Callable[[int, int, int], None]
_step_listener: ContextVar[StepListener | None] = ContextVar("step_listener", default=None)


class Policy(Protocol):
    """A function that chooses one action (slot, placement) for each row of a batch.

    If it reads more of `batch.state` than an agent could observe, its name must start with `oracle_`.
    """

    def __call__(self, batch: Batch[Any], /) -> IntArray:
        """Return the actions, [B, 2]."""


#: Given the problem and a random generator, it returns a policy that has no memory of earlier episodes.
type MakePolicy = Callable[[Any, np.random.Generator], Policy]


class SimulatedPolicy(ABC):
    """A policy that runs inside the problem's simulator, such as a cache policy that also chooses its own evictions.

    The action space cannot express all of its decisions. So the simulator measures it, on the same instances and with
    the same metrics as any other policy.
    """

    @abstractmethod
    def simulate(self, problem: Any, instance: Instance, /) -> Measurement:
        """Run the policy on the whole instance."""

    def __call__(self, batch: Batch[Any], /) -> IntArray:
        raise UserError("This policy runs inside the simulator and takes no actions. Pass it to allocenv.evaluate.")


class EpisodePolicy(ABC):
    """A policy that needs no batch on an `EpisodeProblem`. It plays one episode after another, as in a user's loop."""

    @abstractmethod
    def decide(self, problem: EpisodeProblem, state: Any, view: View) -> tuple[int, int]:
        """Return the item and its place, given a copy of the episode's state and its view."""

    @abstractmethod
    def __call__(self, batch: Batch[Any], /) -> IntArray:
        """Return the actions, [B, 2]. In a batch of one row, they are those of `decide`."""


class PlayedEpisode(NamedTuple):
    """One episode of a policy."""

    actions: IntArray  # [n, 2]
    rewards: FloatArray  # [n]
    metrics: dict[str, float]  # final metrics
    cost: float  # the objective at the end
    valid: bool  # every action was legal, and the episode finished if the problem requires that
    measurement: Measurement | None = None  # set if the episode was played inside the simulator
    # What a replay would give, with only the first and the last cost. It is set for a valid episode, unless a user's
    # code could have written into its state.
    played: Replay | None = None


@runtime_checkable
class PlaysCompiled(Protocol):
    """A `Problem` that can play whole episodes with a compiled network; see `compiled.py`."""

    @property
    def can_play_compiled(self) -> bool:
        """Whether `play_compiled` gives the same episodes as `step` and `observe` do."""

    def play_compiled(self, instance: Instance, network: CompiledNetwork, /) -> PlayedEpisode:
        """Play an episode with the network's most likely actions."""


def rollout(
    problem: Problem,
    instances: Sequence[Instance],
    policy: Policy,
    steps: int | None = None,
    stop: Callable[[], bool] = never,
) -> list[PlayedEpisode]:
    """Run a policy for one episode on each instance: side by side in a batch, unless it is an `EpisodePolicy`.

    If the policy sets `reads_graph`, a copy of it plays each `graph_batch_size` instances, to limit the memory.

    Args:
        problem: a problem large enough for the instances; see `Problem.for_instances`.
        instances: the starting instance of each episode.
        policy: the policy that chooses the actions.
        steps: the maximum number of steps; by default the problem's `max_steps`.
        stop: called before each step; all episodes end once it returns True.
    """
    play_episode = episode_player(problem, policy, steps)
    if play_episode is not None:
        return [play_episode(instance) for instance in instances]

    if isinstance(policy, EpisodePolicy) and isinstance(problem, EpisodeProblem):
        return [_play_alone(problem, instance, policy, steps, stop) for instance in instances]

    if not getattr(policy, "reads_graph", False):
        return _play_batch(problem, instances, policy, steps, stop)

    parts = _split(problem, instances)
    return [episode for part in parts for episode in _play_batch(problem, part, copy.copy(policy), steps, stop)]


@contextmanager
def reporting_steps(listener: StepListener) -> Iterator[None]:
    """Call the listener after each step of any `rollout` in this block, however deep inside a solver it runs."""
    token = _step_listener.set(listener)
    try:
        yield
    finally:
        _step_listener.reset(token)


def _step_reporter(problem: Problem, instances: Sequence[Instance]) -> Callable[[int], None]:
    """Return the function that tells the listener, if there is one, how many steps these episodes have taken."""
    listener = _step_listener.get()
    if listener is None:
        return lambda step: None

    expected_steps = max(problem.expected_steps(instances[0]), 1)
    return lambda step: listener(len(instances), step, expected_steps)


def episode_player(
    problem: Problem, policy: Policy, steps: int | None = None
) -> Callable[[Instance], PlayedEpisode] | None:
    """Return the function with which the problem plays the policy's episodes itself; None if they need a `Batch`."""
    if isinstance(policy, SimulatedPolicy):
        return lambda instance: _simulated_rollout(policy.simulate(problem, instance))

    if steps is not None or not (isinstance(problem, PlaysCompiled) and problem.can_play_compiled):
        return None
    if problem.has_rule_hooks:  # kernels call none of them
        return None
    if problem.min_stop_probability > 0.0:  # a compiled network takes the highest score
        return None

    network = _compiled_network(problem, policy)
    if network is None:
        return None
    return lambda instance: problem.play_compiled(instance, network)


def _compiled_network(problem: Problem, policy: Policy) -> CompiledNetwork | None:
    return policy.compiled_network(problem.sizes) if isinstance(policy, CompilablePolicy) else None


def _play_alone(
    problem: EpisodeProblem, instance: Instance, policy: EpisodePolicy, steps: int | None, stop: Callable[[], bool]
) -> PlayedEpisode:
    if problem.shapes_reward:  # that hook reads the arrays of a batch
        return _play_batch(problem, [instance], policy, steps, stop)[0]

    episode = PlainEpisode(problem, instance)
    report_step = _step_reporter(problem, [instance])
    while episode.is_running and len(episode.actions) != steps and not stop():
        episode.step(*policy.decide(problem, episode.shown_state, episode.view))
        report_step(len(episode.actions))

    state = episode.batch_state()
    actions = np.array(episode.actions, np.int32).reshape(-1, 2)
    metrics = problem.reported_metrics(state, 0)
    result = PlayedEpisode(actions, episode.rewards, metrics, episode.costs[-1], episode.is_valid)
    return _with_played(result, episode.costs[0], state)


def _play_batch(
    problem: Problem, instances: Sequence[Instance], policy: Policy, steps: int | None, stop: Callable[[], bool]
) -> list[PlayedEpisode]:
    batch = Batch(problem, len(instances))
    batch.load(instances)
    max_steps = problem.max_steps if steps is None else steps

    # An `EpisodeProblem` gives its user's methods only copies of a row.
    is_protected = is_library_code(policy) and (is_library_code(problem) or isinstance(problem, EpisodeProblem))
    start_costs = batch.costs()

    # These arrays have an entry for each instance, even after the batch has dropped some rows.
    n_instances = len(instances)
    all_legal = np.ones(n_instances, np.bool_)
    complete = np.full(n_instances, problem.may_stop)
    action_history: list[IntArray] = []
    reward_history: list[FloatArray] = []

    indices = np.arange(n_instances)  # the instance in each row of the batch
    running = np.ones(batch.n, np.bool_)
    episodes: dict[int, PlayedEpisode] = {}

    @cache
    def may_drop_rows() -> bool:
        """Return whether the policy is known to have no memory, which would be tied to the rows."""
        return _compiled_network(problem, policy) is not None

    def record_episodes(ended: BoolArray) -> None:
        for row in np.flatnonzero(ended).tolist():
            index = int(indices[row])
            episode = PlayedEpisode(
                actions=np.array([actions[index] for actions in action_history], np.int32).reshape(-1, 2),
                rewards=np.array([rewards[index] for rewards in reward_history], np.float32),
                metrics=problem.reported_metrics(batch.state, row),
                cost=float(problem.cost(batch.state, row)),
                valid=bool(all_legal[index] and complete[index]),
            )
            if is_protected:
                episode = _with_played(episode, start_costs[index], take_rows(batch.state, np.array([row])))
            episodes[index] = episode

    report_step = _step_reporter(problem, instances)
    while running.any() and len(action_history) < max_steps and not stop():
        actions = np.array(policy(batch), np.int32)
        actions[~running] = problem.noop_action
        outcome = batch.step(actions)

        action_history.append(_spread(actions, indices, n_instances))
        reward_history.append(_spread(outcome.rewards, indices, n_instances))
        all_legal[indices[running & outcome.illegal]] = False
        complete[indices[running & outcome.terminated]] = True
        report_step(len(action_history))

        ended = running & (outcome.terminated | outcome.truncated)
        if ended.any():
            record_episodes(ended)
            running &= ~ended
            batch.is_idle = ~running

            if running.any() and batch.is_idle.mean() >= MAX_IDLE_SHARE and may_drop_rows():
                batch = batch.take(np.flatnonzero(running))
                indices = indices[running]
                running = running[running]

    record_episodes(running)
    return [episodes[index] for index in range(n_instances)]


def _spread(values: Array, indices: Array, n_instances: int) -> Array:
    """Return a new array with the values of a batch's rows at the indices of their instances."""
    spread = np.zeros((n_instances, *values.shape[1:]), values.dtype)
    spread[indices] = values
    return spread


def _with_played(episode: PlayedEpisode, start_cost: float, state: State) -> PlayedEpisode:
    costs = (start_cost, episode.cost)
    if not episode.valid or np.isnan(costs).any():  # only a replay can say what is wrong
        return episode
    return episode._replace(played=Replay.of_valid_plan(costs, episode.rewards, episode.metrics, state))


def graph_batch_size(problem: Problem) -> int:
    """Return the number of episodes that a policy on the graph plays at once."""
    return max(MAX_GRAPH_SLOTS // problem.sizes.slots, 1)


def solve_together(policy: Policy, name: str, problem: Problem, instances: Sequence[Instance]) -> list[Solution]:
    """Return the solutions of a `PolicySolver`, from episodes that are played side by side."""
    parts = _split(problem, instances)  # large instances gain nothing, and would take much memory
    episodes = [episode for part in parts for episode in rollout(problem, part, copy.copy(policy))]
    return [
        Solution(episode.actions, episode.cost if episode.valid else np.inf, found_by=name, played=episode.played)
        for episode in episodes
    ]


def policy_spec(
    policy: Policy, name: str, role: Literal["quick", "none"] = "quick", learned: bool = False
) -> SolverSpec:
    """Return the spec of a deterministic policy without a memory, which evaluations can thus play in batches."""
    solver = PolicySolver(lambda problem, rng: copy.copy(policy), name)
    return SolverSpec(solver, role, learned, batch_solver=partial(solve_together, policy, name))


def _split(problem: Problem, instances: Sequence[Instance]) -> list[Sequence[Instance]]:
    batch_size = graph_batch_size(problem)
    return [instances[first : first + batch_size] for first in range(0, len(instances), batch_size)]


def _simulated_rollout(measurement: Measurement) -> PlayedEpisode:
    """Return an episode without actions. Its only reward is the sum of all."""
    return PlayedEpisode(
        actions=np.zeros((0, 2), np.int32),
        rewards=np.array([measurement.total_reward or 0.0], np.float32),
        metrics=measurement.metrics,
        cost=measurement.metrics["objective"],
        valid=True,
        measurement=measurement,
    )


class PolicySolver:
    """A solver that runs a policy for one episode. The objective is infinite if that episode is not a valid plan.

    A wall-time limit cuts the episode short only if the partial episode cannot be mistaken for a result: when there is
    a warm-start solution to return instead, or when an unfinished episode is invalid anyway. Under the counted clock,
    whose limits are meant for searches, the episode always runs to the end.

    Args:
        make: returns the policy for one run, given the problem and a random generator.
        name: the solver name reported in `Solution.found_by`.
    """

    def __init__(self, make: MakePolicy, name: str = "") -> None:
        self.make = make
        self.name = name

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        start_time = clock.now()
        must_finish = clock.is_counted() or (problem.may_stop and options.start is None)
        cut_off = False

        def should_stop() -> bool:
            nonlocal cut_off
            cut_off = options.stop() or (not must_finish and clock.tick() - start_time > options.seconds)
            return cut_off

        policy = self.make(problem, options.rng)
        (episode,) = rollout(problem, [instance], policy, stop=should_stop)
        objective = episode.cost if episode.valid else np.inf

        if options.start is not None and (cut_off or options.start.objective <= objective):
            return options.start

        seconds = clock.now() - start_time
        return Solution(
            episode.actions,
            objective,
            found_by=self.name,
            seconds=seconds,
            measurement=episode.measurement,
            played=episode.played,
        )
