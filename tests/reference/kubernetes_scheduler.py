"""A slow, obvious check of plans for Kubernetes clusters, written from the scheduler's documentation alone.

It shares no code with the library. It walks a plan move by move and asks, at each moment, what the filters of the
default scheduler and the eviction API would say (kubernetes.io/docs/concepts/scheduling-eviction).
"""

import re
from collections import Counter
from collections.abc import Iterable
from fractions import Fraction
from functools import cache
from typing import Any

Json = dict[str, Any]

BILLION = 10**9  # amounts are whole billionths
SUFFIXES = {
    "": BILLION,
    "n": 1,
    "u": 10**3,
    "m": 10**6,
    "k": 10**12,
    "M": 10**15,
    "G": 10**18,
    "T": 10**21,
    "Ki": BILLION << 10,
    "Mi": BILLION << 20,
    "Gi": BILLION << 30,
    "Ti": BILLION << 40,
}
GANG_LABELS = (
    "kueue.x-k8s.io/pod-group-name",
    "jobset.sigs.k8s.io/jobset-name",
    "leaderworkerset.sigs.k8s.io/group-key",
    "scheduling.x-k8s.io/pod-group",
    "training.kubeflow.org/job-name",
)
ZONE_LABELS = (
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
)
UNSCHEDULABLE = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}


@cache
def quantity(text: str) -> int:
    match = re.fullmatch(r"([0-9.]+)([A-Za-z]*)", text)
    assert match, text
    amount = Fraction(match[1]) * SUFFIXES[match[2]]
    assert amount.denominator == 1, text
    return int(amount)


def quantities(resources: Json | None) -> dict[str, int]:
    return {name: quantity(str(value)) for name, value in (resources or {}).items()}


def largest(*amounts: dict[str, int]) -> dict[str, int]:
    return {name: max(part.get(name, 0) for part in amounts) for name in set().union(*amounts)}


def summed(*amounts: dict[str, int]) -> dict[str, int]:
    return {name: sum(part.get(name, 0) for part in amounts) for name in set().union(*amounts)}


def is_sidecar(container: Json) -> bool:
    return container.get("restartPolicy") == "Always"


def container_request(pod: Json, container: Json, running: bool) -> dict[str, int]:
    """Return the requests of a container: on its node also what it was granted, elsewhere only its spec."""
    requested = quantities(container.get("resources", {}).get("requests"))
    if not running:
        return requested
    status = pod.get("status", {})
    for reported in status.get("containerStatuses", []) + status.get("initContainerStatuses", []):
        if reported["name"] == container["name"] and "resources" in reported:
            granted = largest(
                quantities(reported["resources"].get("requests")), quantities(reported.get("allocatedResources"))
            )
            refused = any(
                condition["type"] == "PodResizePending" and condition.get("reason") == "Infeasible"
                for condition in status.get("conditions", [])
            )
            return granted if refused else largest(requested, granted)
    return requested


def pod_request(pod: Json, running: bool) -> dict[str, int]:
    spec = pod["spec"]
    sidecars: dict[str, int] = {}
    starting: dict[str, int] = {}
    for container in spec.get("initContainers", []):
        if is_sidecar(container):
            sidecars = summed(sidecars, container_request(pod, container, running))
            starting = largest(starting, sidecars)
        else:
            starting = largest(starting, summed(sidecars, container_request(pod, container, False)))
    containers = summed(*(container_request(pod, container, running) for container in spec["containers"]))
    result = largest(summed(containers, sidecars), starting)
    for name, value in quantities(spec.get("resources", {}).get("requests")).items():
        if name in ("cpu", "memory") or name.startswith("hugepages-"):
            result[name] = value
    return summed(result, quantities(spec.get("overhead")), {"pods": BILLION})


def labels(item: Json) -> dict[str, str]:
    return item["metadata"].get("labels") or {}


def annotations(item: Json) -> dict[str, str]:
    return item["metadata"].get("annotations") or {}


def expression_holds(expression: Json, values: dict[str, str]) -> bool:
    operator = expression["operator"]
    wanted = expression.get("values") or []
    value = values.get(expression["key"])

    if operator == "In":
        return value in wanted
    if operator == "NotIn":
        return value not in wanted
    if operator == "Exists":
        return value is not None
    if operator == "DoesNotExist":
        return value is None
    if value is None or not re.fullmatch(r"-?\d+", value):
        return False
    return int(value) > int(wanted[0]) if operator == "Gt" else int(value) < int(wanted[0])


