"""Reader of `kubectl get nodes,pods,pvc,pv,pdb,csinodes,storageclasses,namespaces -A -o json`.

A node is a machine with one cell (kubectl shows no NUMA nodes): allocatable cpu and memory. Extended resources (GPUs,
huge pages, ephemeral storage, the number of pods and of attached volumes) are host-level. Pods of a DaemonSet,
static pods and terminating pods use resources but are not VMs, so they do not keep a node from being emptied. Finished
pods use nothing.

This file reads what nodes and pods have. `kubernetes_rules` says where a single pod may run and whether it may move,
`kubernetes_neighbours` translates the rules between pods.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from functools import lru_cache
from itertools import chain
from math import ceil, gcd
from os.path import isdir
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from msgspec import Raw

from allocenv.problems.vm.cluster import INT_MAX, PM, VM, Cluster, Waiting
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.placement_rules import Overload, PlacementRule, not_all_together, only_on
from allocenv.problems.vm.readers import (
    STILL_ENDING,
    UNEVEN,
    UNREADY,
    Field,
    few_of,
    one_by_one,
    parsed_once,
    read_json,
    read_rows,
)
from allocenv.problems.vm.readers.kubernetes import rules
from allocenv.problems.vm.readers.kubernetes.dump import lists_in
from allocenv.problems.vm.readers.kubernetes.neighbours import Neighbours
from allocenv.problems.vm.readers.kubernetes.rules import Budgets, Node, Pod, Template, Volumes, name_of, of_template
from allocenv.problems.vm.text import resolve_machine_names
from allocenv.problems.vm.units import amount_text, exact_resource_name, in_mib
from allocenv.utils.errors import InputError

KINDS = "nodes,pods,pvc,pv,pdb,csinodes,storageclasses,namespaces"
BOUND = "may run on no other node by their own rules"
NOT_READY = "run on a node that is not ready"
NODE_MARKED = "run on a node that is marked to stay, or of the control plane"
RESIZED = "wait for a resize that their node cannot give"
CELL = ("cpu", "memory")
Prices = Mapping[tuple[str, str], float]  # (instance type, capacity type or "") -> price an hour
_MOST_COST = 10.0  # pods with this cost are moved last


def read_kubernetes(
    path: str | Path,
    content: str | bytes | None = None,
    allow: Collection[str] = (),
    prices: Prices | Path | None = None,
    drain: Collection[str] = (),
) -> Cluster:
    """Read a snapshot from a file, or from a folder of lists. VM ids are namespace/name.

    A node is inactive if it is cordoned, being deleted or not ready, or if pods that are nominated for it or still
    ending take it beyond its cpu or memory.
    `Cluster.pin_reasons` gives the reason for each pod that may not move; `allow` lifts some reasons (`SWITCHES` of this
    package). Pods that wait for a node are in `Cluster.waiting`. `prices` are those of instance types, or a file.
    `drain` names nodes that have to be emptied, whatever their marks say.

    Raises:
        InputError: no list of nodes and pods, objects of several clusters, a field of the wrong type, an invalid
            quantity, a pod on a node that is not in the file, or an inconsistency found by `build_cluster`.
    """
    source, template_of = str(path), parsed_once(Template)
    prices = read_prices(prices) if isinstance(prices, Path) else prices
    items: dict[str, list[Field]] = defaultdict(list)
    found = []
    is_folder = content is None and isdir(path)
    documents = lists_in(Path(path)) if is_folder else [read_json(path, content, {"kind": None, "items": [Raw]})]
    for kind, item in chain.from_iterable(map(_items, documents)):
        if kind != "Pod":
            items[kind].append(item)
        elif (pod := _pod(item, template_of)) is not None:
            found.append(pod)
    nodes = [Node(name_of(item), rules.labels_of(item), rules.taints_of(item)) for item in items["Node"]]
    if not nodes:
        raise InputError(source, "document.items", "no Node", "at least one item of kind Node")
    listed = {"", *(node.name for node in nodes)}
    pods = [pod for pod in found if pod.node in listed]
    lost = sorted({pod.node for pod in found} - listed)  # nodes and pods are listed one after the other
    _expect_one_cluster(items, pods)
    volumes, budgets = Volumes(items, pods), Budgets(items["PodDisruptionBudget"])
    machines, lifted = Machines(items, nodes, pods, volumes, drain), frozenset(allow)
    outside = {pod.id for pod in pods if pod.node and (pod.ends or rules.is_daemon(pod))}  # hold room, but are no VMs
    stays = {
        pod.id: rules.why_it_stays(pod, volumes, budgets, lifted) or machines.why_it_stays(pod)
        for pod in pods
        if pod.node and pod.id not in outside
    }
    fixed = outside | {name for name, reason in stays.items() if reason}
    namespaces = {name_of(item): rules.labels_of(item) for item in items["Namespace"]}
    between = Neighbours(nodes, pods, fixed, outside, namespaces)
    stays |= between.pin_reasons
    uneven = {name for rule in between.spreads for name in rule.counted}

    own_rules: dict[str, frozenset[str] | None] = {}
    vms, waiting, soon = [], [], []
    misplaced = defaultdict[str, list[Pod]](list)
    for pod in pods:
        if pod.id in outside:
            continue
        key = rules.rule_key(pod, volumes)
        if key not in own_rules:
            own_rules[key] = rules.permitted(pod.spec, volumes.of(pod), nodes)
        by_rules = between.narrowed(pod, own_rules[key])
        may_run_on = machines.narrowed(pod, by_rules)
        if pod.node:
            if (permitted := own_rules[key]) is not None and pod.node not in permitted:
                misplaced[key].append(pod)
            if not stays[pod.id] and by_rules is not None and by_rules <= {pod.node}:
                stays[pod.id] = BOUND
            vm = _vm(pod, machines, may_run_on, stays[pod.id], budgets)
            vms.append(replace(vm, movable=False, pin_reason=UNEVEN) if vm.movable and pod.id in uneven else vm)
            continue
        may_run_on = volumes.narrowed(pod, nodes, may_run_on)
        reason = rules.why_it_waits(pod, volumes, own_rules[key]) or between.impossible.get(pod.id, "")
        reason = reason or machines.why_too_small(pod, own_rules[key])
        if not reason and (node := machines.soon_with_room(pod, may_run_on)):
            soon.append(f"{pod.id} (on {node})")
        waiting.append(Waiting(_vm(pod, machines, may_run_on, "", budgets), _priority(pod), reason))
    records = machines.build(between.rack, vms, prices or {})
    cluster = build_with_waiting(source, records, vms, between.groups, budgets.limits, waiting)
    notes = _notes(items, pods, volumes)
    if soon:
        notes.append(f"Pods that are being deleted may soon leave room for {few_of(soon)}: no move may be needed.")
    hopeful = {one.vm.id for one in waiting if not one.reason}
    if len(hopeful) > 1 and (first := [pod.id for pod in pods if pod.id in hopeful and rules.ignores_taints(pod)]):
        notes.append(f"Pending pods that tolerate every taint may take room that is meant for others: {few_of(first)}.")
    if ending := [pod.id for pod in pods if pod.ends and pod.node in machines.drain]:
        notes.append(f"{STILL_ENDING}: {few_of(ending)}.")
    if lost:
        left_out = f"{len(found) - len(pods)} of {len(found)} pods are left out, also by rules between pods"
        notes.append(f"{left_out}: the file does not show their nodes ({few_of(lost)}).")
    if machines.unknown:
        notes.append(
            f"Nodes without allocatable cpu and memory take and give no pods: {few_of(sorted(machines.unknown))}."
        )
    if items["NodeMetrics"] or items["PodMetrics"]:
        notes.append("NodeMetrics and PodMetrics are not used: plans go by requests, as the scheduler does.")
    unpriced = cluster.n_pms - int(np.count_nonzero(cluster.price))
    if prices is not None and unpriced:
        notes.append(f"{unpriced} of {cluster.n_pms} nodes are of no type in the list of prices: they count as free")
    owner_of = {pod.id: owner for pod in pods if (owner := rules.owner_of(pod))}
    plain = rules.permitted(Field(source, ("a pod without rules",), {}), (), nodes)
    replicas = _replicas([pod for pod in pods if pod.id in stays])
    return replace(
        cluster,
        notes=tuple(notes),
        preferences=(*between.preferences(), *_replica_preferences(replicas, nodes)),
        replicas=tuple(replicas.values()),
        overloads=tuple(machines.overloads(records)),
        hard_rules=(*between.broken, *_node_affinities(misplaced.values(), nodes)),
        spreads=tuple(between.spreads),
        tightened=("simplified spread or affinity rules",) if between.is_tightened else (),
        owner_of=owner_of,
        largest_vm={} if plain is None else dict.fromkeys(listed - plain, 0),
    )


def _replicas(pods: Iterable[Pod]) -> dict[str, tuple[str, ...]]:
    """Return the pods of each controller that has several."""
    by_workload = defaultdict[str, list[str]](list)
    for pod in pods:
        by_workload[rules.workload_of(pod)].append(pod.id)
    return {workload: tuple(ids) for workload, ids in by_workload.items() if workload and len(ids) > 1}


def _replica_preferences(replicas: Mapping[str, Sequence[str]], nodes: Sequence[Node]) -> Iterator[PlacementRule]:
    """Generate the preferences that no node, and no zone, holds all pods of a controller."""
    hosts = {node.name: node.name for node in nodes}
    zones = {node.name: node.labels.get(rules.ZONE, "") for node in nodes}
    has_zones = len(set(zones.values())) > 1
    for workload, pods in replicas.items():
        yield not_all_together(f"{workload} on more than one node", pods, hosts)
        if has_zones:
            yield not_all_together(f"{workload} in more than one zone", pods, zones)


def _node_affinities(pod_sets: Iterable[Sequence[Pod]], nodes: Sequence[Node]) -> Iterator[PlacementRule]:
    """Generate the node rule of each set of pods with equal rules. Taints do not count: they keep only new pods off."""
    for pods in pod_sets:
        matching = rules.permitted(pods[0].spec, (), nodes, taints=False)
        if matching is not None:
            yield only_on("nodeSelector or node affinity", [pod.id for pod in pods], matching)


def _items(document: Field) -> Iterator[tuple[str, Field]]:
    """Generate the kind and the object of each item of a list, and of the lists in it."""
    of_list = document.text("kind").removesuffix("List")
    for item in one_by_one(document.get("items"), _ITEM | {"items": [Raw]}):
        kind = item.text("kind") or of_list
        if kind.endswith("List") and item.find("items"):
            yield from _items(item)
            continue
        if name := item.text("metadata", "name"):  # which errors name, rather than the position in the list
            space = item.text("metadata", "namespace")
            item.keys, item.parent = (f"{kind} {space}/{name}" if space else f"{kind} {name}",), None
        yield kind, item


def _expect_one_cluster(items: Mapping[str, Sequence[Field]], pods: Sequence[Pod]) -> None:
    """Raise InputError if a pod is there twice, or an object with different uids, as in merged lists of clusters."""
    ids = Counter(pod.id for pod in pods)
    if len(ids) < len(pods):
        twice = ids.most_common(1)[0][0]
        raise InputError(pods[0].item.source, f"Pod {twice}", "two of this name", "one: a file holds a single cluster")
    known: dict[tuple[str, str, str], str] = {}
    for kind, some in items.items():
        for item in some:
            uid, key = item.text("metadata", "uid"), (kind, item.text("metadata", "namespace"), name_of(item))
            if known.setdefault(key, uid) != uid:
                raise item.get("metadata", "name").wrong(f"one {kind} of this name: a file holds a single cluster")


def _notes(items: Mapping[str, Sequence[Field]], pods: Sequence[Pod], volumes: Volumes) -> list[str]:
    """Return notes on missing kinds of objects that may matter."""
    missing, templates = [], {pod.template: pod for pod in pods}.values()
    claims = [claim for pod in templates for claim in volumes.claims(pod)]
    if any(claim.volume is None for claim in claims):
        kinds = {"pvc": "PersistentVolumeClaim", "pv": "PersistentVolume"}
        missing += [name for name, kind in kinds.items() if not items[kind]]
    if not any(pod.namespace == "kube-system" for pod in templates):
        missing.append("pods of kube-system")
    if not items["PodDisruptionBudget"]:
        missing.append("pdb")
    if claims and not items["CSINode"]:
        missing.append("csinodes")
    ask = f"The file shows no {', '.join(missing)}. If the cluster has some: kubectl get {KINDS} -A -o json"
    return [ask] if missing else []


# --- Pods ---

# The fields that are read of all kinds of objects: see `read_json`. The others are most of a file.
_CONTAINERS = [dict.fromkeys(("name", "resources", "ports", "restartPolicy"))]
_STATUSES = [dict.fromkeys(("name", "resources", "allocatedResources"))]
_VOLUMES = [dict.fromkeys(("name", "emptyDir", "hostPath", "ephemeral", "persistentVolumeClaim", *rules.CLOUD_DISKS))]
_POD_SPEC = (
    "affinity", "nodeName", "nodeSelector", "overhead", "priority", "resourceClaims", "resources", "restartPolicy",
    "schedulerName", "schedulingGates", "tolerations", "topologySpreadConstraints", *rules.GANG_FIELDS,
)  # fmt: skip
_OTHER_SPEC = (
    "accessModes", "csi", "drivers", "hostPath", "local", "nodeAffinity", "selector", "storageClassName", "taints",
    "unschedulable", "volumeName",
)  # fmt: skip
_ITEM: dict[str, Any] = {
    **dict.fromkeys(("kind", "items", "provisioner", "volumeBindingMode", "allowedTopologies")),
    "metadata": {
        **dict.fromkeys(("name", "namespace", "uid", "generation", "deletionTimestamp", "labels")),
        "annotations": dict.fromkeys(rules.MARKS),
        "ownerReferences": [dict.fromkeys(("kind", "name", "controller", "uid"))],
    },
    "spec": {
        **dict.fromkeys((*_POD_SPEC, *_OTHER_SPEC)),
        "containers": _CONTAINERS, "initContainers": _CONTAINERS, "volumes": _VOLUMES,
    },
    "status": {
        **dict.fromkeys(("allocatable", "disruptionsAllowed", "nominatedNodeName", "observedGeneration", "phase")),
        "conditions": [dict.fromkeys(("type", "status", "reason"))],
        "containerStatuses": _STATUSES, "initContainerStatuses": _STATUSES,
    },
}  # fmt: skip
_RESIZE = "PodResizePending"  # the condition of a pod that is to be resized in place


def _pod(item: Field, template_of: Callable[[Field], Template]) -> Pod | None:
    """Parse a pod; return None if it has finished.

    What is its own is taken out of the item, so that all copies of a template are equal and parsed once.
    """
    name, node, phase, ends = name_of(item), item.text("spec", "nodeName"), item.text("status", "phase"), _ends(item)
    if phase in ("Succeeded", "Failed"):
        return None
    metadata, spec, status = item.value["metadata"], item.value.get("spec") or {}, item.value.get("status") or {}
    metadata["name"] = metadata["uid"] = metadata["deletionTimestamp"] = spec["nodeName"] = status["phase"] = None
    for volume in volumes if type(volumes := spec.get("volumes")) is list else ():
        if type(volume) is dict and len(volume) == 1:  # those of tokens and settings have random names
            volume["name"] = None
        elif type(volume) is dict and "ephemeral" in volume:  # its claim is named after the pod
            metadata["name"] = name
    if node and type(affinity := spec.get("affinity")) is dict and "topologySpreadConstraints" not in spec:
        owners = item.each("metadata", "ownerReferences")
        if any(owner.text("kind") == "DaemonSet" for owner in owners):  # it names the pod's own node
            affinity["nodeAffinity"] = None
    template = template_of(item)
    return Pod(f"{template.namespace}/{name}", name, node, ends, template)


def _vm(pod: Pod, machines: "Machines", may_run_on: frozenset[str] | None, stays: str, budgets: Budgets) -> VM:
    """Convert the pod to a VM. A movable pod has the demand of its successor."""
    key = pod.template, stays != ""
    if key not in machines.alike:
        machines.alike[key] = _prototype(pod, machines, stays != "", budgets)
    alike = machines.alike[key]
    return VM(
        pod.id, pod.node, alike.cells, alike.per_cell, alike.per_host, alike.movable, alike.cost, may_run_on,
        pin_reason=stays, budget=alike.budget,
    )  # fmt: skip


def _prototype(pod: Pod, machines: "Machines", stays: bool, budgets: Budgets) -> VM:
    takes = machines.demand(pod).here if stays else machines.demand(pod).anew
    return VM(
        id="",
        pm="",
        cells=(0,),
        per_cell={name: takes.get(name, 0) for name in CELL},
        per_host={name: amount for name, amount in takes.items() if amount and name not in CELL},
        movable=not stays,
        cost=_cost(pod),
        budget=next(iter(budgets.of(pod)), "") if rules.controllers(pod) != {rules.VIRTUAL_MACHINE} else "",
    )


def _priority(pod: Pod) -> int:
    found = pod.spec.find("priority")
    return 0 if found is None else found.whole(-(2**31), 2**31)


def _cost(pod: Pod) -> float:
    """Return the relative cost of moving the pod: karpenter's disruption cost, up to 10.

    It is 10 for pods of kube-system and for pods that the descheduler is asked not to evict.
    """
    marks = rules.marks_of(pod.item)
    if pod.namespace == "kube-system" or rules.SPARED in marks:
        return _MOST_COST
    deletion = marks.get(rules.DELETION_COST, "")
    cost = 1 + _priority(pod) / 2**25
    cost += int(deletion) / 2**27 if deletion.removeprefix("-").isdecimal() and len(deletion) < 12 else 0
    return round(min(max(cost, 0.0), _MOST_COST), 2)


# --- What pods ask for, and what nodes offer ---


class Demand(NamedTuple):
    """Resource demand of a pod."""

    here: Counter[str]  # current use on its node
    anew: Counter[str]  # requests of its successor
    grows: bool


def _demand(
    pod: Pod, volumes: Volumes, drivers: Sequence[str], counts_pods: bool, steps: tuple[tuple[str, int], ...]
) -> Demand:
    each = Counter({"pods": int(counts_pods)})
    for driver in volumes.drivers_of(pod) if drivers else ():
        if (name := f"volumes of {driver}") in drivers:
            each[name] += 1
    here, anew = (_stored(asked, steps, up=True) + each for asked in _asked(pod, pod.node != ""))
    return Demand(here, anew, bool(anew - here))


@of_template
def _asked(pod: Pod, runs: bool) -> tuple[Counter[str], Counter[str]]:
    """Return the current requests of the pod, and those of its successor, in billionths."""
    given, anew = _given(pod) if runs else {}, _requests(pod, {})
    return _requests(pod, given) if given else anew, anew


def _requests(pod: Pod, given: Mapping[str, Counter[str]]) -> Counter[str]:
    """Return the requests that the scheduler counts, in billionths.

    Init containers run one after the other, beside the sidecars started before them. Then all containers and
    sidecars run together. Pod-level requests, if given, replace the sum for cpu, memory and huge pages.
    Source: Kubernetes documentation, "Sidecar containers", resources.

    Args:
        given: what the node has allocated to containers (see `_given`); empty for a successor, made from the template.
    """
    refused = given and any(
        condition.id("type") == _RESIZE and condition.text("reason") == "Infeasible"
        for condition in pod.item.each("status", "conditions")
    )

    def runs(container: Field) -> Counter[str]:
        asked, has = _amounts(container, "resources", "requests"), given.get(container.text("name"))
        return asked if has is None else has if refused else asked | has

    sidecars, start = Counter[str](), Counter[str]()
    for container in pod.spec.each("initContainers"):
        if container.text("restartPolicy") == "Always":
            sidecars += runs(container)
            start |= sidecars
        else:
            start |= sidecars + _amounts(container, "resources", "requests")
    total = Counter(sidecars)
    for container in pod.spec.get("containers").each():
        total.update(runs(container))
    total |= start
    for name, amount in _amounts(pod.spec, "resources", "requests").items():
        if name in CELL or name.startswith("hugepages-"):
            total[name] = amount
    return total + _amounts(pod.spec, "overhead")


def _given(pod: Pod) -> dict[str, Counter[str]]:
    """Return the resources that the node has allocated to each container."""
    status = (pod.item.each("status", f"{kind}Statuses") for kind in ("container", "initContainer"))
    return {
        container.id("name"): _amounts(container, "resources", "requests") | _amounts(container, "allocatedResources")
        for containers in status
        for container in containers
        if container.find("resources")
    }


class Machines:
    """Capacities of the nodes, and the resources that pods use on them."""

    def __init__(
        self,
        items: Mapping[str, Sequence[Field]],
        nodes: Sequence[Node],
        pods: Sequence[Pod],
        volumes: Volumes,
        drain: Collection[str],
    ) -> None:
        self.nodes = nodes
        limits = {name_of(item): _volume_limits(item) for item in items["CSINode"]}
        drivers = tuple(sorted({driver for found in limits.values() for driver in found}))
        offered = {name_of(item): _amounts(item, "status", "allocatable") for item in items["Node"]}
        self.unknown = {name for name, offer in offered.items() if not offer.keys() >= set(CELL)}
        alike = {(pod.template, pod.node != ""): pod for pod in pods}
        steps = _steps(pods, alike.values(), offered.values())
        self.offers = {name: dict(_stored(offer, steps, up=False)) for name, offer in offered.items()}
        counts_pods = any("pods" in offer for offer in self.offers.values())  # then a node without takes none
        for name, offer in self.offers.items():
            offer |= {driver: limits.get(name, {}).get(driver, INT_MAX // 2) for driver in drivers}
        self._demand = {key: _demand(pod, volumes, drivers, counts_pods, steps) for key, pod in alike.items()}
        self.alike: dict[tuple[Template, bool], VM] = {}  # a VM for all copies that may move, or that may not
        self._unready = {pod.template for pod in alike.values() if not _is_ready(pod.item)}
        self._out_of_turn = rules.out_of_turn(
            pods, lambda pod: pod.node != "" and not pod.ends and pod.template not in self._unready
        )
        self.taken: dict[str, Counter[str]] = defaultdict(Counter)
        for pod in pods:
            on = self.taken[pod.node or rules.nominated(pod)]  # reserved room counts as used
            for name, amount in self.demand(pod).here.items():
                on[name] += amount
        self.ending: dict[str, Counter[str]] = defaultdict(Counter)  # what pods that are being deleted still take
        for pod in pods:
            if pod.ends and pod.node:
                self.ending[pod.node].update(self.demand(pod).here)
        self._soon: dict[tuple[Template, frozenset[str] | None], str] = {}
        self.over = {  # over-committed resources of each node
            name: {key for key, amount in self.taken[name].items() if amount > offer.get(key, 0)}
            for name, offer in self.offers.items()
        }
        self.scarce = set().union(*self.over.values())
        self._narrowed: dict[tuple[frozenset[str] | None, frozenset[str]], frozenset[str]] = {}
        self.down = self.unknown | {name_of(item) for item in items["Node"] if not _is_ready(item)}
        cordoned = {name_of(item) for item in items["Node"] if item.flag("spec", "unschedulable") or _ends(item)}
        self.lasting = {
            name: self.taken[name] - self.ending.get(name, Counter()) for name in offered if self.over[name]
        }
        for pod in pods:
            if not pod.node and rules.nominated(pod) in self.lasting:
                self.lasting[rules.nominated(pod)].subtract(self.demand(pod).here)
        self.closed = self.down | cordoned
        for name, lasting in self.lasting.items():
            scarce = [key for key in self.over[name] if in_mib(key, 0)[0] in CELL]
            if scarce and all(lasting[key] <= self.offers[name].get(key, 0) for key in scarce):
                self.closed.add(name)  # it needs no repair, only time
        self.drain = resolve_machine_names(drain, offered)
        self.kept = {name_of(item) for item in items["Node"] if rules.node_is_kept(item)}.difference(self.drain)

    def demand(self, pod: Pod) -> "Demand":
        """Return what the pod takes."""
        return self._demand[pod.template, pod.node != ""]

    def overloads(self, machines: Iterable[PM]) -> Iterator[Overload]:
        """Generate the resources of which running pods request more than their node offers, given `build`'s result."""
        for pm in machines:
            if pm.id in self.down:
                continue
            held = {**pm.cells[0], **pm.per_host}
            # Of a resource that is counted twice, the exact count sorts last.
            for key in {in_mib(key, 0)[0]: key for key in sorted(self.over[pm.id])}.values():
                requested = self.lasting[pm.id][key]
                offered = self.offers[pm.id].get(key, 0)
                if requested > offered:
                    description = (
                        f"{pm.id} has {amount_text(key, offered)}, its pods request {amount_text(key, requested)}"
                    )
                    yield Overload(pm.id, key, held[key] - requested + offered, description)

    def why_it_stays(self, pod: Pod) -> str:
        """Return why its node, its state or its size prevents the pod from moving; empty if none does."""
        if pod.node in self.down:
            return NOT_READY
        if pod.node in self.kept:
            return NODE_MARKED
        if pod.template in self._unready and pod.node not in self.drain:
            return UNREADY
        if pod.id in self._out_of_turn:
            return rules.OUT_OF_TURN
        return RESIZED if self.demand(pod).grows else ""

    def narrowed(self, pod: Pod, allowed: frozenset[str] | None) -> frozenset[str] | None:
        """Return the nodes of `allowed` (None: all) that are not over capacity in a resource the pod requests."""
        asks = frozenset(self.demand(pod).anew.keys() & self.scarce) if self.scarce else None
        if not asks:
            return allowed
        if (allowed, asks) not in self._narrowed:
            full = {name for name, over in self.over.items() if over & asks}
            self._narrowed[allowed, asks] = (frozenset(self.offers) if allowed is None else allowed) - full
        return self._narrowed[allowed, asks]

    def soon_with_room(self, pod: Pod, allowed: frozenset[str] | None) -> str:
        """Return an allowed node (None: all) with room for a waiting pod once others are deleted; empty if none."""
        if (pod.template, allowed) not in self._soon:
            asks = self.demand(pod).anew.items()
            self._soon[pod.template, allowed] = next(
                (
                    name
                    for name, ending in self.ending.items()
                    if name not in self.closed and (allowed is None or name in allowed)
                    if all(self.offers[name].get(k, 0) - self.taken[name][k] + ending[k] >= n for k, n in asks)
                ),
                "",
            )
        return self._soon[pod.template, allowed]

    def why_too_small(self, pod: Pod, allowed: frozenset[str] | None) -> str:
        """Return which request of a waiting pod exceeds all allowed nodes (None: all); empty if none does."""
        offers = [offer for name, offer in self.offers.items() if allowed is None or name in allowed]
        for name, amount in self.demand(pod).anew.items():
            largest = max(offer.get(name, 0) for offer in offers)
            if amount > largest:
                which = "largest node" if allowed is None else "largest node that it may run on"
                return f"it asks for {amount_text(name, amount)}, the {which} has {amount_text(name, largest)}"
        return ""

    def build(self, rack: str, vms: Sequence[VM], prices: Prices) -> list[PM]:
        """Convert the nodes to machines, whose capacity excludes the resources of pods that are not VMs."""
        held: dict[str, Counter[str]] = defaultdict(Counter)
        for vm in vms:
            on = held[vm.pm]
            for name, amount in (*vm.per_cell.items(), *vm.per_host.items()):
                on[name] += amount
        named = {name for takes in (*self.offers.values(), *self.taken.values()) for name, n in takes.items() if n}
        machines = []
        for node in self.nodes:
            offer, taken, mine = self.offers[node.name], self.taken[node.name], held[node.name]
            room = {name: max(offer.get(name, 0) - taken[name], 0) + mine[name] for name in named.union(CELL)}
            machines.append(
                PM(
                    id=node.name,
                    cells=({name: room[name] for name in CELL},),
                    per_host={name: room[name] for name in named.difference(CELL)},
                    active=node.name not in self.closed,
                    rack=node.labels.get(rack, f"without {rack}: {node.name}"),
                    price=_price(node.labels, prices),
                )
            )
        return machines


