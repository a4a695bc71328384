"""Node prices by instance type."""

from collections.abc import Mapping
from pathlib import Path

from allocenv.problems.vm.readers.parsing import read_rows

MAX_PRICE = 10**6

Prices = Mapping[tuple[str, str], float]  # (instance type, capacity type or "") -> price per hour


def read_prices(path: Path) -> Prices:
    """Read a CSV file with the columns `instance_type`, `price` (per hour) and, for spot instances, `capacity_type`.

    Raises:
        InputError: a missing column or an invalid price.
    """
    _, rows = read_rows(path, ("instance_type", "price"))

    prices = {}
    for row in rows:
        key = (row.name("instance_type"), _normalise_capacity_type(row["capacity_type"]))
        prices[key] = row.require("price").real(0, MAX_PRICE)
    return prices


def node_price(labels: Mapping[str, str], prices: Prices) -> float:
    """Return the price of a node with these labels; 0 if it is not listed.

    A price for the node's own capacity type, such as `spot`, takes precedence over the general price.
    """
    instance_type = labels.get("node.kubernetes.io/instance-type", labels.get("beta.kubernetes.io/instance-type", ""))
    capacity_type = labels.get("karpenter.sh/capacity-type", labels.get("eks.amazonaws.com/capacityType", ""))

    general_price = prices.get((instance_type, ""), 0.0)
    return prices.get((instance_type, _normalise_capacity_type(capacity_type)), general_price)


def _normalise_capacity_type(capacity_type: str) -> str:
    """Spell EKS's `ON_DEMAND` as Karpenter does: `on-demand`."""
    return capacity_type.lower().replace("_", "-")
