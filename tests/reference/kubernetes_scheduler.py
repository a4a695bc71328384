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
GPU_MODEL_LABELS = ("nvidia.com/gpu.product", "cloud.google.com/gke-accelerator")
POD_GROUP_LABEL = "scheduling.x-k8s.io/pod-group"
POD_GROUP_ANNOTATION = "scheduling.k8s.io/group-name"
ZONE_LABELS = (
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
)
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
ANY_IP = "0.0.0.0"
RESTARTING_CONTROLLERS = {"ReplicaSet", "StatefulSet", "ReplicationController", "Job"}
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
    """Return the requests of a container. While it runs, they include what the kubelet has granted in a resize."""
    requested = quantities(container.get("resources", {}).get("requests"))
    if not running:
        return requested

    status = pod.get("status", {})
    for reported in status.get("containerStatuses", []) + status.get("initContainerStatuses", []):
        if reported["name"] == container["name"] and "resources" in reported:
            granted = largest(
                quantities(reported["resources"].get("requests")), quantities(reported.get("allocatedResources"))
            )
            is_infeasible = any(
                condition["type"] == "PodResizePending" and condition.get("reason") == "Infeasible"
                for condition in status.get("conditions", [])
            )
            return granted if is_infeasible else largest(requested, granted)
    return requested


def pod_request(pod: Json, running: bool) -> dict[str, int]:
    """Return the effective requests of a pod: its peak while starting or running, plus its overhead."""
    spec = pod["spec"]

    sidecars: dict[str, int] = {}
    startup_peak: dict[str, int] = {}
    for container in spec.get("initContainers", []):
        if is_sidecar(container):
            sidecars = summed(sidecars, container_request(pod, container, running))
            startup_peak = largest(startup_peak, sidecars)
        else:
            startup_peak = largest(startup_peak, summed(sidecars, container_request(pod, container, running=False)))

    containers = summed(*(container_request(pod, container, running) for container in spec["containers"]))
    requests = largest(summed(containers, sidecars), startup_peak)

    # Pod-level requests replace those of the containers.
    for name, value in quantities(spec.get("resources", {}).get("requests")).items():
        if name in ("cpu", "memory") or name.startswith("hugepages-"):
            requests[name] = value

    return summed(requests, quantities(spec.get("overhead")), {"pods": BILLION})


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


def matches_node_affinity(pod: Json, node: Json) -> bool:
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
        (port.get("hostIP") or ANY_IP, port.get("protocol") or "TCP", port["hostPort"])
        for container in containers
        for port in container.get("ports") or []
        if port.get("hostPort")
    }


def ports_clash(left: Json, right: Json) -> bool:
    return any(
        left_port == right_port and (left_ip == right_ip or ANY_IP in (left_ip, right_ip))
        for left_ip, *left_port in host_ports(left)
        for right_ip, *right_port in host_ports(right)
    )


def namespace_of(item: Json) -> str:
    return item["metadata"].get("namespace", "default")


def controller_kinds(pod: Json) -> set[str]:
    return {owner["kind"] for owner in pod["metadata"].get("ownerReferences", []) if owner.get("controller")}


def name_of(pod: Json) -> str:
    return f"{namespace_of(pod)}/{pod['metadata']['name']}"


