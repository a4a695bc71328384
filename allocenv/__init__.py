"""Allocation problems as environments, with agents and planners.

`make` creates a Gymnasium environment, `train` trains an agent, `load` reads one, `evaluate` compares it with the
baselines, and `plan` solves one instance.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from allocenv.core.spec import ProblemSpec as ProblemSpec
from allocenv.problems.registry import PROBLEMS as PROBLEMS
from allocenv.problems.registry import make_problem as make_problem
from allocenv.problems.registry import register as register
from allocenv.problems.registry import register_environments

if TYPE_CHECKING:
    from allocenv.agents.acting import Agent as Agent
    from allocenv.agents.sb3.policies import SetPolicy as SetPolicy
    from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork as BaseTwoStageNetwork
    from allocenv.agents.two_stage.network import TwoStageNetwork as TwoStageNetwork
    from allocenv.api import evaluate as evaluate
    from allocenv.api import load as load
    from allocenv.api import plan as plan
    from allocenv.api import train as train
    from allocenv.core import Problem as Problem
    from allocenv.core import Sizes as Sizes
    from allocenv.core.batch import Batch as Batch
    from allocenv.core.rollout import Policy as Policy
    from allocenv.core.rollout import PolicySolver as PolicySolver
    from allocenv.core.solver import Solution as Solution
    from allocenv.core.solver import SolverSpec as SolverSpec
    from allocenv.evaluation.results import Results as Results
    from allocenv.heuristics import HEURISTICS as HEURISTICS
    from allocenv.problems.budget.allocator import Allocator as Allocator
    from allocenv.utils.paths import MissingData as MissingData
    from allocenv.wrappers.sb3 import make_sb3 as make_sb3
    from allocenv.wrappers.single import make as make
    from allocenv.wrappers.single import make_two_step as make_two_step
    from allocenv.wrappers.vector import make_vec as make_vec

# Public names and their modules, which are imported on first access to keep `import allocenv` fast.
_LAZY = {
    "train": "allocenv.api",
    "load": "allocenv.api",
    "evaluate": "allocenv.api",
    "Agent": "allocenv.agents.acting",
    "Results": "allocenv.evaluation.results",
    "SetPolicy": "allocenv.agents.sb3.policies",
    "BaseTwoStageNetwork": "allocenv.agents.two_stage.base_network",
    "TwoStageNetwork": "allocenv.agents.two_stage.network",
    "PolicySolver": "allocenv.core.rollout",
    "SolverSpec": "allocenv.core.solver",
    "Solution": "allocenv.core.solver",
    "MissingData": "allocenv.utils.paths",
    "Allocator": "allocenv.problems.budget.allocator",
    "Batch": "allocenv.core.batch",
    "Policy": "allocenv.core.rollout",
    "Problem": "allocenv.core",
    "Sizes": "allocenv.core",
    "plan": "allocenv.api",
    "HEURISTICS": "allocenv.heuristics",
    "make": "allocenv.wrappers.single",
    "make_sb3": "allocenv.wrappers.sb3",
    "make_two_step": "allocenv.wrappers.single",
    "make_vec": "allocenv.wrappers.vector",
}
__all__ = [
    "HEURISTICS",
    "PROBLEMS",
    "Agent",
    "Allocator",
    "BaseTwoStageNetwork",
    "Batch",
    "MissingData",
    "Policy",
    "PolicySolver",
    "Problem",
    "ProblemSpec",
    "Results",
    "SetPolicy",
    "Sizes",
    "Solution",
    "SolverSpec",
    "TwoStageNetwork",
    "evaluate",
    "load",
    "make",
    "make_problem",
    "make_sb3",
    "make_two_step",
    "make_vec",
    "plan",
    "register",
    "train",
]


def __getattr__(name: str) -> Any:
    if name not in _LAZY:
        raise AttributeError(f"module 'allocenv' has no attribute {name!r}")
    value = getattr(import_module(_LAZY[name]), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if find_spec("gymnasium") is not None:  # optional: the rollout allocator does not need it
    register_environments()