def _volume_limits(item: Field) -> dict[str, int]:
    """Return the maximum number of volumes per driver on a node, where there is a limit."""
    drivers = [driver for driver in item.each("spec", "drivers") if driver.find("allocatable", "count")]
    return {f"volumes of {driver.id('name')}": driver.count("allocatable", "count") for driver in drivers}


def _ends(item: Field) -> bool:
    return item.find("metadata", "deletionTimestamp") is not None


def _is_ready(item: Field) -> bool:
    conditions = item.each("status", "conditions")
    return all(one.text("status") == "True" for one in conditions if one.text("type") == "Ready")


# --- Quantities such as `500m`, `1Gi`, `128974848`, `1e3` or `2k` ---
# Grammar: Kubernetes API reference, `resource.Quantity`. Sums are computed in billionths, the finest unit there is, and
# rounded once, so that a pod of three containers is not rounded three times.

BILLION = 10**9
_UNITS: dict[str, int] = {unit: 10 ** (3 * power) for power, unit in enumerate(("n", "u", "m", "", *"kMGTPE"))}
_UNITS |= {f"{unit}i": BILLION << 10 * power for power, unit in enumerate("KMGTPE", 1)}
_QUANTITY = re.compile(
    r"\+?([0-9]{1,40}\.?[0-9]{0,40}|\.[0-9]{1,40})(?:([eE][+-]?[0-9]{1,2})|([KMGTPE]i|[numkMGTPE])?)"
)


