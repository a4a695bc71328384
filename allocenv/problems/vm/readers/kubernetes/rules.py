"""Rules for a single pod: the nodes that it may run on, whether it may be moved, and why it waits.

The reasons for which pods stay are worded to follow a count: "3 pods hold an emptyDir". An operator can lift some of
them with a switch. Missing information is never taken to mean "no rule".

Sources: kubernetes.io/docs/concepts/scheduling-eviction (assign-pod-node, taint-and-toleration, api-eviction) and
.../disruptions; the FAQ of the cluster autoscaler ("what types of pods can prevent it from removing a node");
karpenter.sh/docs/concepts/disruption.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import wraps
from math import inf
from typing import Any, NamedTuple, TypeVar

from allocenv.problems.vm.readers import JOB, LOCAL, MEMORY, Field, lifted_by

T = TypeVar("T")
HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"

UNOWNED = "have no controller that would start them again"
ENDING = "run to an end, and may not be started again"
MARKED = "are marked to stay (safe-to-evict, do-not-disrupt)"
GANG = "belong to a group that only runs together"
OTHER_SCHEDULER = "are placed by another scheduler"
DEVICES = "hold claimed devices"
UNSTEERED = "tolerate every taint, so no successor can be steered"
OUT_OF_TURN = "are behind a pod that is not ready in their StatefulSet, which would make no successor"
TWO_BUDGETS = "are under two disruption budgets, which the server refuses to evict"
UNKNOWN_VOLUME = "use volumes that the file does not show (add pvc,pv to the kubectl get)"
NODE_DISK = "use a disk of their node"
SHARED_VOLUME = "share a volume that only one node can mount"

_SAFE = "cluster-autoscaler.kubernetes.io/safe-to-evict"
_SAFE_VOLUMES = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
_KEEP_NODE = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
_KEEP = "karpenter.sh/do-not-disrupt"
_KEPT = re.compile(r"true|([0-9.]+(h|m|s|ms|us|µs|ns))+")  # values of the last one that mean yes
_CONTROL_PLANE = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")
_REPLACED = {"ReplicaSet", "StatefulSet", "ReplicationController"}  # their pods are made anew, whatever they run
_GANG_LABELS = (
    "ray.io/cluster",  # the head has the state of all tasks
    "kueue.x-k8s.io/pod-group-name",
    "jobset.sigs.k8s.io/jobset-name",
    "leaderworkerset.sigs.k8s.io/group-key",
    "scheduling.x-k8s.io/pod-group",
    "training.kubeflow.org/job-name",
)
_GANG_ANNOTATIONS = ("scheduling.k8s.io/group-name", "yunikorn.apache.org/task-group-name", "pod-group-name")
GANG_FIELDS = ("schedulingGroup", "workloadRef")
SPARED = "descheduler.alpha.kubernetes.io/prefer-no-eviction"
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
_MIRROR = "kubernetes.io/config.mirror"
MARKS = (_SAFE, _SAFE_VOLUMES, _KEEP_NODE, _KEEP, _MIRROR, SPARED, DELETION_COST, *_GANG_ANNOTATIONS)
CLOUD_DISKS = ("awsElasticBlockStore", "gcePersistentDisk", "azureDisk", "cinder", "vsphereVolume")
VIRTUAL_MACHINE = "VirtualMachineInstance"


class Template:
    """The part of a pod that all copies of a template share: everything that rules, demand and reasons refer to."""

    __slots__ = ("item", "known", "labels", "namespace", "spec")

    def __init__(self, item: Field) -> None:
        self.item = item
        self.spec = item.get("spec")
        self.labels = labels_of(item)
        self.namespace = namespace_of(item)
        self.known: dict[Any, Any] = {}  # results of functions `of_template`


@dataclass(eq=False, slots=True)
class Pod:
    """A pod that is running or waiting for a node."""

    id: str  # namespace/name
    name: str
    node: str  # "": waiting
    ends: bool  # it is being deleted
    template: Template

    item = property(lambda self: self.template.item)
    spec = property(lambda self: self.template.spec)
    labels = property(lambda self: self.template.labels)
    namespace = property(lambda self: self.template.namespace)


def of_template(function: Callable[..., T]) -> Callable[..., T]:
    """Call a function of a pod, which must not depend on its name or node, once for all pods of a template."""

    @wraps(function)
    def shared(pod: Pod, *args: Hashable) -> T:
        known, key = pod.template.known, (function, *args)
        if key not in known:
            known[key] = function(pod, *args)
        found: T = known[key]
        return found

    return shared


def name_of(item: Field) -> str:
    return item.id("metadata", "name")


def namespace_of(item: Field) -> str:
    return item.text("metadata", "namespace") or "default"


def labels_of(item: Field) -> dict[str, str]:
    return item.texts("metadata", "labels")


def marks_of(item: Field) -> dict[str, str]:
    """Return those annotations of a node or pod that say what may be disrupted. Others hold text of any kind."""
    return {name: mark.text() for name, mark in item.members("metadata", "annotations").items() if name in MARKS}


# --- Conditions on labels ---


class Requirement(NamedTuple):
    """One condition on labels."""

    key: str
    operator: str
    values: tuple[str, ...]

    def holds(self, labels: Mapping[str, str]) -> bool:
        found = labels.get(self.key)
        if self.operator in ("In", "NotIn"):
            return (found in self.values) == (self.operator == "In")
        if self.operator in ("Exists", "DoesNotExist"):
            return (found is not None) == (self.operator == "Exists")
        number, limit = _integer(found), _integer(self.values[0])
        if number is None or limit is None:
            return False
        return number > limit if self.operator == "Gt" else number < limit


Selector = tuple[Requirement, ...] | None  # conditions that must all hold; None matches nothing


def label_selector(selector: Field | None) -> Selector:
    """Parse a label selector into conditions that must all hold. None, for a missing selector, matches nothing."""
    if selector is None:
        return None
    equal = [Requirement(key, "In", (value,)) for key, value in selector.texts("matchLabels").items()]
    return (*equal, *map(_requirement, selector.each("matchExpressions")))


def selects(selector: Sequence[Requirement] | None, labels: Mapping[str, str]) -> bool:
    """Return whether the selector matches the labels."""
    return selector is not None and all(found.holds(labels) for found in selector)


def _requirement(found: Field) -> Requirement:
    operator, values = found.id("operator"), tuple(value.text() for value in found.each("values"))
    if operator not in ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"):
        raise found.get("operator").wrong("one of In, NotIn, Exists, DoesNotExist, Gt, Lt")
    if operator in ("Gt", "Lt") and (len(values) != 1 or _integer(values[0]) is None):
        raise found.wrong(f"one whole number in `values` for {operator}")
    return Requirement(found.id("key"), operator, values)


def _integer(text: str | None) -> int | None:
    whole = text is not None and len(text) <= 20 and text.isascii() and text.removeprefix("-").isdecimal()
    return int(text) if whole else None  # type: ignore[arg-type]


# --- Nodes that a pod may run on ---

_VOLUME_LABELS = (
    ZONE,
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
)


class Taint(NamedTuple):
    """A taint, which keeps pods off a node unless they tolerate it; or a toleration, with its operator."""

    key: str
    value: str
    effect: str
    operator: str = ""


class Node(NamedTuple):
    """The properties of a node that rules refer to."""

    name: str
    labels: Mapping[str, str]
    taints: Sequence[Taint]


_UNKNOWN_TAINT = Taint("allocenv", "", "NoSchedule")  # one that no pod tolerates by its name


def taints_of(node: Field) -> list[Taint]:
    """Return the taints of a node that keep pods away."""
    taints = [Taint(one.id("key"), one.text("value"), one.id("effect")) for one in node.each("spec", "taints")]
    return [taint for taint in taints if taint.effect in ("NoSchedule", "NoExecute")]


def permitted(
    spec: Field, volumes: Iterable[Field], nodes: Sequence[Node], *, affinity: bool = True, taints: bool = True
) -> frozenset[str] | None:
    """Return the nodes that the pod's own rules and those of its volumes permit; None: all.

    `affinity`, `taints`: whether to apply its node selector and affinity, and the taints of the nodes.
    """
    wanted = spec.texts("nodeSelector") if affinity else {}
    required = [spec.find("affinity", "nodeAffinity", REQUIRED)] if affinity else []
    required += [volume.get("spec").find("nodeAffinity", "required") for volume in volumes]
    choices = [[_term(term) for term in one.get("nodeSelectorTerms").each()] for one in required if one is not None]
    zones = [(key, value.split("__")) for volume in volumes for key, value in labels_of(volume).items()]
    zones = [(key, values) for key, values in zones if key in _VOLUME_LABELS]
    tolerations = [_toleration(found) for found in spec.each("tolerations")]
    names = frozenset(
        node.name
        for node in nodes
        if all(node.labels.get(key) == value for key, value in wanted.items())
        and all(any(_matches(term, node) for term in terms) for terms in choices)
        and all(any(_tolerates(t, taint) for t in tolerations) for taint in (node.taints if taints else ()))
        and (
            all(node.labels.get(key) in values for key, values in zones)
            or not any(key in node.labels for key in _VOLUME_LABELS)
        )
    )
    return None if len(names) == len(nodes) else names


def _term(term: Field) -> tuple[list[Requirement], list[Requirement]]:
    """Return the conditions of a node selector term on labels, and on fields."""
    on_labels, on_fields = term.each("matchExpressions"), term.each("matchFields")
    return [_requirement(found) for found in on_labels], [_requirement(found) for found in on_fields]


def _matches(term: tuple[list[Requirement], list[Requirement]], node: Node) -> bool:
    """Return whether the term matches. The API reference: an empty one matches no node."""
    return any(term) and selects(term[0], node.labels) and selects(term[1], {"metadata.name": node.name})


def _toleration(found: Field) -> Taint:
    operator = found.text("operator") or "Equal"
    if operator not in ("Equal", "Exists", "Lt", "Gt"):
        raise found.get("operator").wrong("Equal or Exists")
    return Taint(found.text("key"), found.text("value"), found.text("effect"), operator)


def _tolerates(found: Taint, taint: Taint) -> bool:
    if found.effect not in ("", taint.effect):
        return False
    if found.key != taint.key and (found.key or found.operator != "Exists"):
        return False
    return found.operator == "Exists" or (found.operator == "Equal" and found.value == taint.value)


# --- Volumes ---


class Claim(NamedTuple):
    """A pod's claim to a volume, and what the file shows of it."""

    name: str
    spec: Field | None
    volume: Field | None
    storage: Field | None  # the class of a volume that has yet to be created
    modes: set[str]  # of access; empty: not known
    is_shared: bool  # other pods have the same claim


