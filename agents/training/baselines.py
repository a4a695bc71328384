"""TODO."""

import math
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.agents.training.validation import OBJECTIVE, Validation
from allocenv.core.clock import counted
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import ORACLE, Solution, SolverOptions, SolverSpec
from allocenv.problems.registry import solvers_of
from allocenv.utils.hashing import fingerprint
from allocenv.utils.process import Background
from allocenv.utils.provenance import code_fingerprint

SECONDS = {"rule": np.inf, "learned": np.inf, "search": 0.1, "exact": 1.0}  # role -> time limit per instance
NOTHING, BOUND = "nothing", "bound"  # lines that do not belong to a solver
PATIENCE = 0.01  # seconds that a caller waits for the lines before it goes on without them

Baselines = Mapping[str, Mapping[str, float]]  # name -> metrics, as `Validation` returns them


def start_baselines(validation: Validation, folder: Path | None = None) -> Iterator[Baselines]:
    """Start a process that computes the lines beside the training; yield {} until it has ended, then the lines.

    Args:
        folder: cache of finished work, which later calls reuse.

    Raises:
        Exception: whatever a solver raises; ChildProcessError if the process died.
    """
    return _awaited(Background(lambda: _compute(validation, folder)))


def _awaited(lines: Background[Baselines]) -> Iterator[Baselines]:
    with lines:  # it ends with the training
        while not lines.is_done(PATIENCE):
            yield {}
        found = lines.result()
    yield found


def _compute(validation: Validation, folder: Path | None) -> Baselines:
    """Run all solvers on every instance; what the folder holds is not done again."""
    from allocenv.evaluation.cache import ResultCache, run_resumable
    from allocenv.evaluation.pool import local_pool

    work = _Work(validation)
    tasks = [str(i) for i in range(len(validation.instances))]
    key = fingerprint((sorted(SECONDS.items()), validation.instances, repr(validation.problem), code_fingerprint()))
    kept = None if folder is None else ResultCache(folder, key, lambda text: None)
    found: dict[str, dict[str, Any]] = {}
    with local_pool(work) as pool:
        for results in run_resumable(pool, tasks, kept):
            found |= results
    return work.lines([found[task] for task in tasks])


def compare_with_baselines(objective: float, lines: Baselines) -> str:
    """Return how an objective compares with each line, such as `4.0% better than greedy, 2.1% worse than exact`."""
    words = {NOTHING: "doing nothing", BOUND: "the bound"}
    phrases = []
    for name, line in lines.items():
        baseline = words.get(name, name)
        gain = line[OBJECTIVE] - objective
        # Only rounding counts as a tie: in some problems all that can be gained is 0.05 % of the objective.
        if math.isclose(line[OBJECTIVE], objective, rel_tol=1e-7):
            phrases.append(f"as good as {baseline}")
        else:
            direction = "better" if gain > 0 else "worse"
            phrases.append(f"{_share(gain, line[OBJECTIVE])} {direction} than {baseline}")
    return ", ".join(phrases)


def _share(gain: float, value: float) -> str:
    """Return the size of a gain as a percentage of the value that never reads 0.0%; of zero, as a number."""
    if not value:
        return f"{abs(gain):.4g}"
    percent = 100 * abs(gain / value)
    return f"{percent:.1f}%" if percent >= 0.1 else f"{percent:.2g}%"


class _Work:
    """Job that runs all solvers on one validation instance per task."""

    def __init__(self, validation: Validation) -> None:

        self.problem, self.instances = validation.problem, validation.instances
        solvers = dict(solvers_of(self.problem))
        if self.problem.may_stop:  # otherwise doing nothing is no plan
            nothing = np.array([self.problem.noop_action], np.int32)
            idle = PolicySolver(lambda *_: lambda batch: np.tile(nothing, (batch.n, 1)))
            solvers[NOTHING] = SolverSpec(idle, "quick")
        self.roles: dict[str, dict[str, SolverSpec]] = {role: {} for role in SECONDS}
        for name, entry in solvers.items():
            if entry.reference:
                self.roles["rule"][name] = entry
            elif entry.role != "none":
                role = {"quick": "learned" if entry.learned else "rule", "anytime": "search"}.get(entry.role, "exact")
                self.roles[role][name] = entry
        if not self.roles["search"] and not self.roles["exact"]:  # then oracles show the room for improvement
            self.roles["search"] = {name: entry for name, entry in solvers.items() if name.startswith(ORACLE)}

    def __call__(self, task: str) -> dict[str, Any]:
        """Return each solver's objective on the instance, those that did not improve their start, and the best bound.

        A search starts from the best plan of a rule, an exact solver from the best plan of all, so that neither ends
        worse than its start.
        """
        i, best, bound = int(task), None, -np.inf
        reached: dict[str, float] = {}
        idle: list[str] = []
        for role, solvers in self.roles.items():
            start: Solution | None = best if role in ("search", "exact") else None
            for name, entry in solvers.items():
                with counted():
                    rng = np.random.default_rng(i)
                    found = entry.solver(self.problem, self.instances[i], SolverOptions(SECONDS[role], rng, start))
                reached[name], bound = found.objective, max(bound, found.bound)
                if start is not None and not found.proven and np.array_equal(found.actions, start.actions):
                    idle.append(name)
                if found.objective < (np.inf if best is None else best.objective):  # an invalid plan reaches infinity
                    best = found
        return {"reached": reached, "idle": idle, "bound": bound if np.isfinite(bound) else None}

    def lines(self, found: list[dict[str, Any]]) -> Baselines:
        """Return the mean of the best solver of each role with a plan everywhere, and the bound if below all."""
        means = {name: float(np.mean([each["reached"][name] for each in found])) for name in found[0]["reached"]}
        working = {
            name for name in means if np.isfinite(means[name]) and any(name not in each["idle"] for each in found)
        }
        candidates = [[name for name in solvers if name in working] for solvers in self.roles.values()]
        lines = {name: means[name] for name in (min(names, key=means.__getitem__) for names in candidates if names)}
        if all(each["bound"] is not None for each in found):
            bound = float(np.mean([each["bound"] for each in found]))
            if all(bound < value - 1e-9 for value in lines.values()):
                lines[BOUND] = bound
        return {name: {"objective": value} for name, value in lines.items()}
