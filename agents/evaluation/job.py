"""An evaluation as a job: everything that another process or machine needs to build its benchmark."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.agents.acting import Agent
from allocenv.agents.config import format_assignments
from allocenv.agents.evaluation.setting import Setting
from allocenv.agents.pretrained.solvers import needed_params, pretrained_solvers
from allocenv.core.clock import counted
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import ORACLE, Solver, SolverOptions, SolverSpec
from allocenv.evaluation.benchmark import Benchmark, Method, within
from allocenv.evaluation.runner import Show
from allocenv.heuristics import random_legal
from allocenv.planner import as_solver
from allocenv.problems.registry import solvers_of
from allocenv.utils.hashing import fingerprint
from allocenv.utils.provenance import code_fingerprint
from allocenv.utils.spelling import parse_names

SAMPLED = "_sampled"  # ends the name of an agent's best of many trajectories
SHORTER = (0.01, 0.1)  # shares of the time limit at which searches also run, to show quality over time
_USES_TIME = ("search", "exact", "planner")
_KIND_OF_ROLE = {"quick": "rule", "anytime": "search", "exact": "exact", "none": "rule"}


class Entry(NamedTuple):
    """One row of the table."""

    solvers: Sequence[Solver]  # one for each training seed
    kind: str  # one of `benchmark.KINDS`

    def method(self, seconds: float) -> Method:
        """Return the method under a time limit."""
        first, *others = (within(solver, seconds) for solver in self.solvers)
        return Method(first, self.kind, seconds, others)


@dataclass(frozen=True)
class EvaluationJob:
    """Picklable description of an evaluation; the fields are as in `allocenv.evaluate`."""

    setting: Setting
    agents: Mapping[str, Sequence[Agent]]
    against: str
    seconds: float
    seed: int
    seeds: int

    @property
    def key(self) -> str | None:
        """Hash of everything that determines the results; None with a user's code, which may have changed."""
        weights = {name: [agent.fingerprint for agent in seeds] for name, seeds in self.agents.items()}
        if any(None in fingerprints for fingerprints in weights.values()):
            return None
        setting = self.setting
        options = (self.against, self.seconds, self.seed, self.seeds, repr(sorted(setting.params.items())))
        return fingerprint((setting.problem_name, setting.instances, options, weights, code_fingerprint()))

    def prepare(self, show: Show = lambda text, share: None) -> Benchmark:
        """Load and compile all methods, so that no measured time includes that, and return their benchmark."""
        problem = self.setting.problem
        _, first_instance = self.setting.instances[0]
        methods = self._methods()

        for name, method in methods.items():
            show(f"{name}: compiling", 0.0)
            for solver in method.solvers:
                with counted():  # as it will run: a wall-time limit would cut plans short
                    options = SolverOptions(SHORTER[0] * self.seconds, np.random.default_rng(self.seed))
                    solver(problem, first_instance, options)

        searches = {name: method for name, method in methods.items() if method.kind in _USES_TIME}
        rounds = [_round(searches, share * self.seconds) for share in SHORTER]
        return Benchmark(problem, self.setting.instances, [*rounds, _round(methods, self.seconds)])

    def _methods(self) -> dict[str, Entry]:
        """Return the user's agents, then the baselines; an agent that does not fit thus fails before a long wait."""
        methods = self._agents() if self.agents else {}
        for name, baseline in self._baselines().items():
            if name in methods and baseline.kind == "agent":
                name = f"pretrained {name}"
            if name in methods:
                raise ValueError(f"{name}: a baseline has this name; give the agent another one.")
            methods[name] = baseline
        return methods

    def _agents(self) -> dict[str, Entry]:
        from allocenv.agents.solvers import episode_solver, sampling_solver  # imports torch

        methods = {}
        for name, seeds in self.agents.items():
            methods[name] = Entry([episode_solver(agent) for agent in seeds], "agent")

            samplers = [solver for agent in seeds if (solver := sampling_solver(agent, self.setting.problem))]
            if len(samplers) == len(seeds) and name + SAMPLED not in self.agents:
                methods[name + SAMPLED] = Entry(samplers, "agent")
        return methods

    def _baselines(self) -> dict[str, Entry]:
        """Return those of the problem's solvers, the planner and the pretrained agents that `against` names."""
        if self.agents and not self.against.strip(", "):
            return {}

        problem = self.setting.problem
        planner = "planner" if problem.fully_observable else f"{ORACLE}planner"  # keeping the best try is hindsight
        specs = {
            "random": SolverSpec(PolicySolver(lambda problem, rng: random_legal(rng)), "none"),
            **solvers_of(problem),
            planner: SolverSpec(as_solver(solvers_of(problem)), "none"),
            **pretrained_solvers(problem),
        }
        for name in self.against.split(","):
            if name not in specs and (needed := needed_params(name, problem)):
                raise ValueError(
                    f"--against {name}: its weights need --set {' --set '.join(format_assignments(needed))}."
                )

        names = parse_names(self.against, specs, "--against")
        return {name: Entry([specs[name].solver], _kind(name, specs[name])) for name in names}


def _round(methods: Mapping[str, Entry], seconds: float) -> dict[str, Method]:
    return {name: method.method(seconds) for name, method in methods.items()}


def _kind(name: str, spec: SolverSpec) -> str:
    if name.startswith(ORACLE):
        return "oracle"
    if name == "planner":
        return "planner"
    return "agent" if spec.learned else _KIND_OF_ROLE[spec.role]
