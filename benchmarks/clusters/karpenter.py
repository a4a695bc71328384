"""Karpenter's "Balanced" consolidation (v1.14), and clusters with prices to compare it on.

A node is deleted if its pods fit elsewhere and its share of the total price is at least half its share of the total
disruption. Karpenter simulates this with the first node by name that has room for each pod, the largest pods first. It
does not place the pods: their successors go where the default scheduler puts them, on the emptiest nodes.

Source: kubernetes-sigs/karpenter, designs/balanced-consolidation.md, pkg/controllers/provisioning/scheduling
(`sortExistingNodes`, `addToExistingNode`); kubernetes.io, scheduler scoring. Deletions only: nothing is bought.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster

THRESHOLD = 0.5
NODE_DISRUPTION = 1.0  # of a node without pods
MACHINES = ((2, 8, 0.096), (4, 16, 0.192), (8, 32, 0.384), (4, 8, 0.170), (8, 16, 0.340), (4, 32, 0.252))  # cores, GiB


@dataclass
class Node:
    """A node with its pods (index into the cluster's VMs) and free room."""

    name: str
    price: float
    pods: list[int]
    free: list[int]
    room: list[int]


class Consolidated(NamedTuple):
    """The outcome: price of the deleted nodes, and disruption cost of the evicted pods."""

    saved: float
    disruption: float


def priced_cluster(seed: int, least_use: float = 0.35) -> Cluster:
    """Return a cluster of 15 to 40 nodes after pods have come and gone, as an autoscaler meets it.

    Every node holds a pod. The share that the pods ask for varies from `least_use` to 0.95.
    """
    rng = random.Random(seed)
    pms, vms = [], []
    for index in range(rng.randint(15, 40)):
        cores, memory, price = rng.choice(MACHINES)
        price *= rng.choice((1.0, 1.0, 0.35))  # some are spot instances
        name, free = f"node-{index}", [cores * 940, memory * 920]
        pms.append(PM(name, ({"cpu": free[0], "memory": free[1]},), price=round(price, 4)))
        use = rng.uniform(least_use, 0.95)
        left = [int(amount * use) for amount in free]
        while True:
            cpu = min(max(50, round(rng.lognormvariate(6.0, 0.8) / 50) * 50), 4000)
            mib = min(max(64, round(cpu * rng.lognormvariate(0.9, 0.6) / 64) * 64), 16384)
            if cpu > left[0] or mib > left[1]:
                if vms and vms[-1].pm == name:
                    break
                continue
            left = [left[0] - cpu, left[1] - mib]
            cost = rng.choice((1.0, 1.0, 1.0, 1.0, 0.5, 3.0, 10.0))  # pod-deletion-cost and priority
            vms.append(VM(f"pod-{len(vms)}", name, (0,), {"cpu": cpu, "memory": mib}, cost=cost))
    return build_cluster(f"priced cluster {seed}", pms, vms)


def balanced(cluster: Cluster, by_score: bool = False, best_fit: bool = False) -> Consolidated:
    """Delete nodes until none passes the threshold and fits elsewhere.

    Karpenter takes the node with the lowest disruption first and uses the score as a filter. `by_score`: take the node
    with the best score first, the ranking that its design document proposes for later. `best_fit`: put every pod on the
    fullest node that has room, in the simulation and in fact, which neither Karpenter nor the scheduler does.
    """
    needs = cluster.demand[cluster.shape_of, 0].tolist()
    free, room = (cluster.capacity - cluster.used).T.tolist(), cluster.capacity.T.tolist()
    nodes = [
        Node(*each[:2], [], *each[2:]) for each in zip(cluster.pm_ids, cluster.price.tolist(), free, room, strict=True)
    ]
    for pod, at in enumerate(cluster.bin_of):
        nodes[at].pods.append(pod)
    total_price = sum(node.price for node in nodes)
    total_disruption = sum(NODE_DISRUPTION + float(cluster.cost[node.pods].sum()) for node in nodes)

    def score(node: Node) -> float:
        disruption = NODE_DISRUPTION + float(cluster.cost[node.pods].sum())
        return (node.price / total_price) / (disruption / total_disruption)

    saved = disruption = 0.0
    deleted = True
    while deleted:
        deleted = False
        for node in sorted(nodes, key=lambda node: -score(node) if by_score else float(cluster.cost[node.pods].sum())):
            others = [other for other in nodes if other is not node]
            choose = fullest if best_fit else first_by_name
            if score(node) >= THRESHOLD and (places := rescheduled(node, others, needs, choose)) is not None:
                if not best_fit:  # if the scheduler's choices leave a pod without a node, give it Karpenter's
                    places = rescheduled(node, others, needs, emptiest) or places
                for pod, other in places:
                    put(pod, other, needs)
                saved, disruption = saved + node.price, disruption + float(cluster.cost[node.pods].sum())
                nodes, deleted = others, True
                break
    return Consolidated(saved, disruption)


def put(pod: int, node: Node, needs: list[list[int]], sign: int = 1) -> None:
    (node.pods.append if sign > 0 else node.pods.remove)(pod)
    node.free = [room - sign * need for room, need in zip(node.free, needs[pod], strict=True)]


def fullest(pod: list[int], nodes: list[Node]) -> Node:
    return min(nodes, key=lambda one: one.free)


def first_by_name(pod: list[int], nodes: list[Node]) -> Node:
    return min(nodes, key=lambda one: one.name)


def emptiest(pod: list[int], nodes: list[Node]) -> Node:
    """Return the node with the best score of the default scheduler: the emptiest, with cpu and memory in balance."""

    def score(node: Node) -> float:
        shares = [1 - (free - need) / room for free, need, room in zip(node.free, pod, node.room, strict=True)]
        return 1 - sum(shares) / 2 + 1 - abs(shares[0] - shares[1]) / 2

    return max(nodes, key=score)


def rescheduled(
    node: Node, others: list[Node], needs: list[list[int]], choose: Callable[[list[int], list[Node]], Node]
) -> list[tuple[int, Node]] | None:
    """Return where the node's pods go, the largest first; None if one fits nowhere."""
    places: list[tuple[int, Node]] = []
    for pod in sorted(node.pods, key=lambda pod: needs[pod], reverse=True):
        fitting = [one for one in others if all(a >= b for a, b in zip(one.free, needs[pod], strict=True))]
        if not fitting:
            break
        places.append((pod, choose(needs[pod], fitting)))
        put(pod, places[-1][1], needs)
    for pod, other in places:
        put(pod, other, needs, -1)
    return places if len(places) == len(node.pods) else None