class Volumes:
    """The persistent volumes behind the claims of pods."""

    def __init__(self, items: Mapping[str, Sequence[Field]], pods: Iterable[Pod]) -> None:
        self._volumes = {name_of(volume): volume for volume in items["PersistentVolume"]}
        self._specs = {(namespace_of(one), name_of(one)): one.get("spec") for one in items["PersistentVolumeClaim"]}
        self._classes = {name_of(item): item for item in items["StorageClass"]}
        self._users = Counter((pod.namespace, name) for pod in pods for name in claims_of(pod))

    def claims(self, pod: Pod) -> list[Claim]:
        """Return the pod's claims."""
        return [self._claim(pod.namespace, name) for name in claims_of(pod)]

    def _claim(self, namespace: str, name: str) -> Claim:
        spec, is_shared = self._specs.get((namespace, name)), self._users[namespace, name] > 1
        if spec is None:
            return Claim(name, None, None, None, set(), is_shared)
        modes, volume = {mode.text() for mode in spec.each("accessModes")}, spec.text("volumeName")
        storage = None if volume else self._classes.get(spec.text("storageClassName"))
        return Claim(name, spec, self._volumes.get(volume), storage, modes, is_shared)

    def of(self, pod: Pod) -> list[Field]:
        """Return the pod's volumes that are in the file."""
        return [claim.volume for claim in self.claims(pod) if claim.volume is not None]

    def drivers_of(self, pod: Pod) -> list[str]:
        """Return the CSI driver of each of the pod's volumes; a volume yet to be created has that of its class."""
        drivers = [volume.id("spec", "csi", "driver") for volume in self.of(pod) if volume.find("spec", "csi")]
        classes = [claim.storage for claim in self.claims(pod) if claim.storage is not None]
        return drivers + [storage.id("provisioner") for storage in classes if storage.find("provisioner")]

    def why_it_stays(self, pod: Pod, live: bool = False) -> str:
        """Return why its volumes prevent the pod from moving; empty if they do not."""
        claims = self.claims(pod)
        if any(claim.volume is None for claim in claims):
            return UNKNOWN_VOLUME
        if any(volume.find(kind) for volume in pod.spec.each("volumes") for kind in CLOUD_DISKS):
            return UNKNOWN_VOLUME
        if any(volume.find("spec", kind) for volume in self.of(pod) for kind in ("local", "hostPath")):
            return NODE_DISK
        one_node = {"ReadWriteOnce", "ReadWriteOncePod"}
        held = any(claim.is_shared and claim.modes and claim.modes <= one_node for claim in claims)
        return SHARED_VOLUME if held and not live else ""

    def why_it_waits(self, pod: Pod) -> str:
        """Return why a waiting pod waits for its volumes and not for room; empty if it does not."""
        for claim in self.claims(pod):
            if claim.spec is None:
                return f"its claim {claim.name} is not in the file (add pvc,pv to the kubectl get)"
            if claim.spec.text("volumeName"):
                if claim.volume is None:
                    return f"the volume of its claim {claim.name} is not in the file (add pv to the kubectl get)"
                if "ReadWriteOncePod" in claim.modes and claim.is_shared:
                    return f"another pod holds its claim {claim.name}"
            elif claim.storage is None:
                return f"its claim {claim.name} has no volume yet and its class is not in the file (add storageclasses)"
            elif claim.storage.text("volumeBindingMode") != "WaitForFirstConsumer":
                return f"it waits for a volume for its claim {claim.name}, not for room"
        return ""

    def narrowed(self, pod: Pod, nodes: Sequence[Node], allowed: frozenset[str] | None) -> frozenset[str] | None:
        """Return the nodes of `allowed` (None: all) where a waiting pod's missing volumes can be provisioned."""
        for storage in [claim.storage for claim in self.claims(pod) if claim.storage is not None]:
            terms = [
                [Requirement(one.id("key"), "In", tuple(value.text() for value in one.each("values")))
                 for one in place.each("matchLabelExpressions")]
                for place in storage.each("allowedTopologies")
            ]  # fmt: skip
            if terms:
                near = {node.name for node in nodes if any(selects(term, node.labels) for term in terms)}
                allowed = frozenset(near if allowed is None else allowed & near)
        return allowed


