"""Allocatable node resources and pod usage, in `Cluster` units."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from math import gcd

from allocenv.problems.vm.cluster.cluster import INT_MAX, PM, VM
from allocenv.problems.vm.cluster.placement_rules import Overload
from allocenv.problems.vm.cluster.units import amount_text, in_mib
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.labels import GPU_SHARE_KEYS, ZONE, label_scope
from allocenv.problems.vm.readers.kubernetes.objects import (
    Node,
    NodeSet,
    ObjectsByKind,
    Pod,
    Template,
    annotations_of,
    is_ready,
    is_terminating,
    name_of,
    nominated_node,
    per_template,
)
from allocenv.problems.vm.readers.kubernetes.quantities import (
    BILLION,
    MIB,
    divide,
    is_measured_in_bytes,
    parse_resources,
    to_stored_units,
)
from allocenv.problems.vm.readers.kubernetes.requests import PodRequests, requests_of
from allocenv.problems.vm.readers.kubernetes.volumes import Volumes

CELL_RESOURCES = ("cpu", "memory")  # all others are host-level
MAX_AMOUNT = INT_MAX // 2  # leaves room for sums in 32 bits


class NodeCapacity:
    """The allocatable and used resources of each node.

    Attributes:
        nodes_without_allocatable: the nodes that report no allocatable cpu and memory.
        down_nodes: those nodes, plus the nodes that are not ready.
        closed_nodes: the nodes that accept no pods: down, cordoned, being deleted, or temporarily overfull.
    """

    def __init__(self, objects: ObjectsByKind, pods: Sequence[Pod], volumes: Volumes) -> None:
        volume_limits = {name_of(item): _volume_limits(item) for item in objects["CSINode"]}
        volume_resources = sorted({resource for limits in volume_limits.values() for resource in limits})
        allocatable = {name_of(item): parse_resources(item, "status", "allocatable") for item in objects["Node"]}

        sample_pods = {_demand_key(pod): pod for pod in pods}  # one pod per distinct demand
        byte_steps = _byte_steps(pods, sample_pods.values(), allocatable.values())

        self._allocatable: dict[str, dict[str, int]] = {}
        for node, amounts in allocatable.items():
            self._allocatable[node] = dict(to_stored_units(amounts, byte_steps, round_up=False))
            for resource in volume_resources:
                self._allocatable[node][resource] = volume_limits.get(node, {}).get(resource, MAX_AMOUNT)

        unlisted = _unlisted_resources(sample_pods.values(), allocatable.values())
        self._unlisted_by_key: dict[tuple[Template, bool], list[str]] = {}

        # If any node limits the number of pods, a node without that limit accepts none.
        has_pod_limits = any("pods" in amounts for amounts in allocatable.values())
        self._demands = {}
        for key, pod in sample_pods.items():
            slots = _slots(pod, volumes, volume_resources, has_pod_limits)
            current, replacement = (to_stored_units(part, byte_steps, round_up=True) for part in requests_of(pod))
            self._unlisted_by_key[key] = [resource for resource in unlisted if current[resource]]
            for resource in self._unlisted_by_key[key]:
                del current[resource], replacement[resource]
            self._demands[key] = PodRequests(current + slots, replacement + slots)
        self._growing_demands = {key for key, demand in self._demands.items() if demand.replacement - demand.current}

        self._count_usage(pods)
        self._find_exceeded_resources()
        self._classify_nodes(objects["Node"], allocatable)

        self._filter_cache: dict[tuple[NodeSet, frozenset[str]], frozenset[str]] = {}
        self._upcoming_room_cache: dict[tuple[Template, NodeSet], str] = {}

    def demand_of(self, pod: Pod) -> PodRequests:
        """Return the requests of a pod in stored units, with its slots for the pod itself and for its volumes."""
        return self._demands[_demand_key(pod)]

    def unlisted_requests(self, pod: Pod) -> list[str]:
        """Return the pod's resources that a device scheduler accounts for. They are not part of its demand."""
        return [*self._unlisted_by_key[_demand_key(pod)], *_gpu_share_annotations(pod)]

    def would_grow(self, pod: Pod) -> bool:
        """Return whether the pod's replacement would request more of any resource than the pod has now."""
        return _demand_key(pod) in self._growing_demands

    def filter_nodes(self, pod: Pod, allowed: NodeSet) -> NodeSet:
        """Return the `allowed` nodes that are not over capacity in a resource that the pod requests."""
        if not self._exceeded_anywhere:
            return allowed
        scarce_resources = frozenset(self.demand_of(pod).replacement.keys() & self._exceeded_anywhere)
        if not scarce_resources:
            return allowed

        if (allowed, scarce_resources) not in self._filter_cache:
            candidates = frozenset(self._allocatable) if allowed is None else allowed
            overfull = {
                node for node, exceeded_resources in self._exceeded.items() if exceeded_resources & scarce_resources
            }
            self._filter_cache[allowed, scarce_resources] = candidates - overfull
        return self._filter_cache[allowed, scarce_resources]

    def node_with_upcoming_room(self, pod: Pod, allowed: NodeSet) -> str:
        """Return an allowed node with room for a pending pod once terminating pods are gone; empty if there is none."""
        key = (pod.template, allowed)
        if key not in self._upcoming_room_cache:
            candidates = [node for node in self._terminating_usage if allowed is None or node in allowed]
            nodes_with_room = (
                node for node in candidates if node not in self.closed_nodes and self._will_fit(pod, node)
            )
            self._upcoming_room_cache[key] = next(nodes_with_room, "")
        return self._upcoming_room_cache[key]

    def oversize_reason(self, pod: Pod, allowed: NodeSet) -> str:
        """Return which request of a pending pod exceeds all allowed nodes; empty if none does."""
        capacities = [amounts for node, amounts in self._allocatable.items() if allowed is None or node in allowed]
        for resource, amount in self.demand_of(pod).replacement.items():
            largest = max(capacity.get(resource, 0) for capacity in capacities)
            if amount > largest:
                node = "largest node" if allowed is None else "largest node that it may run on"
                return f"it asks for {amount_text(resource, amount)}, the {node} has {amount_text(resource, largest)}"
        return ""

    def to_pms(
        self, nodes: Sequence[Node], vms: Sequence[VM], topology_keys: Sequence[str], price_by_node: Mapping[str, float]
    ) -> list[PM]:
        """Convert the nodes to machines, whose capacity excludes the resources of pods that are not among the `vms`.

        A machine's rack is its zone, and it has a domain for each of the further `topology_keys`.
        """
        used_by_vms = defaultdict[str, Counter[str]](Counter)
        for vm in vms:
            _add(used_by_vms[vm.pm], vm.per_cell)
            _add(used_by_vms[vm.pm], vm.per_host)

        resources = set(CELL_RESOURCES)
        for amounts in (*self._allocatable.values(), *self._used.values()):
            resources.update(resource for resource, amount in amounts.items() if amount)

        pms = []
        for node in nodes:
            capacity = {
                resource: max(self._free(node.name, resource), 0) + used_by_vms[node.name][resource]
                for resource in resources
            }
            pm = PM(
                id=node.name,
                cells=({resource: capacity[resource] for resource in CELL_RESOURCES},),
                per_host={resource: capacity[resource] for resource in resources.difference(CELL_RESOURCES)},
                active=node.name not in self.closed_nodes,
                rack=_domain(node, ZONE),
                price=price_by_node.get(node.name, 0.0),
                domains={label_scope(key): _domain(node, key) for key in topology_keys},
            )
            pms.append(pm)
        return pms

    def overloads(self, pms: Iterable[PM]) -> Iterator[Overload]:
        """Yield each resource that a node's running pods request beyond its capacity. `pms` comes from `to_pms`."""
        for pm in pms:
            if pm.id in self.down_nodes:
                continue

            capacity = {**pm.cells[0], **pm.per_host}
            # If a resource is tracked in two units, the exact one sorts last and replaces the one in MiB.
            exceeded_resources = {_plain_name(resource): resource for resource in sorted(self._exceeded[pm.id])}
            for resource in exceeded_resources.values():
                requested = self._lasting_usage(pm.id, resource)
                allocatable = self._allocatable[pm.id].get(resource, 0)
                if requested > allocatable:
                    description = (
                        f"{pm.id} has {amount_text(resource, allocatable)}, "
                        f"its pods request {amount_text(resource, requested)}"
                    )
                    yield Overload(pm.id, resource, capacity[resource] - requested + allocatable, description)

    def _count_usage(self, pods: Sequence[Pod]) -> None:
        """Sum each node's requests: in total, for terminating pods, and for pending pods nominated to it."""
        self._used = defaultdict[str, Counter[str]](Counter)
        self._terminating_usage = defaultdict[str, Counter[str]](Counter)
        self._nominated_usage = defaultdict[str, Counter[str]](Counter)

        for pod in pods:
            node = pod.node or nominated_node(pod)
            demand = self.demand_of(pod).current
            _add(self._used[node], demand)
            if not pod.node:
                _add(self._nominated_usage[node], demand)
            elif pod.terminating:
                _add(self._terminating_usage[node], demand)

    def _find_exceeded_resources(self) -> None:
        """Record the resources that are over capacity, per node and cluster-wide."""
        self._exceeded: dict[str, set[str]] = {}
        for node, allocatable in self._allocatable.items():
            used = self._used[node]
            self._exceeded[node] = {resource for resource in used if used[resource] > allocatable.get(resource, 0)}
        self._exceeded_anywhere = set[str]().union(*self._exceeded.values())

    def _classify_nodes(self, items: Sequence[Field], allocatable: Mapping[str, Counter[str]]) -> None:
        """Record which nodes are down or closed."""
        self.nodes_without_allocatable = {
            node for node, amounts in allocatable.items() if not amounts.keys() >= set(CELL_RESOURCES)
        }
        self.down_nodes = self.nodes_without_allocatable | {name_of(item) for item in items if not is_ready(item)}

        cordoned_nodes = {name_of(item) for item in items if item.flag("spec", "unschedulable") or is_terminating(item)}
        overfull_nodes = {node for node in allocatable if self._is_briefly_overfull(node)}
        self.closed_nodes = self.down_nodes | cordoned_nodes | overfull_nodes

    def _free(self, node: str, resource: str) -> int:
        return self._allocatable[node].get(resource, 0) - self._used[node][resource]

    def _lasting_usage(self, node: str, resource: str) -> int:
        """Return the requests of a node's running pods, excluding terminating pods."""
        terminating_amount = self._terminating_usage[node][resource] if node in self._terminating_usage else 0
        return self._used[node][resource] - terminating_amount - self._nominated_usage[node][resource]

    def _is_briefly_overfull(self, node: str) -> bool:
        """Return whether only terminating or nominated pods exceed its cpu or memory. That needs time, not a repair."""
        exceeded_resources = [resource for resource in self._exceeded[node] if _plain_name(resource) in CELL_RESOURCES]
        if not exceeded_resources:
            return False
        return all(
            self._lasting_usage(node, resource) <= self._allocatable[node].get(resource, 0)
            for resource in exceeded_resources
        )

    def _will_fit(self, pod: Pod, node: str) -> bool:
        released_usage = self._terminating_usage[node]
        demand = self.demand_of(pod).replacement
        return all(
            amount <= self._free(node, resource) + released_usage[resource] for resource, amount in demand.items()
        )


