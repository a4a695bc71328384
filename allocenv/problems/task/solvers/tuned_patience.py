"""The rule `tuned_patience` for whole teams: the baseline that an agent has to beat."""

from typing import NamedTuple

from allocenv.problems.task.solvers.linear.policy import BestProposal
from allocenv.problems.task.teams.features import DURATION, PRESSURE
from allocenv.problems.task.teams.weights import patience_weights


class TunedPatience(NamedTuple):
    """A rule that sends a team if its cost exceeds the task's cover cost by less than a tolerated share.

    The defaults are the best on the set `training` of the preset `rbf`: `python -m tests.benchmarks.tune_rules task`.
    """

    tolerance: float = 0.3
    pressure_weight: float = 0.0  # raises the tolerance while many tasks remain for little time
    busy_weight: float = 0.1  # lowers it for a team that would be busy for long

    def policy(self) -> BestProposal:
        """Return the rule as a policy."""
        weights = patience_weights(self.tolerance)
        weights[PRESSURE] = self.pressure_weight
        weights[DURATION] = -self.busy_weight
        return BestProposal(weights)