@of_template
def rule_key(pod: Pod, volumes: Volumes) -> str:
    """Return a key that is equal for pods whose own rules and volumes permit the same nodes."""
    found = [pod.spec.value.get(key) for key in ("nodeSelector", "affinity", "tolerations")]
    if type(found[1]) is dict:
        found[1] = found[1].get("nodeAffinity")
    for volume in volumes.of(pod):
        affinity = volume.get("spec").find("nodeAffinity")
        found += [affinity and affinity.value, labels_of(volume)]
    return repr(found)


@of_template
def claims_of(pod: Pod) -> list[str]:
    """Return the names of the pod's claims."""
    found = []
    for volume in pod.spec.each("volumes"):
        if volume.find("persistentVolumeClaim"):
            found.append(volume.id("persistentVolumeClaim", "claimName"))
        elif volume.find("ephemeral"):  # its claim is named after the pod and the volume
            found.append(f"{pod.name}-{volume.id('name')}")
    return list(dict.fromkeys(found))


# --- Pods that may not be moved ---


@of_template
def controllers(pod: Pod) -> set[str]:
    """Return the kinds of the controllers that would recreate the pod."""
    return {owner.id("kind") for owner in pod.item.each("metadata", "ownerReferences") if owner.flag("controller")}


@of_template
def owner_of(pod: Pod) -> str:
    """Return the uid of the controller that would recreate the pod; empty: not known."""
    owners = pod.item.each("metadata", "ownerReferences")
    return next((owner.text("uid") for owner in owners if owner.flag("controller")), "")


