"""Node prices by instance type."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from allocenv.problems.vm.readers.kubernetes.objects import Node
from allocenv.problems.vm.readers.parsing import read_rows
from allocenv.utils.errors import InputError

MAX_PRICE = 10**6

INSTANCE_TYPE_LABELS = ("node.kubernetes.io/instance-type", "beta.kubernetes.io/instance-type")
CAPACITY_TYPE_LABELS = ("karpenter.sh/capacity-type", "eks.amazonaws.com/capacityType")

Prices = Mapping[tuple[str, str], float]  # (instance type, capacity type or "") -> price per hour


def read_prices(path: Path) -> Prices:
    """Read a CSV file with the columns `instance_type`, `price` (per hour) and, for spot instances, `capacity_type`.

    Raises:
        InputError: a missing column, an invalid price, or two different prices for one type.
    """
    _, rows = read_rows(path, ("instance_type", "price"), ("capacity_type",), is_number="price".__eq__)

    prices: dict[tuple[str, str], float] = {}
    for row in rows:
        key = (row.name("instance_type"), _normalise_capacity_type(row["capacity_type"]))
        price = row.require("price").real(0, MAX_PRICE)
        if prices.setdefault(key, price) != price:
            expected = f"one price for {key[0]}, which costs {prices[key]:g} on an earlier line: remove one of the two"
            raise row.require("price").error(expected)
    return prices


def node_prices(source: str, nodes: Sequence[Node], prices: Prices) -> dict[str, float]:
    """Return the price of each node by its name. A node without an instance type is listed under that name.

    A price for the node's own capacity type, such as `spot`, takes precedence over the general price.

    Raises:
        InputError: a node has no price. It would seem free, and attract all pods.
    """
    price_by_node = {}
    unpriced_types = set()
    for node in nodes:
        instance_type = _first_label(node, INSTANCE_TYPE_LABELS) or node.name
        capacity_type = _normalise_capacity_type(_first_label(node, CAPACITY_TYPE_LABELS))

        price = prices.get((instance_type, capacity_type), prices.get((instance_type, "")))
        if price is None:
            unpriced_types.add(f"{instance_type} ({capacity_type})" if capacity_type else instance_type)
        else:
            price_by_node[node.name] = price

    if unpriced_types:
        raise InputError.saying(
            source,
            f"--prices has no price for {len(nodes) - len(price_by_node)} of the {len(nodes)} nodes. "
            f"Add a line for each of these instance types, with 0 if it is free: {', '.join(sorted(unpriced_types))}",
        )
    return price_by_node


def _first_label(node: Node, keys: Sequence[str]) -> str:
    return next((node.labels[key] for key in keys if key in node.labels), "")


def _normalise_capacity_type(capacity_type: str) -> str:
    """Spell EKS's `ON_DEMAND` as Karpenter does: `on-demand`."""
    return capacity_type.lower().replace("_", "-").replace(" ", "-")