def billionths(found: Field) -> int:
    """Return the quantity in billionths of its unit, rounded up."""
    value = _parse(str(found.value) if type(found.value) in (int, float) else found.text())
    if value is None:
        raise found.wrong("a quantity of at least 0 such as 500m, 1Gi or 2")
    return value


@lru_cache(maxsize=65536)
def _parse(text: str) -> int | None:
    if (found := _QUANTITY.fullmatch(text)) is None:
        return None
    number, exponent, unit = found.groups("")
    return ceil(Fraction(number + exponent) * _UNITS[unit])


def _amounts(item: Field, *keys: str) -> Counter[str]:
    """Return the quantities of an object, in billionths."""
    return Counter({name: billionths(amount) for name, amount in item.members(*keys).items()})


def _is_in_mib(name: str) -> bool:
    return name in ("memory", "ephemeral-storage", "storage") or name.startswith("hugepages-")


def _steps(pods: Sequence[Pod], alike: Iterable[Pod], offers: Collection[Counter[str]]) -> tuple[tuple[str, int], ...]:
    """Return the resources that are not requested in whole MiB, each with the largest unit that is exact, in bytes.

    `alike` holds a pod of each kind.
    Above a billion units, as for requests such as 123456789 in a cluster with large nodes, it is a coarser power of 2.
    """
    asked, found = defaultdict[str, set[int]](set), []
    for pod in alike:
        for amounts in _asked(pod, pod.node != ""):
            for name in filter(_is_in_mib, amounts):
                asked[name].add(-(-amounts[name] // BILLION))
    for name, each in sorted(asked.items()):
        if (step := gcd(*each)) % 2**20:
            held = Counter[str]()
            for pod in pods:
                held[pod.node or pod.id] += sum(-(-one[name] // BILLION) for one in _asked(pod, pod.node != ""))
            offered = max((offer[name] // BILLION for offer in offers), default=0)
            finest = -(-max(offered, *held.values()) // (INT_MAX // 2))
            found.append((name, step if step >= finest else 1 << (finest - 1).bit_length()))
    return tuple(found)


def _stored(amounts: Counter[str], steps: tuple[tuple[str, int], ...], *, up: bool) -> Counter[str]:
    """Convert billionths to millicores, MiB (memory, storage, huge pages) or whole units: requests `up`, offers down.

    Resources with a step are there twice: exactly, and in MiB, rounded the other way so that these never decide.
    """
    exact, found = dict(steps), Counter[str]()
    for name, amount in amounts.items():
        unit = BILLION // 1000 if name == "cpu" else BILLION << 20 if _is_in_mib(name) else BILLION
        found[name] = _divided(amount, unit, up != (name in exact))
        if name in exact:
            found[exact_resource_name(name, exact[name])] = _divided(amount, BILLION * exact[name], up)
    return found


def _divided(amount: int, unit: int, up: bool) -> int:
    return -(-amount // unit) if up else amount // unit


# --- Prices of instance types ---


def read_prices(path: Path) -> Prices:
    """Read a CSV file with the columns `instance_type`, `price` (an hour) and, for spot instances, `capacity_type`.

    Raises:
        InputError: a missing column or an invalid price.
    """
    _, rows = read_rows(path, ("instance_type", "price"))
    return {
        (row.id("instance_type"), _capacity(row["capacity_type"])): float(row.get("price").decimal(0, 10**6))
        for row in rows
    }


def _price(labels: Mapping[str, str], prices: Prices) -> float:
    """Return the price of a node with these labels; 0 if the file does not have it.

    A price for the node's own capacity type, such as `spot`, comes before one for all.
    """
    kind = labels.get("node.kubernetes.io/instance-type", labels.get("beta.kubernetes.io/instance-type", ""))
    capacity = labels.get("karpenter.sh/capacity-type", labels.get("eks.amazonaws.com/capacityType", ""))
    return prices.get((kind, _capacity(capacity)), prices.get((kind, ""), 0.0))


def _capacity(text: str) -> str:
    return text.lower().replace("_", "-")
