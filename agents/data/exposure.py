"""Whether a test is fair to an agent."""

from enum import IntEnum


class Exposure(IntEnum):
    """How much some weights have seen of a test instance. A higher value is worse, so `max` combines several."""

    NONE = 0
    UNKNOWN = 1  # not all of their training data is known
    NEAR_COPY = 2  # it has much in common with a training file
    VALIDATED = 3  # it has helped to choose the checkpoint
    TRAINED = 4

    @property
    def is_fair(self) -> bool:
        """Whether the agent can get a verdict on the instance."""
        return self < Exposure.VALIDATED
