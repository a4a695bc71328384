"""The options of `allocenv plan experts`."""

from typing import NamedTuple

from allocenv.problems.experts.plan.deployment import Deployment

DEFAULT_MAX_COPIES = 64


class PlanOptions(NamedTuple):
    """The options of `allocenv plan experts`; see the command's help."""

    gpus: int
    redundant_slots: int
    max_copies: int | None  # None: DEFAULT_MAX_COPIES if there is a current placement, otherwise no limit
    target_imbalance: float
    groups: int = 1
    nodes: int = 1

    def deployment(self, n_experts: int, n_slots: int) -> Deployment:
        """Return the deployment for layers of this size.

        Raises:
            ValueError: the options do not fit the layers.
        """
        _validate_divides("--gpus", self.gpus, n_slots, "slots of a layer")
        _validate_divides("--groups", self.groups, n_experts, "experts")
        _validate_divides("--nodes", self.nodes, self.gpus, "GPUs")
        _validate_divides("--nodes", self.nodes, self.groups, "groups (--groups)")

        n_redundant = n_slots - n_experts
        if self.redundant_slots not in (0, n_redundant):
            raise ValueError(
                f"--spare: expected {n_redundant} to match --current, got {self.redundant_slots}. Omit one of the two."
            )

        max_redundant = self.gpus * n_experts // self.nodes - n_experts
        if self.redundant_slots > max_redundant:
            raise ValueError(
                f"--spare: expected at most {max_redundant}, got {n_redundant}: a GPU would hold an expert twice."
            )

        return Deployment(n_slots, self.gpus, self.groups, self.nodes)


def _validate_divides(option: str, value: int, total: int, unit: str) -> None:
    if total % value:
        raise ValueError(f"{option}: expected a number that divides the {total} {unit}, got {value}.")