def selects(selector: Json | None, values: dict[str, str]) -> bool:
    if selector is None:
        return False
    return all(values.get(key) == value for key, value in (selector.get("matchLabels") or {}).items()) and all(
        expression_holds(expression, values) for expression in selector.get("matchExpressions") or []
    )


def node_selector_holds(selector: Json, node: Json) -> bool:
    """Terms are alternatives; an empty term matches nothing."""
    for term in selector["nodeSelectorTerms"]:
        expressions = term.get("matchExpressions") or []
        fields = term.get("matchFields") or []
        if (
            (expressions or fields)
            and all(expression_holds(expression, labels(node)) for expression in expressions)
            and all(expression_holds(field, {"metadata.name": node["metadata"]["name"]}) for field in fields)
        ):
            return True
    return False


def wants_node(pod: Json, node: Json) -> bool:
    if any(labels(node).get(key) != value for key, value in (pod["spec"].get("nodeSelector") or {}).items()):
        return False
    required = required_terms(pod, "nodeAffinity")
    return not required or node_selector_holds(required, node)


def required_terms(pod: Json, kind: str) -> Any:
    affinity = (pod["spec"].get("affinity") or {}).get(kind) or {}
    return affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or []


def tolerates(pod: Json, taint: Json) -> bool:
    for toleration in pod["spec"].get("tolerations") or []:
        if toleration.get("effect") and toleration["effect"] != taint["effect"]:
            continue
        operator = toleration.get("operator") or "Equal"
        if not toleration.get("key"):
            if operator == "Exists":
                return True
        elif toleration["key"] == taint["key"]:
            if operator == "Exists":
                return True
            if operator == "Equal" and (toleration.get("value") or "") == (taint.get("value") or ""):
                return True
    return False


def host_ports(pod: Json) -> set[tuple[str, str, int]]:
    containers = pod["spec"]["containers"] + list(filter(is_sidecar, pod["spec"].get("initContainers", [])))
    return {
        (port.get("hostIP") or "0.0.0.0", port.get("protocol") or "TCP", port["hostPort"])
        for container in containers
        for port in container.get("ports") or []
        if port.get("hostPort")
    }


def ports_clash(left: Json, right: Json) -> bool:
    return any(
        a[1:] == b[1:] and (a[0] == b[0] or "0.0.0.0" in (a[0], b[0]))
        for a in host_ports(left)
        for b in host_ports(right)
    )


def name_of(pod: Json) -> str:
    return f"{pod['metadata'].get('namespace', 'default')}/{pod['metadata']['name']}"