@of_template
def workload_of(pod: Pod) -> str:
    """Return the pod's controller as people know it, such as `ReplicaSet shop/web`; empty if it has none."""
    for owner in pod.item.each("metadata", "ownerReferences"):
        if owner.flag("controller"):
            return f"{owner.id('kind')} {pod.namespace}/{owner.text('name') or owner.text('uid')}"
    return ""


@of_template
def is_daemon(pod: Pod) -> bool:
    """Return whether the pod is tied to its node: a static pod or one of a DaemonSet."""
    owners = {owner.id("kind") for owner in pod.item.each("metadata", "ownerReferences")}
    return _MIRROR in marks_of(pod.item) or bool(owners & {"DaemonSet", "Node"})


def node_is_kept(node: Field) -> bool:
    """Return whether the node is marked not to be disrupted or emptied, or is there for the control plane only."""
    marks, own = marks_of(node), any(taint.key in _CONTROL_PLANE for taint in taints_of(node))
    return own or marks.get(_KEEP_NODE) == "true" or bool(_KEPT.fullmatch(marks.get(_KEEP, "")))


@of_template
def why_it_stays(pod: Pod, volumes: Volumes, budgets: "Budgets", allowed: frozenset[str]) -> str:
    """Return why the pod may not be moved; empty if it may. `allowed` holds names of `SWITCHES`."""
    spec, owners, marks = pod.spec, controllers(pod), marks_of(pod.item)
    if not owners:
        return UNOWNED
    if marks.get(_SAFE) == "false" or _KEPT.fullmatch(marks.get(_KEEP, "")):
        return MARKED
    if pod.labels.keys() & _GANG_LABELS or marks.keys() & _GANG_ANNOTATIONS:
        return GANG
    if any(spec.find(name) for name in GANG_FIELDS):
        return GANG
    if owners == {VIRTUAL_MACHINE}:  # live migration keeps its data, and its budget only blocks evictions
        return volumes.why_it_stays(pod, live=True)
    if spec.text("schedulerName") not in ("", "default-scheduler"):
        return OTHER_SCHEDULER
    if spec.each("resourceClaims"):
        return DEVICES
    unknown = {kind for kind in owners - _REPLACED if not kind.endswith("Job")}
    # Controllers of services, such as CloneSets, restart pods always. Steps of workflows and Spark's executors, which
    # another pod owns, may be lost for good.
    if unknown and (spec.text("restartPolicy") != "Always" or "Pod" in unknown):
        return ENDING
    if ignores_taints(pod):
        return UNSTEERED
    reasons = [volumes.why_it_stays(pod), budgets.why_it_stays(pod)]
    reasons += [JOB] if any(kind.endswith("Job") for kind in owners) else []
    if marks.get(_SAFE) != "true":
        reasons.append(_local_data(spec, marks.get(_SAFE_VOLUMES, "").split(",")))
    return next((reason for reason in reasons if reason and reason not in lifted_by(allowed)), "")


