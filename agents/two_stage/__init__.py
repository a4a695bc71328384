"""Two-stage agent: chooses a slot, then a placement for it. It is independent of the problem.

The names here need no torch. Training is in `agent.py`, the network in `network.py`.
"""

from allocenv.agents.two_stage.decoding import TwoStagePolicy
from allocenv.agents.two_stage.inference import FrozenNetwork
from allocenv.agents.two_stage.solver import GuidedSolver, TwoStageSolver

__all__ = ["FrozenNetwork", "GuidedSolver", "TwoStagePolicy", "TwoStageSolver"]
