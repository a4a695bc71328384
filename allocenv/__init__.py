"""Allocation problems as environments, with agents and planners.

`make("vm")` returns a Gymnasium environment, `make_vec("vm", 8)` a native vector environment. Gymnasium's own call
works too: `gymnasium.make("allocenv:allocenv/VMRescheduling-v0")`.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from allocenv.problems import PROBLEMS as PROBLEMS
from allocenv.problems import make_problem as make_problem
from allocenv.problems import register_environments

if TYPE_CHECKING:
    from allocenv.core import Problem as Problem
    from allocenv.core import Sizes as Sizes
    from allocenv.core.rollout import Batch as Batch
    from allocenv.core.rollout import Policy as Policy
    from allocenv.heuristics import HEURISTICS as HEURISTICS
    from allocenv.planner import plan as plan
    from allocenv.problems.budget.allocator import Allocator as Allocator
    from allocenv.wrappers.sb3 import make_sb3 as make_sb3
    from allocenv.wrappers.single import make as make
    from allocenv.wrappers.single import make_sequential as make_sequential
    from allocenv.wrappers.vector import make_vec as make_vec

# Public names and their modules, which are imported on first access to keep `import allocenv` fast.
_LAZY = {
    "Allocator": "allocenv.problems.budget.allocator",
    "Batch": "allocenv.core.rollout",
    "Policy": "allocenv.core.rollout",
    "Problem": "allocenv.core",
    "Sizes": "allocenv.core",
    "plan": "allocenv.planner",
    "HEURISTICS": "allocenv.heuristics",
    "make": "allocenv.wrappers.single",
    "make_sb3": "allocenv.wrappers.sb3",  # imports torch
    "make_sequential": "allocenv.wrappers.single",
    "make_vec": "allocenv.wrappers.vector",
}
__all__ = [
    "HEURISTICS",
    "PROBLEMS",
    "Allocator",
    "Batch",
    "Policy",
    "Problem",
    "Sizes",
    "make",
    "make_problem",
    "make_sb3",
    "make_sequential",
    "make_vec",
    "plan",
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
