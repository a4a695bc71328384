"""An evaluation as a job: everything that another process or machine needs to build its benchmark."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.agents.acting import Agent
from allocenv.agents.config import format_assignments
from allocenv.agents.portfolio import default_portfolio
from allocenv.agents.pretrained.solvers import needed_params, pretrained_solvers, pretrained_with_other_features
from allocenv.core import Instance, Problem
from allocenv.core.clock import counted
from allocenv.core.interface import with_interface
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import ORACLE, Solution, Solver, SolverOptions, SolverSpec
from allocenv.evaluation.comparisons import ShowProgress, no_progress
from allocenv.evaluation.instances import with_room_for
from allocenv.evaluation.runner import Benchmark, Method, with_time_limit
from allocenv.evaluation.setting import Setting, problem_for
from allocenv.heuristics import random_legal
from allocenv.planner import as_solver
from allocenv.problems.registry import solvers_of, spec_of
from allocenv.utils.errors import ArgumentError, UserError
from allocenv.utils.hashing import fingerprint
from allocenv.utils.provenance import code_fingerprint
from allocenv.utils.spelling import parse_names

SAMPLED_SUFFIX = "_sampled"  # row name suffix for an agent's best-of-many-trajectories result
PUBLISHED_PREFIX = "published_"  # row name prefix for results from the literature; see `Problem.published_objectives`

# Anytime methods are also run with these fractions of the time limit, to show their quality over time.
SHORT_LIMIT_FRACTIONS = (0.01, 0.1)
ANYTIME_KINDS = ("search", "exact", "planner")

KIND_BY_ROLE = {
    "quick": "rule",
    "start": "rule",
    "anytime": "search",
    "exact": "exact",
    "external": "search",
    "none": "rule",
}


class UntimedMethod(NamedTuple):
    """A method that has no time limit yet."""

    solvers: Sequence[Solver]  # one for each training run
    kind: str  # as in `Method`
    problem: Problem  # with the method's own `interface_params`

    def with_limit(self, seconds: float) -> Method:
        """Return the method with a time limit."""
        first_run, *other_runs = [with_time_limit(solver, seconds) for solver in self.solvers]
        return Method(first_run, self.kind, seconds, other_runs, self.problem)


@dataclass(frozen=True)
class EvaluationJob:
    """A picklable description of an evaluation. `allocenv.evaluate` describes the fields."""

    setting: Setting
    agents: Mapping[str, Sequence[Agent]]  # row name -> one agent per training run
    against: str
    seconds: float
    seed: int
    seeds: int

    @property
    def cache_key(self) -> str | None:
        """A hash of everything that determines the results; None if an agent is user-defined code, which may change."""
        agent_hashes = {name: [agent.fingerprint for agent in runs] for name, runs in self.agents.items()}
        if any(None in hashes for hashes in agent_hashes.values()):
            return None

        setting = self.setting
        options = (self.against, self.seconds, self.seed, self.seeds, repr(sorted(setting.params.items())))
        return fingerprint((setting.problem_name, setting.instances, options, agent_hashes, code_fingerprint()))

    def prepare(self, show_progress: ShowProgress = no_progress) -> Benchmark:
        """Load and compile all methods, and build the benchmark. Its last round runs every method at the full limit."""
        methods = self._methods()
        for name, method in methods.items():
            show_progress(f"{name}: compiling", 0.0)
            self._warm_up(method)

        anytime_methods = {name: method for name, method in methods.items() if method.kind in ANYTIME_KINDS}
        rounds = [_with_limit(anytime_methods, fraction * self.seconds) for fraction in SHORT_LIMIT_FRACTIONS]
        rounds.append(_with_limit(methods, self.seconds))
        return Benchmark(self.setting.problem, self.setting.instances, rounds)

    def objective_notes(self, method_names: Collection[str]) -> list[str]:
        """Return a note about any of these methods that were trained for another kind of objective."""
        problem = self.setting.problem
        trained_for = {name: spec.trained_for for name, spec in pretrained_solvers(problem).items()}
        trained_for |= {name: runs[0].trained_for(type(problem)) for name, runs in self.agents.items()}

        names_by_objective: dict[str, list[str]] = {}
        for name, objective in trained_for.items():
            if name in method_names and objective not in ("", problem.minimises):
                names_by_objective.setdefault(objective, []).append(name)

        return [
            f"Trained for another objective ({objective}), and not expected to do well on this one: {', '.join(names)}."
            for objective, names in names_by_objective.items()
        ]

    def _warm_up(self, method: UntimedMethod) -> None:
        """Run a method once, so that no measured time includes loading or compiling."""
        _, first_instance = self.setting.instances[0]
        instance = method.problem.excerpt(first_instance)
        problem = method.problem if instance is first_instance else with_room_for(method.problem, [instance])

        for solver in method.solvers:
            options = SolverOptions(min(SHORT_LIMIT_FRACTIONS) * self.seconds, np.random.default_rng(self.seed))
            with counted():  # as in the benchmark; a wall-time limit would cut plans short
                solver(problem, instance, options)

    def _methods(self) -> dict[str, UntimedMethod]:
        """Return the user's agents, followed by the baselines, so that an incompatible agent fails early."""
        methods = self._agent_methods() if self.agents else {}

        for name, baseline in self._baselines().items():
            if name in methods and baseline.kind == "agent":
                name = f"built-in {name}" if name in solvers_of(self.setting.problem) else f"pretrained {name}"
            if name in methods:
                raise UserError(f"{name}: a baseline has this name; give the agent another one.")
            methods[name] = baseline
        return methods

    def _agent_methods(self) -> dict[str, UntimedMethod]:
        """Return a deterministic method for each agent and, where possible, a best-of-many-samples method."""
        from allocenv.agents.solvers import episode_solver, sampling_solver  # imports torch

        methods = {}
        for name, runs in self.agents.items():
            problem = problem_for(runs[0], self.setting.problem)
            methods[name] = UntimedMethod([episode_solver(agent) for agent in runs], "agent", problem)

            candidates = [sampling_solver(agent, problem) for agent in runs]
            samplers = [solver for solver in candidates if solver is not None]
            sampled_name = name + SAMPLED_SUFFIX
            if len(samplers) == len(runs) and sampled_name not in self.agents:
                methods[sampled_name] = UntimedMethod(samplers, "agent", problem)
        return methods

    def _baselines(self) -> dict[str, UntimedMethod]:
        """Return the baselines selected by `against`."""
        if self.agents and not self.against.strip(", "):
            return {}

        problem = self.setting.problem
        specs = _available_baselines(problem) | _published_results(self.setting)
        for name in self.against.split(","):
            if name not in specs and (requirements := spec_of(problem).solver_requirements.get(name)):
                assignments = ", ".join(format_assignments(requirements))
                raise ArgumentError(f"`against`: {name} needs the problem parameters {assignments}.")
            if name not in specs and (params := needed_params(name, problem)):
                assignments = ", ".join(format_assignments(params))
                raise ArgumentError(f"`against`: the weights of {name} require the problem parameters {assignments}.")

        try:
            names = parse_names(self.against, specs, "`against`")
        except ValueError as error:
            message = str(error)
            if unusable := pretrained_with_other_features(problem):
                message += f" Not available, because they were trained with other features: {', '.join(unusable)}."
            raise ArgumentError(message) from None

        baselines = {}
        for name in names:
            spec = specs[name]
            baselines[name] = UntimedMethod(
                [spec.solver], _kind_of(name, spec), with_interface(problem, spec.interface)
            )
        return baselines


