"""The rule `tuned_patience` for whole teams: the best hand-written rule."""

from typing import NamedTuple

from allocenv.problems.task.solvers.linear.policy import BestProposal
from allocenv.problems.task.solvers.linear.weights import patience_weights
from allocenv.problems.task.teams.features import DURATION, PRESSURE


class TunedPatience(NamedTuple):
    """A rule that sends a team if its cost is less than (1 + tolerance) times the task's cover cost.

    The defaults were tuned on other missions of the `rbf` preset: `python -m benchmarks.tuning.rules task`.
    """

    tolerance: float = 0.3
    pressure_weight: float = 0.0  # raises the tolerance when many tasks remain and time is short
    busy_weight: float = 0.1  # lowers the tolerance for a team that would be busy for a long time

    def policy(self) -> BestProposal:
        """Return the rule as a policy."""
        weights = patience_weights(self.tolerance)
        weights[PRESSURE] = self.pressure_weight
        weights[DURATION] = -self.busy_weight
        return BestProposal(weights)
