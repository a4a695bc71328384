"""The public names that `allocenv` imports on first use, so that `import allocenv` loads neither torch nor numba."""

import sys
from importlib import import_module

MODULE_OF = {
    "Agent": "allocenv.agents.acting",
    "SetPolicy": "allocenv.agents.sb3.policies",
    "SetExtractor": "allocenv.agents.sb3.extractor",
    "PPO": "allocenv.agents.sb3.ppo",
    "MaskablePPO": "allocenv.agents.sb3.ppo",
    "Minibatch": "allocenv.agents.sb3.ppo",
    "PPOAgent": "allocenv.agents.sb3.algorithms",
    "MaskablePPOAgent": "allocenv.agents.sb3.algorithms",
    "TwoStageAgent": "allocenv.agents.two_stage.agent",
    "BaseTwoStageNetwork": "allocenv.agents.two_stage.base_network",
    "TwoStageNetwork": "allocenv.agents.two_stage.network",
    "BaseGraphNetwork": "allocenv.agents.two_stage.graph.base_network",
    "GraphNetwork": "allocenv.agents.two_stage.graph.network",
    "benchmark": "allocenv.api",
    "evaluate": "allocenv.api",
    "load": "allocenv.api",
    "plan": "allocenv.api",
    "train": "allocenv.api",
    "check_problem": "allocenv.checker.check",
    "Problem": "allocenv.core",
    "Sizes": "allocenv.core",
    "Batch": "allocenv.core.batch",
    "Graph": "allocenv.core.graph.graph",
    "GraphSchema": "allocenv.core.graph.graph",
    "Relation": "allocenv.core.graph.graph",
    "GraphWriter": "allocenv.core.graph.graph_writer",
    "ResourceState": "allocenv.core.resource_state",
    "Policy": "allocenv.core.solving.rollout",
    "PolicySolver": "allocenv.core.solving.rollout",
    "Solution": "allocenv.core.solving.solver",
    "SolverSpec": "allocenv.core.solving.solver",
    "ProblemSpec": "allocenv.core.spec",
    "Results": "allocenv.evaluation.results",
    "BenchmarkResults": "allocenv.evaluation.suite.results",
    "TrainingTask": "allocenv.evaluation.suite.training_task",
    "HEURISTICS": "allocenv.heuristics",
    "Allocator": "allocenv.tools.budget.allocator.allocator",
    "Question": "allocenv.tools.voting.sampling",
    "Sample": "allocenv.tools.voting.sampling",
    "VoteResult": "allocenv.tools.voting.vote",
    "vote": "allocenv.tools.voting.vote",
    "UserError": "allocenv.utils.errors",
    "MissingData": "allocenv.utils.paths",
    "trust_code": "allocenv.utils.trust",
    "make_sb3": "allocenv.wrappers.sb3",
    "make": "allocenv.wrappers.single",
    "make_vec": "allocenv.wrappers.vector",
}


def import_export(name: str) -> object:
    """Import a public name, and keep it in the package for the next access. Raises AttributeError for other names."""
    if name not in MODULE_OF:
        raise AttributeError(f"module 'allocenv' has no attribute {name!r}")

    value = getattr(import_module(MODULE_OF[name]), name)
    setattr(sys.modules["allocenv"], name, value)
    return value


def list_exports() -> list[str]:
    """Return the names in the package, including those that are not imported yet."""
    return sorted({*vars(sys.modules["allocenv"]), *MODULE_OF})