@of_template
def ignores_taints(pod: Pod) -> bool:
    """Return whether the pod tolerates every taint, so that no node can be closed to it."""
    return any(_tolerates(_toleration(found), _UNKNOWN_TAINT) for found in pod.spec.each("tolerations"))


def out_of_turn(pods: Iterable[Pod], is_ready: Callable[[Pod], bool]) -> set[str]:
    """Return the pods of StatefulSets that come after one that is not ready.

    Such a pod is not replaced, unless its set has the policy `Parallel`, which pods do not show.
    """
    sets: dict[str, list[tuple[int, Pod]]] = defaultdict(list)
    for pod in pods:
        if "StatefulSet" in controllers(pod):
            name, _, number = pod.id.rpartition("-")
            sets[name].append((_integer(number) or 0, pod))
    first = {name: min((n for n, pod in some if not is_ready(pod)), default=inf) for name, some in sets.items()}
    return {pod.id for name, some in sets.items() for n, pod in some if n > first[name]}


def _local_data(spec: Field, safe: Sequence[str]) -> str:
    """Return which kind of local data the pod would lose; empty if none."""
    found = ""
    for volume in spec.each("volumes"):
        if (name := volume.text("name")) and name in safe:
            continue
        if volume.find("emptyDir") and volume.text("emptyDir", "medium") == "Memory":
            found = MEMORY
        elif any(volume.find(kind) for kind in ("emptyDir", "hostPath", "ephemeral")):
            return LOCAL
    return found


