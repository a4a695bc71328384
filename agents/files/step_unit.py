"""The length of a training as users see it. Configs and checkpoints count the algorithm's own steps."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

DECISIONS = "decisions"
EPISODES = "episodes"


@dataclass(frozen=True)
class StepUnit:
    """A unit for the length of a training. The default is for stored results that cannot tell their decisions.

    Args:
        name: the unit's name, in the plural.
        per_step: how many of it one step of the algorithm takes.
    """

    name: str = "steps"
    per_step: float = 1.0

    @classmethod
    def of_validations(cls, evaluations: Sequence[Mapping[str, float]]) -> StepUnit:
        """Return the unit `decisions` of a run with these validations. It is exact at the last one."""
        if not evaluations or DECISIONS not in evaluations[-1]:
            return cls()

        last = evaluations[-1]
        return cls(DECISIONS, last[DECISIONS] / last["step"]) if last["step"] else cls()

    def count(self, steps: int) -> int:
        """Return a number of steps in this unit."""
        return round(steps * self.per_step)

    def steps(self, count: int) -> int:
        """Return the fewest steps that take so many of this unit."""
        return math.ceil(count / self.per_step)

    def text(self, steps: int) -> str:
        """Return a number of steps as in `12,288 decisions`."""
        return f"{self.count(steps):,} {self.name}"

    def share_text(self, steps: int, total_steps: int) -> str:
        """Return a part of a training as in `640 of 1,280 decisions`."""
        return f"{self.count(steps):,} of {self.text(total_steps)}"
