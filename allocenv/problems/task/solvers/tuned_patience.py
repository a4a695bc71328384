"""The rule `tuned_patience` for whole teams: the baseline that an agent has to beat."""

from typing import NamedTuple

from allocenv.problems.task.proposals import BestProposal
from allocenv.problems.task.solvers.learnt import patience
from allocenv.problems.task.solvers.learnt.features import EXCESS, PRESSURE

BUSY = EXCESS + 3  # column of the time until the task is done


class TunedPatience(NamedTuple):
    """Send a team if its cost exceeds the task's cover cost by less than a tolerated share.

    The defaults are the best on the set `training` of the preset `rbf`: `python -m tests.benchmarks.tune_rules task`.
    """

    tolerance: float = 0.3
    pressure_weight: float = 0.0  # more is tolerated while many tasks are left for little time
    busy_weight: float = 0.1  # less is tolerated of a team that stays away for long

    def policy(self) -> BestProposal:
        """Return the rule as a policy."""
        weights = patience(self.tolerance)
        weights[PRESSURE] = self.pressure_weight
        weights[BUSY] = -self.busy_weight
        return BestProposal(weights)
