"""The hardware that a layer is placed on."""

from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray


class Deployment(NamedTuple):
    """The dimensions of an expert-parallel layer. Each group of consecutive experts must stay on one node."""

    slots: int
    gpus: int
    groups: int = 1
    nodes: int = 1

    def splits_groups(self, placement: IntArray) -> bool:
        """Return whether the placement [P] spreads any group over several nodes."""
        n_experts = placement.max() + 1
        group_of_slot = placement * self.groups // n_experts
        groups_per_node = [len(np.unique(groups)) for groups in np.split(group_of_slot, self.nodes)]
        return sum(groups_per_node) > self.groups
