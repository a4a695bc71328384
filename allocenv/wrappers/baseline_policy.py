"""The baselines as functions of the observation, for a user's own Gymnasium loop."""

import math
from typing import Any

import gymnasium
import numpy as np

from allocenv.core import Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.interface import with_interface
from allocenv.core.solving.clock import counted
from allocenv.core.solving.rollout import MakePolicy, PolicySolver, SimulatedPolicy
from allocenv.core.solving.solver import ORACLE, SolverOptions, SolverSpec
from allocenv.heuristics import random_legal
from allocenv.problems.registry import solvers_of, spec_of
from allocenv.problems.score_scale import scale_methods
from allocenv.problems.variants import control_of
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError
from allocenv.wrappers.seeding import validate_seed
from allocenv.wrappers.single import AllocEnv, TwoStepEnv


class BaselinePolicy:
    """A function from an environment's latest observation to a baseline's action. `baseline_policy` creates one.

    Attributes:
        name: the baseline's own name, such as `linear`.
    """

    def __init__(self, env: AllocEnv, name: str, make_policy: MakePolicy, seed: int) -> None:
        self.name = name
        self._env = env
        self._make_policy = make_policy
        self._rng = np.random.default_rng(seed)

        # A variant's reward and features must not alter a baseline.
        self._batch = Batch.of(control_of(env.problem), env.batch.state)
        self._batch.instances = env.batch.instances

        self._n_starts = 0  # of the environment, when the policy was made
        self._decision: tuple[int, IntArray] | None = None  # with the environment's `n_steps` at that time

    def __call__(self, obs: object) -> Any:
        """Return an action of the environment's own action space.

        Raises:
            UserError: the environment has not been reset, or the baseline cannot finish what another policy has begun.
        """
        env = self._env
        if env.batch.n_starts == 0:
            raise UserError(f"{self.name}: expected a call of `reset` on the environment for which it was made.")
        if self._n_starts != env.batch.n_starts:  # some baselines have a memory
            self._n_starts = env.batch.n_starts
            self._policy = self._make_policy(self._batch.problem, self._rng)
            self._decision = None

        if not isinstance(env, TwoStepEnv):
            action = np.array(self._policy(self._batch)[0], np.int64)
            return int(action[1]) if env.problem.sizes.slots == 1 else action

        if self._decision is None or self._decision[0] != env.batch.n_steps:
            self._decision = env.batch.n_steps, self._policy(self._batch)[0]
        slot, placement = self._decision[1].tolist()

        if env.two_step.is_between_decisions[0]:
            return slot
        return placement if env.two_step.chosen[0] == slot else self._only_placement(slot)

    def _only_placement(self, own_slot: int) -> int:
        """Return the placement of a slot that another policy has chosen. Raises UserError if there is a choice."""
        placements = np.flatnonzero(self._env.action_masks())
        if len(placements) != 1:
            raise UserError(
                f"{self.name} would have chosen slot {own_slot}, and has no placement for another one. "
                'Switch between policies only where obs["stage"] is 0.'
            )
        return int(placements[0])


def baseline_policy(env: gymnasium.Env[Any, Any], name: str = "heuristic", *, seed: int = 0) -> BaselinePolicy:
    """Return a baseline as a function from the environment's latest observation to its action.

    The function reads this environment, so it cannot label stored observations, and wrappers may change them freely.
    It uses nothing that is hidden from agents, and works across resets.

    Args:
        env: an environment from `allocenv.make` or `gymnasium.make`, with or without wrappers.
        name: `heuristic` for the best one, `naive`, or any baseline that decides step by step. Where `evaluate` would
            try several heuristics, those that can act here first play the validation instances.
        seed: the seed of a baseline that acts at random.

    Raises:
        UserError: the name is unknown, or names a search, an oracle or a method that needs other actions.
    """
    base_env = getattr(env, "unwrapped", None)
    if not isinstance(base_env, AllocEnv):
        expected = "a single environment from `allocenv.make` or `gymnasium.make`"
        raise UserError(f"env: expected {expected}, got {type(env if base_env is None else base_env).__name__}.")

    problem = control_of(base_env.problem)
    policies = _policies(problem)
    if name == "naive":
        name, _ = scale_methods(problem)
    elif name == "heuristic" and name not in policies:
        name = _best_heuristic(problem, [rule for rule in scale_methods(problem)[1] if rule in policies])

    if name not in policies:
        choices = ["heuristic", "naive", *policies]
        raise UserError(f"{_why_refused(problem, name, choices)}. Choose from {', '.join(choices)}.")
    return BaselinePolicy(base_env, name, policies[name], validate_seed(seed))


def _policies(problem: Problem) -> dict[str, MakePolicy]:
    """Return the baselines that can take this problem's actions, by name."""
    policies: dict[str, MakePolicy] = {"random": lambda problem, rng: random_legal(rng)}
    for name, spec in solvers_of(problem).items():
        if name.startswith(ORACLE) or _unmet_interface(problem, spec) or not isinstance(spec.solver, PolicySolver):
            continue
        if not isinstance(spec.solver.make(problem, np.random.default_rng(0)), SimulatedPolicy):
            policies[name] = spec.solver.make

    step_policies = spec_of(problem).step_policies
    return policies | dict(step_policies(problem) if step_policies else {})


def _unmet_interface(problem: Problem, spec: SolverSpec) -> list[str]:
    return [f"{param}={value}" for param, value in spec.interface.items() if getattr(problem, param) != value]


def _why_refused(problem: Problem, name: str, choices: list[str]) -> str:
    spec = solvers_of(problem).get(name)
    if spec is None:
        return f"{name!r} is no baseline that decides step by step here{did_you_mean(str(name), choices)}"
    if name.startswith(ORACLE):
        return f"{name} is an oracle, which sees what is hidden from agents"
    if not isinstance(spec.solver, PolicySolver):
        return f"{name} plans a whole episode, and does not decide step by step"

    unmet = _unmet_interface(problem, spec)
    if unmet and name in _policies(with_interface(problem, spec.interface)):
        return f"{name} needs an environment with {', '.join(unmet)}"
    return f"{name} makes decisions that this environment's actions cannot express"


def _best_heuristic(problem: Problem, names: list[str]) -> str:
    """Return the one with the best mean objective on the validation instances."""
    if not names:
        raise UserError("No heuristic can act in this environment. Name another baseline, such as naive.")
    if len(names) == 1:
        return names[0]

    instances = problem.validation_instances(spec_of(problem).n_validation_instances)
    solvers = solvers_of(problem)
    return min(names, key=lambda name: _total_cost(problem.for_instances(instances), solvers[name], instances))


def _total_cost(problem: Problem, spec: SolverSpec, instances: list[Instance]) -> float:
    problem = with_interface(problem, spec.interface)
    if spec.batch_solver is not None:
        return sum(solution.objective for solution in spec.batch_solver(problem, instances))

    options = SolverOptions(math.inf, np.random.default_rng(0))
    with counted():
        return sum(spec.solver(problem, instance, options).objective for instance in instances)