class ReferenceScheduler:
    """A cluster whose pods change places; every change is checked at its moment.

    `allowed`: the reasons to stay that the operator has lifted: "memory-volumes", "local-volumes", "jobs".
    """

    def __init__(self, document: Json, allowed: Iterable[str] = ()) -> None:
        self.allowed = set(allowed)
        self.nodes: dict[str, Json] = {}
        self.pods: dict[str, Json] = {}
        self.at: dict[str, str | None] = {}
        self.budgets: list[Json] = []
        self.volumes: dict[str, Json] = {}
        self.claims: dict[str, Json] = {}
        self.classes: dict[str, Json] = {}
        self.csi_nodes: dict[str, Json] = {}
        self.namespaces: dict[str, dict[str, str]] = {}
        self.moved: set[str] = set()
        self._requests: dict[tuple[str, bool], dict[str, int]] = {}
        self.joined(*document["items"])

    def joined(self, *items: Json) -> "ReferenceScheduler":
        """Add objects to the cluster, and return the scheduler itself."""
        named = {
            "Node": self.nodes,
            "PersistentVolume": self.volumes,
            "StorageClass": self.classes,
            "CSINode": self.csi_nodes,
        }
        for item in items:
            kind, name = item["kind"], item["metadata"]["name"]
            if kind in named:
                named[kind][name] = item
            elif kind == "Namespace":
                self.namespaces[name] = labels(item)
            elif kind == "PodDisruptionBudget":
                self.budgets.append(item)
            elif kind == "PersistentVolumeClaim":
                self.claims[name_of(item)] = item
            elif kind == "Pod" and item.get("status", {}).get("phase") not in ("Succeeded", "Failed"):
                self.pods[name_of(item)] = item
                self.at[name_of(item)] = item["spec"].get("nodeName") or None
        return self

    # --- may it be moved? -------------------------------------------------------------------------------------------

    def runs_on_each_node(self, pod: Json) -> bool:
        owners = {owner["kind"] for owner in pod["metadata"].get("ownerReferences", []) if owner.get("controller")}
        return bool(owners & {"DaemonSet", "Node"}) or "kubernetes.io/config.mirror" in annotations(pod)

    def budgets_of(self, pod: Json) -> list[Json]:
        return [
            budget
            for budget in self.budgets
            if budget["metadata"].get("namespace", "default") == pod["metadata"].get("namespace", "default")
            and selects(budget["spec"].get("selector"), labels(pod))
        ]

    def claims_of(self, pod: Json) -> list[str]:
        return [
            f"{pod['metadata'].get('namespace', 'default')}/{volume['persistentVolumeClaim']['claimName']}"
            for volume in pod["spec"].get("volumes", [])
            if "persistentVolumeClaim" in volume
        ]

    def must_stay(self, pod: Json) -> str | None:
        """Return why this running pod may not be evicted, or None."""
        spec = pod["spec"]
        pod_annotations = annotations(pod)
        owners = {owner["kind"] for owner in pod["metadata"].get("ownerReferences", []) if owner.get("controller")}
        if self.runs_on_each_node(pod):
            return "daemon or static pod"
        if not owners:
            return "no controller would start it again"
        services = {"ReplicaSet", "StatefulSet", "ReplicationController", "Job"}
        if owners - services and (spec.get("restartPolicy") != "Always" or "Pod" in owners):
            return "may not be started again"
        if pod["metadata"].get("deletionTimestamp"):
            return "already ending"
        safe = pod_annotations.get("cluster-autoscaler.kubernetes.io/safe-to-evict")
        if safe == "false":
            return "safe-to-evict is false"
        if re.fullmatch(r"true|([0-9.]+(h|m|s|ms|us|ns))+", pod_annotations.get("karpenter.sh/do-not-disrupt", "")):
            return "do-not-disrupt"
        if "Job" in owners and "jobs" not in self.allowed:
            return "a job would begin anew"
        if (
            set(GANG_LABELS) & set(labels(pod))
            or "scheduling.k8s.io/group-name" in pod_annotations
            or "schedulingGroup" in spec
        ):
            return "one of a group that runs together"
        if spec.get("schedulerName", "default-scheduler") != "default-scheduler":
            return "another scheduler places it"
        if spec.get("resourceClaims"):
            return "holds claimed devices"
        if tolerates(pod, {"key": "any", "effect": "NoSchedule"}):
            return "taints cannot steer its replacement"
        for volume in spec.get("volumes", []):
            if safe == "true":
                break
            if "hostPath" in volume and "local-volumes" not in self.allowed:
                return "hostPath"
            if "emptyDir" in volume:
                in_memory = (volume["emptyDir"] or {}).get("medium") == "Memory"
                if not self.allowed & ({"memory-volumes", "local-volumes"} if in_memory else {"local-volumes"}):
                    return "emptyDir"
        for claim in self.claims_of(pod):
            if claim not in self.claims:
                return f"claim {claim} is not in the file"
            if self.claims[claim]["spec"].get("volumeName") not in self.volumes:
                return f"the volume of claim {claim} is not in the file"
        budgets = self.budgets_of(pod)
        if len(budgets) > 1:
            return "two budgets: the server answers 500"
        for budget in budgets:
            status = budget.get("status", {})
            if status.get("observedGeneration", 0) < budget["metadata"].get("generation", 0):
                return "its budget is not up to date"
            if status.get("disruptionsAllowed", 0) < 1:
                return "its budget allows no disruption now"
        return None

    def request(self, pod: Json, running: bool) -> dict[str, int]:
        key = name_of(pod), running
        if key not in self._requests:
            self._requests[key] = pod_request(pod, running)
        return self._requests[key]

    # --- may it run there? ------------------------------------------------------------------------------------------

    def others(self, pod: Json) -> list[tuple[Json, Json]]:
        return [
            (self.pods[name], self.nodes[node])
            for name, node in self.at.items()
            if node in self.nodes and self.pods[name] is not pod
        ]

    def selects_namespace(self, term: Json, owner: Json, other: Json, if_unknown: bool) -> bool:
        namespace = other["metadata"].get("namespace", "default")
        listed = term.get("namespaces") or []
        selector = term.get("namespaceSelector")
        if not listed and selector is None:
            return bool(namespace == owner["metadata"].get("namespace", "default"))
        if namespace in listed or selector == {}:
            return True
        if selector is None:
            return False
        return selects(selector, self.namespaces[namespace]) if namespace in self.namespaces else if_unknown

    def term_selects(self, term: Json, owner: Json, other: Json, if_unknown: bool) -> bool:
        return self.selects_namespace(term, owner, other, if_unknown) and selects(
            term.get("labelSelector"), labels(other)
        )

    def refusal(self, pod: Json, node: Json) -> str | None:
        """Return the first filter that keeps the pod (a new one, made from its template) off the node, or None."""
        spec = pod["spec"]
        node_labels = labels(node)
        others = self.others(pod)
        neighbours = [other for other, its_node in others if its_node is node]
        reserved = [
            other
            for name, other in self.pods.items()
            if self.at[name] is None
            and other is not pod
            and other.get("status", {}).get("nominatedNodeName") == node["metadata"]["name"]
        ]

        if node["spec"].get("unschedulable") and not tolerates(pod, UNSCHEDULABLE):
            return "the node is cordoned"
        for taint in node["spec"].get("taints") or []:
            if taint["effect"] in ("NoSchedule", "NoExecute") and not tolerates(pod, taint):
                return f"taint {taint['key']}"
        if not wants_node(pod, node):
            return "node selector or affinity"
        if any(ports_clash(pod, other) for other in neighbours):
            return "host port"

        room = quantities(node["status"]["allocatable"])
        used = summed(
            {},
            *(self.request(other, running=name_of(other) not in self.moved) for other in neighbours),
            *(self.request(other, running=False) for other in reserved),
        )
        for resource, amount in self.request(pod, running=False).items():
            if amount > 0 and amount > room.get(resource, 0) - used.get(resource, 0):
                return f"too little {resource}"

        return (
            self.volumes_refuse(pod, node, neighbours)
            or self.affinity_refuses(pod, node, others)
            or self.spread_refuses(pod, node_labels, others)
            or (None if not spec.get("schedulingGates") else "it has a scheduling gate")
        )

    def volumes_refuse(self, pod: Json, node: Json, neighbours: list[Json]) -> str | None:
        drivers: dict[str, set[str]] = {}
        for claim in self.claims_of(pod):
            bound = self.claims.get(claim, {}).get("spec", {}).get("volumeName")
            if not bound:
                storage_class = self.classes.get(self.claims.get(claim, {}).get("spec", {}).get("storageClassName"))
                if storage_class is None or storage_class.get("volumeBindingMode") != "WaitForFirstConsumer":
                    return f"claim {claim} is not bound"
                topologies = storage_class.get("allowedTopologies")
                if topologies and not any(
                    all(labels(node).get(rule["key"]) in rule["values"] for rule in term["matchLabelExpressions"])
                    for term in topologies
                ):
                    return f"claim {claim} can have no disk there"
                drivers.setdefault(storage_class.get("provisioner", ""), set()).add(claim)
                continue
            volume = self.volumes.get(bound)
            if volume is None:
                return f"volume {bound} is not in the file"
            required = (volume["spec"].get("nodeAffinity") or {}).get("required")
            if required and not node_selector_holds(required, node):
                return f"volume {bound} is elsewhere"
            if any(key in labels(node) for key in ZONE_LABELS):
                for key in ZONE_LABELS:
                    zones = labels(volume).get(key)
                    if zones is not None and labels(node).get(key) not in zones.split("__"):
                        return f"volume {bound} is in another zone"
            if "ReadWriteOncePod" in self.claims[claim]["spec"].get("accessModes", []) and any(
                claim in self.claims_of(other) for other in self.pods.values() if other is not pod
            ):
                return f"claim {claim} is for one pod only"
            if "csi" in volume["spec"]:
                drivers.setdefault(volume["spec"]["csi"]["driver"], set()).add(bound)
        for limit in self.csi_nodes.get(node["metadata"]["name"], {}).get("spec", {}).get("drivers") or []:
            count = (limit.get("allocatable") or {}).get("count")
            wanted = drivers.get(limit["name"], set())
            if count is None or not wanted:
                continue
            attached = set()
            for other in neighbours:
                for claim in self.claims_of(other):
                    name = self.claims.get(claim, {}).get("spec", {}).get("volumeName")
                    if self.volumes.get(name, {}).get("spec", {}).get("csi", {}).get("driver") == limit["name"]:
                        attached.add(name)
                    storage_class = self.classes.get(self.claims.get(claim, {}).get("spec", {}).get("storageClassName"))
                    if name is None and storage_class and storage_class.get("provisioner") == limit["name"]:
                        attached.add(claim)
            if wanted - attached and len(wanted | attached) > count:
                return f"too many volumes of {limit['name']}"
        return None

    def affinity_refuses(self, pod: Json, node: Json, others: list[tuple[Json, Json]]) -> str | None:
        def together(key: str, other: Json) -> bool:
            return key in labels(node) and labels(other).get(key) == labels(node)[key]

        for other, its_node in others:
            for term in required_terms(pod, "podAntiAffinity"):
                if together(term["topologyKey"], its_node) and self.term_selects(term, pod, other, if_unknown=True):
                    return f"its anti-affinity to {name_of(other)}"
            for term in required_terms(other, "podAntiAffinity"):
                if together(term["topologyKey"], its_node) and self.term_selects(term, other, pod, if_unknown=True):
                    return f"the anti-affinity of {name_of(other)}"
        terms = required_terms(pod, "podAffinity")
        if terms:
            if any(term["topologyKey"] not in labels(node) for term in terms):
                return "the node lacks a topology key of its affinity"
            matching_nodes = [
                its_node
                for other, its_node in others
                if all(self.term_selects(term, pod, other, if_unknown=False) for term in terms)
            ]
            is_met = all(
                any(together(term["topologyKey"], matching_node) for matching_node in matching_nodes) for term in terms
            )
            first = not matching_nodes and all(self.term_selects(term, pod, pod, if_unknown=False) for term in terms)
            if not is_met and not first:
                return "no pod of its affinity is there"
        return None

    def spread_refuses(self, pod: Json, node_labels: dict[str, str], others: list[tuple[Json, Json]]) -> str | None:
        hard = [
            constraint
            for constraint in pod["spec"].get("topologySpreadConstraints") or []
            if constraint.get("whenUnsatisfiable", "DoNotSchedule") == "DoNotSchedule"
        ]
        for constraint in hard:
            key = constraint["topologyKey"]
            if key not in node_labels:
                return f"the node has no {key}"
            if constraint.get("labelSelector") is None:  # matches nothing
                continue
            selector = dict(constraint["labelSelector"])
            selector["matchLabels"] = dict(selector.get("matchLabels") or {}) | {
                name: labels(pod)[name] for name in constraint.get("matchLabelKeys") or [] if name in labels(pod)
            }
            domains: Counter[str] = Counter()
            for node in self.nodes.values():
                if any(other["topologyKey"] not in labels(node) for other in hard):
                    continue
                if constraint.get("nodeAffinityPolicy", "Honor") == "Honor" and not wants_node(pod, node):
                    continue
                if constraint.get("nodeTaintsPolicy", "Ignore") == "Honor" and not all(
                    tolerates(pod, taint)
                    for taint in node["spec"].get("taints") or []
                    if taint["effect"] in ("NoSchedule", "NoExecute")
                ):
                    continue
                domains[labels(node)[key]] += sum(
                    its_node is node
                    and other["metadata"].get("namespace", "default") == pod["metadata"].get("namespace", "default")
                    and not other["metadata"].get("deletionTimestamp")
                    and selects(selector, labels(other))
                    for other, its_node in others
                )
            min_count = 0 if len(domains) < constraint.get("minDomains", 1) else min(domains.values(), default=0)
            if domains[node_labels[key]] + selects(selector, labels(pod)) - min_count > constraint["maxSkew"]:
                return f"spread over {key}"
        return None

    # --- the plan ---------------------------------------------------------------------------------------------------

    def move(self, name: str, source: str, target: str) -> str | None:
        """Carry out one move; return what is wrong with it, or None."""
        pod = self.pods.get(name)
        if pod is None or self.at[name] != source:
            return f"{name} is not on {source}"
        if target not in self.nodes or target == source:
            return f"{target} is no other node"
        error = self.must_stay(pod) or self.refusal(pod, self.nodes[target])
        self.at[name] = target
        self.moved.add(name)
        return error and f"{name}: {source} -> {target}: {error}"

    def place(self, name: str, target: str) -> str | None:
        """Let a pending pod run; return what is wrong with it, or None."""
        pod = self.pods.get(name)
        if pod is None or self.at[name] is not None:
            return f"{name} does not wait"
        error = self.refusal(pod, self.nodes[target])
        self.at[name] = target
        self.moved.add(name)
        return error and f"{name} -> {target}: {error}"

    def wave(self, names: list[str]) -> str | None:
        """Return what is wrong with evicting these pods before any replacement is ready, or None."""
        evicted: Counter[str] = Counter()
        for name in names:
            for budget in self.budgets_of(self.pods[name]):
                evicted[name_of(budget)] += 1
                if evicted[name_of(budget)] > budget["status"]["disruptionsAllowed"]:
                    return f"budget {name_of(budget)} does not allow {evicted[name_of(budget)]} at once"
        return None

    def holds(self, node: str) -> list[str]:
        """Return the pods that would be lost with this node. Terminating ones are gone by then."""
        return [
            name
            for name, place in self.at.items()
            if place == node
            and not self.runs_on_each_node(self.pods[name])
            and not self.pods[name]["metadata"].get("deletionTimestamp")
        ]
