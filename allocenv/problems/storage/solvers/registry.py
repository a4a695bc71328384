"""The named policies of hybrid storage, and the expert that agents imitate."""

from collections.abc import Mapping

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.comparison import MethodSpec
from allocenv.core.rollout import Policy, PolicySolver, rollout
from allocenv.core.solver import SolverSpec
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.solvers.admission_rule import AdmissionReplayer, admission_policy
from allocenv.problems.storage.solvers.belady import tuned_belady
from allocenv.problems.storage.solvers.cde import tuned_cde
from allocenv.problems.storage.solvers.frequency import FrequencyReplayer
from allocenv.problems.storage.solvers.harmonia import Harmonia
from allocenv.problems.storage.solvers.heuristics import FixedTarget, Lru
from allocenv.problems.storage.solvers.idle_migration import IdleMigration, joint_policy, migration_policy
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from allocenv.problems.storage.solvers.s3_fifo import S3Fifo
from allocenv.problems.storage.solvers.sibyl import Sibyl

IDLE_MIGRATION = "idle_migration"

#: `make(trace, system, seed)` returns a `simulation.Replayer`.
POLICIES = {
    "slow_only": MethodSpec(
        make=lambda trace, system, seed: FixedTarget(STAY),
        description="every page stays on the slowest device",
    ),
    "lru": MethodSpec(
        make=lambda trace, system, seed: Lru(),
        description="admits every request, and evicts the least recently used pages",
    ),
    "lru_p05": MethodSpec(
        make=lambda trace, system, seed: Lru(probability=0.05),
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
    "cde": MethodSpec(
        make=lambda trace, system, seed: tuned_cde(trace, system),
        description="sends hot or random writes to the fastest device, and cold sequential ones to the slowest",
        trained_before=True,
    ),
    "admission": MethodSpec(
        make=lambda trace, system, seed: AdmissionReplayer(trace),
        description="admits requests that are expected to save more than they cost, counting their reuse online",
    ),
    IDLE_MIGRATION: MethodSpec(
        make=lambda trace, system, seed: IdleMigration(),
        description="demotes and reads ahead in idle time, and admits by the devices' queues; needs loop=open",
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
    "harmonia": MethodSpec(
        make=Harmonia,
        description="Harmonia (2025): one Q-network places and one migrates, learning online",
        learned=True,
    ),
}


#: The candidates for the best rule, which training draws as a line in TensorBoard.
REFERENCE_RULES = ("lru_p05", "frequency", "cde", "admission", IDLE_MIGRATION)

EXPERTS: Mapping[str, Policy] = {"admission": admission_policy, "migration": migration_policy, "joint": joint_policy}


def solvers_for(problem: Storage) -> dict[str, SolverSpec]:
    """Return the policies that can run on the problem's system, by name.

    None of them is in the planner's portfolio: with a hidden future, choosing the best afterwards is hindsight.
    """
    return {
        name: SolverSpec(_as_solver(name), "none", learned=policy.learned, reference=name in REFERENCE_RULES)
        for name, policy in POLICIES.items()
        if name != IDLE_MIGRATION or problem.loop == "open"
    }


def expert(problem: Storage, window: Window, max_steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return actions [n, 2] and rewards [n] to imitate, from the rule of the problem's mode."""
    (episode,) = rollout(problem, [window], EXPERTS[problem.mode], max_steps)
    return episode.actions, episode.rewards


def _as_solver(name: str) -> PolicySolver:
    def make_policy(problem: Storage, rng: np.random.Generator) -> Policy:
        return ReplayPolicy(POLICIES[name].make, int(rng.integers(2**31)), reads_ahead=name == IDLE_MIGRATION)

    return PolicySolver(make_policy, name)