def _domain(node: Node, key: str) -> str:
    """Return the node's domain of a topology key. A node without the key is a domain of its own."""
    return node.labels.get(key, f"without {key}: {node.name}")


def _demand_key(pod: Pod) -> tuple[Template, bool]:
    """Return a key that is equal for pods with the same demand."""
    return pod.template, pod.node != ""


@per_template
def _gpu_share_annotations(pod: Pod) -> list[str]:
    return [key for key in annotations_of(pod.item) if key in GPU_SHARE_KEYS]


def _unlisted_resources(pods: Iterable[Pod], allocatable: Iterable[Counter[str]]) -> list[str]:
    """Return the extended resources that running pods request although no node lists them, such as HAMi's gpumem.

    A scheduler of their own accounts for these, card by card, and the kubelet ignores them. A device that has failed is
    different: its node still lists it, with the amount 0. Source: Kubernetes documentation, "Resource Management for
    Pods and Containers", cluster-level extended resources.
    """
    requests = [requests_of(pod).current for pod in pods if pod.node]
    requested = {resource for amounts in requests for resource in amounts if "/" in resource and amounts[resource]}
    return sorted(requested.difference(*allocatable))


def _add(total: Counter[str], amounts: Mapping[str, int]) -> None:
    """Add amounts in place. This is faster than `Counter.update`."""
    for resource, amount in amounts.items():
        total[resource] += amount