class Budgets:
    """Disruption budgets: how many of their pods may be evicted before successors are ready."""

    def __init__(self, items: Sequence[Field]) -> None:
        self.limits: dict[str, int] = {}
        self._why: dict[str, str] = {}
        self.selectors: dict[str, list[tuple[str, Selector]]] = defaultdict(list)
        for item in items:
            name, space = name_of(item), namespace_of(item)
            budget = f"{space}/{name}"
            self.limits[budget] = item.count("status", "disruptionsAllowed")
            if item.count("status", "observedGeneration") < item.count("metadata", "generation"):
                self._why[budget] = f"are protected by budget {name}, whose state is out of date"
            elif self.limits[budget] < 1:
                self._why[budget] = f"are protected by budget {name}, which allows no disruption now"
            self.selectors[space].append((budget, label_selector(item.find("spec", "selector"))))

    def of(self, pod: Pod) -> list[str]:
        """Return the budgets of the pod, as namespace/name."""
        return _selecting(pod, self)

    def why_it_stays(self, pod: Pod) -> str:
        """Return why the server would not evict the pod; empty if it would."""
        found = self.of(pod)
        return TWO_BUDGETS if len(found) > 1 else self._why.get(found[0], "") if found else ""


@of_template
def _selecting(pod: Pod, budgets: Budgets) -> list[str]:
    return [budget for budget, selector in budgets.selectors[pod.namespace] if selects(selector, pod.labels)]


# --- Pods that wait ---


@of_template
def nominated(pod: Pod) -> str:
    """Return the node on which the scheduler is evicting other pods for a waiting pod, if any."""
    return str(pod.item.text("status", "nominatedNodeName"))


def why_it_waits(pod: Pod, volumes: Volumes, allowed: frozenset[str] | None) -> str:
    """Return why no move of other pods can help a waiting pod; empty if one may help."""
    spec, wanted = pod.spec, ", ".join(f"{key}={value}" for key, value in pod.spec.texts("nodeSelector").items())
    if gates := [gate.id("name") for gate in spec.each("schedulingGates")]:
        return f"it waits for the gate {', '.join(gates)}, not for room"
    if spec.text("schedulerName") not in ("", "default-scheduler"):
        return f"it waits for the scheduler {spec.text('schedulerName')}, which cannot be predicted"
    if spec.each("resourceClaims"):
        return "it claims devices, which cannot be judged"
    if pod.ends:
        return "it is being deleted"
    if any(spec.find(name) for name in GANG_FIELDS):
        return "it only runs together with its group, which cannot be judged"
    if node := nominated(pod):
        return f"room is being made for it on {node} already"
    if reason := volumes.why_it_waits(pod):
        return reason
    if allowed is None or allowed:
        return ""
    return f"no node has {wanted}" if wanted else "no node matches its affinity, tolerations and volumes"
