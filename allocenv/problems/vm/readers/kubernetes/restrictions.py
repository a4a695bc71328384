"""The restrictions that a `Cluster` can express, to which `inter_pod.py` translates the rules between pods.

A pod can be pinned, confined to some nodes, or barred from some. Pods can form a group with a limit on members per
topology domain. A pod is *anchored* in a topology domain if it can never leave it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import product

from allocenv.problems.vm.cluster.cluster import Group
from allocenv.problems.vm.readers.kubernetes.objects import NodeSet, Pod
from allocenv.problems.vm.readers.kubernetes.topology import Topology

MAX_PAIRS = 64  # with more conflicting pod pairs, all the pods form one group, which is stricter


class Restrictions:
    """The restrictions collected so far.

    Attributes:
        scopes: the `Group.scope` of each topology key.
        groups: sets of pods with a limit on members per domain.
        pin_reasons: the running pods that were pinned, with the reason.
        pending_reasons: the pending pods that no node can accept, with the reason.
        tightened_ids: the pods to which the restrictions may forbid a move that Kubernetes allows.
    """

    def __init__(self, topology: Topology, pinned_ids: Collection[str], scopes: Mapping[str, str]) -> None:
        """Start without restrictions, except that the pods in `pinned_ids` never move."""
        self.scopes = scopes
        self.groups: list[Group] = []
        self.pin_reasons: dict[str, str] = {}
        self.pending_reasons: dict[str, str] = {}
        self.tightened_ids: set[str] = set()

        self._topology = topology
        self._pinned_ids = set(pinned_ids)
        self._anchored_keys = defaultdict[str, set[str]](set)  # pod -> keys whose domains it never leaves
        self._confined_to: dict[str, set[str]] = {}  # pod -> nodes; pods may share a set
        self._barred_from = defaultdict[str, set[str]](set)  # pod -> nodes

    def filter_nodes(self, pod: Pod, allowed: NodeSet) -> NodeSet:
        """Return the `allowed` nodes that the restrictions permit for the pod."""
        confined_to = self._confined_to.get(pod.id)
        barred_from = self._barred_from.get(pod.id)
        if confined_to is None and not barred_from:
            return allowed

        nodes = frozenset(self._topology.node_labels) if allowed is None else allowed
        if confined_to is not None:
            nodes &= confined_to
        return nodes - barred_from if barred_from else nodes

    def can_move(self, pod: Pod) -> bool:
        return pod.id not in self._pinned_ids

    def is_anchored(self, pod: Pod, key: str) -> bool:
        """Return whether the pod runs, and never leaves its domain of the key."""
        return bool(pod.node) and (pod.id in self._pinned_ids or key in self._anchored_keys[pod.id])

    def tighten(self, pods: Iterable[Pod]) -> None:
        """Record that these pods are under stricter rules than their real ones, unless they never move anyway."""
        self.tightened_ids.update(pod.id for pod in pods if self.can_move(pod))

    def confine(self, pod: Pod, nodes: set[str]) -> None:
        """Let the pod go to these nodes only."""
        if pod.id in self._confined_to:
            nodes = self._confined_to[pod.id] & nodes
        self._confined_to[pod.id] = nodes

    def anchor(self, pods: Iterable[Pod], key: str, pin_reason: str) -> None:
        """Confine running pods to their domain of the key. If that is a single node, pin them."""
        for pod in pods:
            if not pod.node or self.is_anchored(pod, key):
                continue

            self._anchored_keys[pod.id].add(key)
            self.tighten([pod])
            nodes = self._topology.nodes_in(key, self._topology.domain_of(pod, key))
            if len(nodes) > 1:
                self.confine(pod, nodes)
            else:
                self._pin(pod, pin_reason)

    def freeze(self, pod: Pod, pin_reason: str, pending_reason: str) -> None:
        """Prevent a running pod from moving, or a pending one from being placed."""
        self.tighten([pod])
        if not pod.node:
            self.pending_reasons[pod.id] = pending_reason
            self._confined_to[pod.id] = set()
        elif self.can_move(pod):
            self._pin(pod, pin_reason)

    def separate(self, left: Sequence[Pod], right: Sequence[Pod], key: str, rule_name: str) -> None:
        """Forbid any pod of `left` to share a domain of the key with a different pod of `right`."""
        self._bar_from_anchors(left, right, key)
        self._bar_from_anchors(right, left, key)

        free_left = [pod.id for pod in left if not self.is_anchored(pod, key)]
        free_right = [pod.id for pod in right if not self.is_anchored(pod, key)]
        if free_left and free_right:
            self._add_groups(free_left, free_right, self.scopes[key], rule_name)

    def _pin(self, pod: Pod, reason: str) -> None:
        self._pinned_ids.add(pod.id)
        self.pin_reasons[pod.id] = reason

    def _bar_from_anchors(self, residents: Sequence[Pod], rivals: Sequence[Pod], key: str) -> None:
        """Bar each rival from the domains in which a resident other than itself is anchored."""
        topology = self._topology
        residents_by_domain = self._ids_by_domain(residents, key)
        anchors_by_domain = self._ids_by_domain([pod for pod in residents if self.is_anchored(pod, key)], key)

        occupied_nodes = set[str]().union(*(topology.nodes_in(key, domain) for domain in anchors_by_domain))
        sole_anchors = {pod_ids[0] for pod_ids in anchors_by_domain.values() if len(pod_ids) == 1}

        for pod in filter(self.can_move, rivals):
            domain = topology.domain_of(pod, key)
            if pod.id in sole_anchors:  # a pod does not conflict with itself
                self._barred_from[pod.id] |= occupied_nodes - topology.nodes_in(key, domain)
            else:
                self._barred_from[pod.id] |= occupied_nodes

            # Where the rule is broken already, the pod could not start again within its own domain.
            shares_domain = domain is not None and any(pod_id != pod.id for pod_id in residents_by_domain[domain])
            if shares_domain and self.is_anchored(pod, key):
                self._barred_from[pod.id] |= topology.nodes_in(key, domain)

    def _ids_by_domain(self, pods: Iterable[Pod], key: str) -> defaultdict[str, list[str]]:
        """Group the pods' ids by their domain of the key, leaving out pods that are in no domain."""
        ids_by_domain = defaultdict[str, list[str]](list)
        for pod in pods:
            domain = self._topology.domain_of(pod, key)
            if domain is not None:
                ids_by_domain[domain].append(pod.id)
        return ids_by_domain

    def _add_groups(self, left: Sequence[str], right: Sequence[str], scope: str, rule_name: str) -> None:
        """Keep two sets of movable pods apart: in pairs if there are few, otherwise in one group of all."""
        if set(left).isdisjoint(right) and len(left) * len(right) <= MAX_PAIRS:
            self.groups += [Group(pair, scope, id=rule_name) for pair in product(left, right)]
            return

        members = tuple(dict.fromkeys([*left, *right]))
        if set(left) != set(right):
            self.tightened_ids.update(members)
        if len(members) > 1:
            self.groups.append(Group(members, scope, id=rule_name))