def _plain_name(resource: str) -> str:
    """Return `memory` for `memory in steps of 512 bytes`; other names unchanged."""
    name, _ = in_mib(resource, 0)
    return name


def _volume_limits(csi_node: Field) -> dict[str, int]:
    """Return the node's volume limit for each CSI driver that has one."""
    drivers = [driver for driver in csi_node.elements("spec", "drivers") if driver.find("allocatable", "count")]
    return {f"volumes of {driver.name('name')}": driver.count("allocatable", "count") for driver in drivers}


def _slots(pod: Pod, volumes: Volumes, volume_resources: Collection[str], has_pod_limits: bool) -> Counter[str]:
    """Return how much the pod counts towards a node's pod and attached-volume limits."""
    slots = Counter({"pods": int(has_pod_limits)})
    if volume_resources:
        for driver in volumes.drivers_of(pod):
            resource = f"volumes of {driver}"
            if resource in volume_resources:
                slots[resource] += 1
    return slots


def _byte_steps(
    pods: Sequence[Pod], sample_pods: Iterable[Pod], allocatable: Collection[Counter[str]]
) -> dict[str, int]:
    """Return the resources that are not requested in whole MiB, each with the largest unit that is exact, in bytes.

    If amounts in that unit would exceed `MAX_AMOUNT`, as for requests such as 123456789 in a cluster with large nodes,
    the unit is a coarser power of 2.

    Args:
        sample_pods: one pod for each distinct demand.
        allocatable: the resources of each node, in billionths.
    """
    requested_sizes = defaultdict[str, set[int]](set)
    for pod in sample_pods:
        for amounts in requests_of(pod):
            for resource in filter(is_measured_in_bytes, amounts):
                requested_sizes[resource].add(divide(amounts[resource], BILLION, round_up=True))

    steps = {}
    for resource, sizes in sorted(requested_sizes.items()):
        exact_step = gcd(*sizes)
        if exact_step % MIB == 0:
            continue

        finest_step = divide(_largest_total(resource, pods, allocatable), MAX_AMOUNT, round_up=True)
        next_power_of_two = 1 << (finest_step - 1).bit_length()
        steps[resource] = exact_step if exact_step >= finest_step else next_power_of_two
    return steps


def _largest_total(resource: str, pods: Sequence[Pod], allocatable: Collection[Counter[str]]) -> int:
    """Return an upper bound on the bytes that any node offers, any node holds, or any pending pod requests."""
    requested = Counter[str]()
    for pod in pods:
        for amounts in requests_of(pod):
            requested[pod.node or pod.id] += divide(amounts[resource], BILLION, round_up=True)

    largest_node = max((amounts[resource] // BILLION for amounts in allocatable), default=0)
    return max(largest_node, *requested.values())
