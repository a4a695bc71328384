"""Named methods for hybrid storage: policies that replay whole traces, and solvers for the environment."""

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.comparison import MethodSpec
from allocenv.core.rollout import PolicySolver, rollout
from allocenv.core.solver import Solution, SolverOptions, SolverSpec
from allocenv.problems.storage.instance_sets import Window
from allocenv.problems.storage.model import STAY
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.solvers.belady import tuned_belady
from allocenv.problems.storage.solvers.cde import tuned_cde
from allocenv.problems.storage.solvers.episode_rules import RULES, as_solver, oracle_reuse, run_rule
from allocenv.problems.storage.solvers.foresight.agent import Foresight
from allocenv.problems.storage.solvers.frequency import FrequencyPolicy, FrequencyReplayer
from allocenv.problems.storage.solvers.harmonia import Harmonia
from allocenv.problems.storage.solvers.heuristics import (
    ADMIT_5_PERCENT,
    ADMIT_ALL,
    FixedTarget,
    SelectiveLru,
    lru_tuned_in_hindsight,
    lru_tuned_on_first_half,
)
from allocenv.problems.storage.solvers.hps import HPS, default_epoch_length
from allocenv.problems.storage.solvers.learned_admission import AdmissionPolicy, LearnedAdmission, pretrained_weights
from allocenv.problems.storage.solvers.s3_fifo import S3Fifo
from allocenv.problems.storage.solvers.sibyl import Sibyl

#: The policies for `allocenv evaluate storage --trace`. `make(trace, system, seed)` returns a `simulation.Replayer`.
POLICIES = {
    "slow_only": MethodSpec(
        make=lambda trace, system, seed: FixedTarget(STAY),
        description="every page stays on the slowest device",
    ),
    "lru": MethodSpec(
        make=lambda trace, system, seed: SelectiveLru(ADMIT_ALL),
        description="admits every request, and evicts the least recently used pages",
    ),
    "lru_p05": MethodSpec(
        make=lambda trace, system, seed: SelectiveLru(ADMIT_5_PERCENT),
        description="LRU that admits 5 % of the requests at random",
    ),
    "s3fifo": MethodSpec(
        make=lambda trace, system, seed: S3Fifo(),
        description="admits every request, and evicts by S3-FIFO",
    ),
    "frequency": MethodSpec(
        make=lambda trace, system, seed: FrequencyReplayer(trace),
        description="admits pages that are used more often than the one they would evict, as TinyLFU does",
    ),
    "tuned_lru": MethodSpec(
        make=lru_tuned_on_first_half,
        description="selective LRU, tuned on the first half",
        trained_before=True,
    ),
    "cde": MethodSpec(
        make=lambda trace, system, seed: tuned_cde(trace, system),
        description="sends hot or random writes to the fastest device, and cold sequential ones to the slowest",
        trained_before=True,
    ),
    "hps": MethodSpec(
        make=lambda trace, system, seed: HPS(default_epoch_length(trace)),
        description="promotes the most used pages at the end of each epoch",
    ),
    "oracle_tuned_lru": MethodSpec(
        make=lru_tuned_in_hindsight,
        description="selective LRU, tuned on the half on which it is evaluated",
    ),
    "oracle_cost_aware": MethodSpec(
        make=lambda trace, system, seed: tuned_belady(trace, system),
        description="Belady's rule for pages that are used often enough to pay for their move; tuned in hindsight",
    ),
    "sibyl": MethodSpec(
        make=Sibyl,
        description="Sibyl (ISCA 2022): C51 chooses each request's device, learning online",
        learned=True,
    ),
    "admission": MethodSpec(
        make=lambda trace, system, seed: LearnedAdmission(),
        description="ours: admits requests that are expected to save more than they cost, learning their reuse online",
        learned=True,
    ),
    "foresight": MethodSpec(
        make=Foresight.trained_on_first_half,
        description="ours: learns page values on the first half and online, and picks a rule by shadow simulation",
        learned=True,
        trained_before=True,
    ),
    "harmonia": MethodSpec(
        make=Harmonia,
        description="Harmonia (2025): one Q-network places and one migrates, learning online",
        learned=True,
    ),
}


def _solve_by_frequency(problem: Storage, window: Window, options: SolverOptions) -> Solution:
    solver = PolicySolver(lambda problem, rng: FrequencyPolicy(window), "frequency")
    return solver(problem, window, options)


def _pretrained_policy(problem: Storage, rng: np.random.Generator) -> AdmissionPolicy:
    return AdmissionPolicy(pretrained_weights())


#: Solvers available in every mode.
SOLVERS = {
    **{name: SolverSpec(as_solver(rule, name), "quick") for name, rule in RULES.items()},
    "oracle_reuse": SolverSpec(oracle_reuse, "none"),
}

#: Additional solvers for `admission` mode.
ADMISSION_SOLVERS = {
    "admission": SolverSpec(PolicySolver(_pretrained_policy), "quick", learned=True),
    "frequency": SolverSpec(_solve_by_frequency, "quick"),
}


def solvers_for(problem: Storage) -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem's mode, by name."""
    if problem.mode == "admission":
        return SOLVERS | ADMISSION_SOLVERS
    return SOLVERS


def expert(problem: Storage, window: Window, max_steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return actions [n, 2] and rewards [n] to imitate, from the `admission` policy or else the best simple rule."""
    if problem.mode == "admission":
        (best,) = rollout(problem, [window], _pretrained_policy(problem, rng), max_steps)
    else:
        episodes = [run_rule(problem, window, rule, np.random.default_rng(0), max_steps) for rule in RULES.values()]
        best = min(episodes, key=lambda episode: episode.cost)
    return best.actions, best.rewards