class ReferenceScheduler:
    """A cluster in which pods are moved and placed, with a check of each step against the state at that time.

    `allowed` names the kinds of pods that the operator permits to evict: "memory-volumes", "local-volumes", "jobs".
    With "gpu-models", a pod may move to another model of GPU.
    """

    def __init__(self, document: Json, allowed: Iterable[str] = ()) -> None:
        self.allowed = set(allowed)
        self.nodes: dict[str, Json] = {}
        self.pods: dict[str, Json] = {}
        self.node_of: dict[str, str | None] = {}
        self.budgets: list[Json] = []
        self.volumes: dict[str, Json] = {}
        self.claims: dict[str, Json] = {}
        self.classes: dict[str, Json] = {}
        self.csi_nodes: dict[str, Json] = {}
        self.namespaces: dict[str, dict[str, str]] = {}
        self.min_members: dict[str, int] = {}
        self.moved: set[str] = set()
        self._requests: dict[tuple[str, bool], dict[str, int]] = {}
        self.add(*document["items"])

    def add(self, *items: Json) -> None:
        """Add objects to the cluster."""
        objects_by_kind = {
            "Node": self.nodes,
            "PersistentVolume": self.volumes,
            "StorageClass": self.classes,
            "CSINode": self.csi_nodes,
        }
        for item in items:
            kind = item["kind"]
            name = item["metadata"]["name"]
            if kind in objects_by_kind:
                objects_by_kind[kind][name] = item
            elif kind == "Namespace":
                self.namespaces[name] = labels(item)
            elif kind == "PodDisruptionBudget":
                self.budgets.append(item)
            elif kind == "PodGroup":
                self.min_members[name_of(item)] = item["spec"]["minMember"]
            elif kind == "PersistentVolumeClaim":
                self.claims[name_of(item)] = item
            elif kind == "Pod" and item.get("status", {}).get("phase") not in ("Succeeded", "Failed"):
                self.pods[name_of(item)] = item
                self.node_of[name_of(item)] = item["spec"].get("nodeName") or None

    # Eviction

    def runs_on_each_node(self, pod: Json) -> bool:
        return bool(controller_kinds(pod) & {"DaemonSet", "Node"}) or "kubernetes.io/config.mirror" in annotations(pod)

    def budgets_of(self, pod: Json) -> list[Json]:
        return [
            budget
            for budget in self.budgets
            if namespace_of(budget) == namespace_of(pod) and selects(budget["spec"].get("selector"), labels(pod))
        ]

    def claims_of(self, pod: Json) -> list[str]:
        return [
            f"{namespace_of(pod)}/{volume['persistentVolumeClaim']['claimName']}"
            for volume in pod["spec"].get("volumes", [])
            if "persistentVolumeClaim" in volume
        ]

    def must_stay(self, pod: Json) -> str | None:
        """Return why this running pod may not be evicted, or None."""
        return self.workload_reason(pod) or self.storage_reason(pod) or self.budget_reason(pod)

    def workload_reason(self, pod: Json) -> str | None:
        spec = pod["spec"]
        pod_annotations = annotations(pod)
        owners = controller_kinds(pod)

        if self.runs_on_each_node(pod):
            return "daemon or static pod"
        if not owners:
            return "no controller would start it again"
        if owners - RESTARTING_CONTROLLERS and (spec.get("restartPolicy") != "Always" or "Pod" in owners):
            return "may not be started again"
        if pod["metadata"].get("deletionTimestamp"):
            return "already terminating"

        if pod_annotations.get(SAFE_TO_EVICT) == "false":
            return "safe-to-evict is false"
        if re.fullmatch(r"true|([0-9.]+(h|m|s|ms|us|ns))+", pod_annotations.get("karpenter.sh/do-not-disrupt", "")):
            return "do-not-disrupt"
        if "Job" in owners and "jobs" not in self.allowed:
            return "a job would start again from the beginning"

        if (
            set(GANG_LABELS) & set(labels(pod))
            or "scheduling.k8s.io/group-name" in pod_annotations
            or "schedulingGroup" in spec
        ):
            return "member of a gang"
        if spec.get("schedulerName", "default-scheduler") != "default-scheduler":
            return "another scheduler places it"
        if spec.get("resourceClaims"):
            return "holds claimed devices"
        if tolerates(pod, {"key": "any", "effect": "NoSchedule"}):
            return "taints cannot steer its replacement"
        return None

    def storage_reason(self, pod: Json) -> str | None:
        may_lose_data = annotations(pod).get(SAFE_TO_EVICT) == "true"
        for volume in [] if may_lose_data else pod["spec"].get("volumes", []):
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
        return None

    def budget_reason(self, pod: Json) -> str | None:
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

    # The scheduler's filters

    def other_pods(self, pod: Json) -> list[tuple[Json, Json]]:
        """Return all other pods that have a node, each with that node."""
        return [
            (self.pods[name], self.nodes[node])
            for name, node in self.node_of.items()
            if node in self.nodes and self.pods[name] is not pod
        ]

    def selects_namespace(self, term: Json, owner: Json, other: Json, if_unknown: bool) -> bool:
        """Return whether an affinity term covers the other pod's namespace, or `if_unknown` without its labels."""
        namespace = namespace_of(other)
        listed = term.get("namespaces") or []
        selector = term.get("namespaceSelector")

        if not listed and selector is None:
            return namespace == namespace_of(owner)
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
        others = self.other_pods(pod)
        neighbours = [other for other, its_node in others if its_node is node]
        nominated = [
            other
            for name, other in self.pods.items()
            if self.node_of[name] is None
            and other is not pod
            and other.get("status", {}).get("nominatedNodeName") == node["metadata"]["name"]
        ]

        if node["spec"].get("unschedulable") and not tolerates(pod, UNSCHEDULABLE):
            return "the node is cordoned"
        for taint in node["spec"].get("taints") or []:
            if taint["effect"] in ("NoSchedule", "NoExecute") and not tolerates(pod, taint):
                return f"taint {taint['key']}"
        if not matches_node_affinity(pod, node):
            return "node selector or affinity"
        if any(ports_clash(pod, other) for other in neighbours):
            return "host port"

        allocatable = quantities(node["status"]["allocatable"])
        used = summed(
            {},
            *(self.request(other, running=name_of(other) not in self.moved) for other in neighbours),
            *(self.request(other, running=False) for other in nominated),
        )
        for resource, amount in self.request(pod, running=False).items():
            if amount > 0 and amount > allocatable.get(resource, 0) - used.get(resource, 0):
                return f"too little {resource}"

        return (
            self.volume_refusal(pod, node, neighbours)
            or self.affinity_refusal(pod, node, others)
            or self.spread_refusal(pod, node_labels, others)
            or ("it has a scheduling gate" if spec.get("schedulingGates") else None)
        )

    def volume_refusal(self, pod: Json, node: Json, neighbours: list[Json]) -> str | None:
        for claim in self.claims_of(pod):
            if self.claim_spec(claim).get("volumeName"):
                refusal = self.bound_claim_refusal(claim, pod, node)
            else:
                refusal = self.unbound_claim_refusal(claim, node)
            if refusal:
                return refusal

        for driver in self.csi_nodes.get(node["metadata"]["name"], {}).get("spec", {}).get("drivers") or []:
            limit = (driver.get("allocatable") or {}).get("count")
            needed = self.volumes_of([pod], driver["name"])
            if limit is None or not needed:
                continue

            attached = self.volumes_of(neighbours, driver["name"])
            if needed - attached and len(needed | attached) > limit:
                return f"too many volumes of {driver['name']}"
        return None

    def claim_spec(self, claim: str) -> Json:
        return self.claims.get(claim, {}).get("spec", {})

    def volumes_of(self, pods: list[Json], driver: str) -> set[str]:
        """Return the pods' volumes of a CSI driver. An unbound claim stands for the volume that it will get."""
        volumes = set()
        for claim in (claim for pod in pods for claim in self.claims_of(pod)):
            spec = self.claim_spec(claim)
            if name := spec.get("volumeName"):
                if self.volumes.get(name, {}).get("spec", {}).get("csi", {}).get("driver") == driver:
                    volumes.add(name)
            elif self.classes.get(spec.get("storageClassName"), {}).get("provisioner") == driver:
                volumes.add(claim)
        return volumes

    def unbound_claim_refusal(self, claim: str, node: Json) -> str | None:
        storage_class = self.classes.get(self.claim_spec(claim).get("storageClassName"))
        if storage_class is None or storage_class.get("volumeBindingMode") != "WaitForFirstConsumer":
            return f"claim {claim} is not bound"

        topologies = storage_class.get("allowedTopologies")
        if topologies and not any(
            all(labels(node).get(rule["key"]) in rule["values"] for rule in term["matchLabelExpressions"])
            for term in topologies
        ):
            return f"claim {claim} can have no disk there"
        return None

    def bound_claim_refusal(self, claim: str, pod: Json, node: Json) -> str | None:
        name = self.claim_spec(claim)["volumeName"]
        volume = self.volumes.get(name)
        if volume is None:
            return f"volume {name} is not in the file"

        required = (volume["spec"].get("nodeAffinity") or {}).get("required")
        if required and not node_selector_holds(required, node):
            return f"volume {name} is elsewhere"

        if any(key in labels(node) for key in ZONE_LABELS):
            for key in ZONE_LABELS:
                zones = labels(volume).get(key)
                if zones is not None and labels(node).get(key) not in zones.split("__"):
                    return f"volume {name} is in another zone"

        if "ReadWriteOncePod" in self.claim_spec(claim).get("accessModes", []) and any(
            claim in self.claims_of(other) for other in self.pods.values() if other is not pod
        ):
            return f"claim {claim} is for one pod only"
        return None

    def affinity_refusal(self, pod: Json, node: Json, others: list[tuple[Json, Json]]) -> str | None:
        def same_domain(key: str, other: Json) -> bool:
            return key in labels(node) and labels(other).get(key) == labels(node)[key]

        for other, its_node in others:
            for term in required_terms(pod, "podAntiAffinity"):
                if same_domain(term["topologyKey"], its_node) and self.term_selects(term, pod, other, if_unknown=True):
                    return f"its anti-affinity to {name_of(other)}"
            for term in required_terms(other, "podAntiAffinity"):
                if same_domain(term["topologyKey"], its_node) and self.term_selects(term, other, pod, if_unknown=True):
                    return f"the anti-affinity of {name_of(other)}"

        terms = required_terms(pod, "podAffinity")
        if not terms:
            return None
        if any(term["topologyKey"] not in labels(node) for term in terms):
            return "the node lacks a topology key of its affinity"

        def matches(other: Json) -> bool:
            return all(self.term_selects(term, pod, other, if_unknown=False) for term in terms)

        matching_nodes = [its_node for other, its_node in others if matches(other)]
        is_met = all(any(same_domain(term["topologyKey"], match) for match in matching_nodes) for term in terms)
        is_first_of_its_kind = not matching_nodes and matches(pod)
        return None if is_met or is_first_of_its_kind else "no pod of its affinity is there"

    def spread_refusal(self, pod: Json, node_labels: dict[str, str], others: list[tuple[Json, Json]]) -> str | None:
        hard_constraints = [
            constraint
            for constraint in pod["spec"].get("topologySpreadConstraints") or []
            if constraint.get("whenUnsatisfiable", "DoNotSchedule") == "DoNotSchedule"
        ]

        for constraint in hard_constraints:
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
                if any(other["topologyKey"] not in labels(node) for other in hard_constraints):
                    continue
                if constraint.get("nodeAffinityPolicy", "Honor") == "Honor" and not matches_node_affinity(pod, node):
                    continue
                if constraint.get("nodeTaintsPolicy", "Ignore") == "Honor" and not all(
                    tolerates(pod, taint)
                    for taint in node["spec"].get("taints") or []
                    if taint["effect"] in ("NoSchedule", "NoExecute")
                ):
                    continue
                domains[labels(node)[key]] += sum(
                    its_node is node
                    and namespace_of(other) == namespace_of(pod)
                    and not other["metadata"].get("deletionTimestamp")
                    and selects(selector, labels(other))
                    for other, its_node in others
                )

            min_count = 0 if len(domains) < constraint.get("minDomains", 1) else min(domains.values(), default=0)
            if domains[node_labels[key]] + selects(selector, labels(pod)) - min_count > constraint["maxSkew"]:
                return f"spread over {key}"
        return None

    # The steps of a plan

    def move(self, name: str, source: str, target: str) -> str | None:
        """Carry out one move; return what is wrong with it, or None."""
        pod = self.pods.get(name)
        if pod is None or self.node_of[name] != source:
            return f"{name} is not on {source}"
        if target not in self.nodes or target == source:
            return f"{target} is not another node"

        error = self.must_stay(pod) or self.refusal(pod, self.nodes[target]) or self.model_change(pod, source, target)
        self.node_of[name] = target
        self.moved.add(name)
        return error and f"{name}: {source} -> {target}: {error}"

    def model_change(self, pod: Json, source: str, target: str) -> str | None:
        """Return an objection if the pod would get another model of GPU. The scheduler itself would not mind."""
        if "gpu-models" in self.allowed or not self.request(pod, running=False).get("nvidia.com/gpu"):
            return None
        old_model, new_model = (
            [labels(self.nodes[node]).get(key) for key in GPU_MODEL_LABELS] for node in (source, target)
        )
        return None if old_model == new_model else "another model of GPU"

    def split_gangs(self) -> list[str]:
        """Return the gangs of which the plan has placed some pods, but too few to start. By default they need all."""
        members: dict[str, list[str]] = {}
        for name, pod in self.pods.items():
            group = labels(pod).get(POD_GROUP_LABEL) or annotations(pod).get(POD_GROUP_ANNOTATION)
            if group and not pod["metadata"].get("deletionTimestamp"):
                members.setdefault(f"{namespace_of(pod)}/{group}", []).append(name)

        def has_room(name: str) -> bool:
            return bool(self.node_of[name] or self.pods[name].get("status", {}).get("nominatedNodeName"))

        return [
            f"gang {gang} cannot start"
            for gang, names in members.items()
            if self.moved.intersection(names) and sum(map(has_room, names)) < self.min_members.get(gang, len(names))
        ]

    def other_nodes_for(self, name: str) -> list[str]:
        """Return the nodes that would take the replacement of a running pod now."""
        pod = self.pods[name]
        source = self.node_of[name]
        assert source is not None
        return [
            target
            for target, node in self.nodes.items()
            if target != source and not self.refusal(pod, node) and not self.model_change(pod, source, target)
        ]

    def place(self, name: str, target: str) -> str | None:
        """Let a pending pod run; return what is wrong with it, or None."""
        pod = self.pods.get(name)
        if pod is None or self.node_of[name] is not None:
            return f"{name} is not pending"

        error = self.refusal(pod, self.nodes[target])
        self.node_of[name] = target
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
            for name, place in self.node_of.items()
            if place == node
            and not self.runs_on_each_node(self.pods[name])
            and not self.pods[name]["metadata"].get("deletionTimestamp")
        ]