def _available_baselines(problem: Problem) -> dict[str, SolverSpec]:
    """Return random actions, the problem's solvers, the planner, and the pretrained agents that fit the problem."""
    solvers = solvers_of(problem)
    baselines = {"random": SolverSpec(PolicySolver(lambda problem, rng: random_legal(rng)), "none"), **solvers}

    if any(spec.role != "none" for spec in solvers.values()):
        # On a partially observable problem, picking the best of several plans amounts to hindsight.
        planner_name = "planner" if problem.fully_observable else f"{ORACLE}planner"
        baselines[planner_name] = SolverSpec(as_solver(default_portfolio(problem)), "none")
    return baselines | pretrained_solvers(problem)


def _published_results(setting: Setting) -> dict[str, SolverSpec]:
    """Return a solver that looks up the result of each method that has a published one for every instance."""
    by_instance = [setting.problem.published_objectives(instance) for _, instance in setting.instances]
    methods = [method for method in by_instance[0] if all(method in objectives for objectives in by_instance)]
    return {PUBLISHED_PREFIX + method: SolverSpec(partial(_look_up, method), "none") for method in methods}


def _look_up(method: str, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
    return Solution.without_actions(problem.published_objectives(instance)[method], found_by=method)


def _with_limit(methods: Mapping[str, UntimedMethod], seconds: float) -> dict[str, Method]:
    return {name: method.with_limit(seconds) for name, method in methods.items()}


def _kind_of(name: str, spec: SolverSpec) -> str:
    if name.startswith(ORACLE):
        return "oracle"
    if name.startswith(PUBLISHED_PREFIX):
        return "published"
    if name == "planner":
        return "planner"
    if spec.learned:
        return "agent"
    return KIND_BY_ROLE[spec.role]
