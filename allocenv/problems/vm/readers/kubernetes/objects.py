"""Nodes and pods, and the metadata that all Kubernetes objects share."""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from functools import wraps
from typing import Any, Concatenate, NamedTuple, ParamSpec

from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.labels import KNOWN_ANNOTATIONS, MIRROR_POD

P = ParamSpec("P")

ObjectsByKind = Mapping[str, Sequence[Field]]  # a kind that the file lacks has an empty list
NodeSet = frozenset[str] | None  # node names; None means all nodes


def name_of(item: Field) -> str:
    return item.name("metadata", "name")


def namespace_of(item: Field) -> str:
    return item.text("metadata", "namespace") or "default"


def labels_of(item: Field) -> dict[str, str]:
    return item.text_map("metadata", "labels")


def annotations_of(item: Field) -> dict[str, str]:
    """Return the node's or pod's annotations that are in `KNOWN_ANNOTATIONS`."""
    annotations = item.members("metadata", "annotations")
    return {key: value.text() for key, value in annotations.items() if key in KNOWN_ANNOTATIONS}


def is_terminating(item: Field) -> bool:
    return item.find("metadata", "deletionTimestamp") is not None


def is_ready(item: Field) -> bool:
    """Return whether a node or pod is ready. One without the condition counts as ready."""
    conditions = item.elements("status", "conditions")
    return all(condition.text("status") == "True" for condition in conditions if condition.text("type") == "Ready")


# --- Nodes ---


class Taint(NamedTuple):
    """A taint, which keeps pods off a node unless they tolerate it."""

    key: str
    value: str
    effect: str


class Node(NamedTuple):
    """The properties of a node that scheduling rules refer to."""

    name: str
    labels: Mapping[str, str]
    taints: Sequence[Taint]


def parse_node(item: Field) -> Node:
    return Node(name_of(item), labels_of(item), taints_of(item))


def taints_of(node: Field) -> list[Taint]:
    """Return the taints of a node that keep pods away, without those that are only preferences."""
    entries = node.elements("spec", "taints")
    taints = [Taint(entry.name("key"), entry.text("value"), entry.name("effect")) for entry in entries]
    return [taint for taint in taints if taint.effect in ("NoSchedule", "NoExecute")]


# --- Pods ---


class Template:
    """The part of a pod that its replicas share: everything but its name, its node and whether it is terminating.

    Large clusters have many pods but few templates, so anything derived from a template is computed only once.
    """

    __slots__ = ("cache", "item", "labels", "namespace", "spec")

    def __init__(self, item: Field) -> None:
        self.item = item
        self.spec = item.require("spec")
        self.labels = labels_of(item)
        self.namespace = namespace_of(item)
        self.cache: dict[Hashable, Any] = {}  # results of functions with `@per_template`


@dataclass(eq=False, slots=True)
class Pod:
    """A running or pending pod."""

    id: str  # namespace/name
    name: str
    node: str  # empty for a pending pod
    terminating: bool
    template: Template

    @property
    def item(self) -> Field:
        return self.template.item

    @property
    def spec(self) -> Field:
        return self.template.spec

    @property
    def labels(self) -> dict[str, str]:
        return self.template.labels

    @property
    def namespace(self) -> str:
        return self.template.namespace


def per_template[**P, T](function: Callable[Concatenate[Pod, P], T]) -> Callable[Concatenate[Pod, P], T]:
    """Cache a function of a pod in its template. The result must not depend on the pod's name or node."""

    @wraps(function)
    def cached(pod: Pod, /, *args: P.args, **kwargs: P.kwargs) -> T:
        cache = pod.template.cache
        key = (function, args, *kwargs.items()) if args or kwargs else function
        if key not in cache:
            cache[key] = function(pod, *args, **kwargs)
        result: T = cache[key]
        return result

    return cached


@per_template
def controller_kinds(pod: Pod) -> set[str]:
    """Return the kinds of the controllers that would recreate the pod."""
    return {controller.name("kind") for controller in _controllers(pod)}


@per_template
def controller_uid(pod: Pod) -> str:
    """Return the uid of the controller that would recreate the pod; empty if it is not known."""
    controllers = _controllers(pod)
    return controllers[0].text("uid") if controllers else ""


def is_virtual_machine(pod: Pod) -> bool:
    """Return whether the pod runs a KubeVirt virtual machine."""
    return controller_kinds(pod) == {"VirtualMachineInstance"}


def controller_name(pod: Pod) -> str:
    """Return the name of the controller that would recreate the pod; empty if it is not known."""
    controllers = _controllers(pod)
    return controllers[0].text("name") if controllers else ""


@per_template
def workload_name(pod: Pod) -> str:
    """Return a readable name for the pod's controller, such as `ReplicaSet shop/web`; empty if it has none."""
    controllers = _controllers(pod)
    if not controllers:
        return ""
    controller = controllers[0]
    return f"{controller.name('kind')} {pod.namespace}/{controller.text('name') or controller.text('uid')}"


@per_template
def is_daemon(pod: Pod) -> bool:
    """Return whether the pod is tied to its node: a static pod or a DaemonSet pod."""
    owner_kinds = {owner.name("kind") for owner in pod.item.elements("metadata", "ownerReferences")}
    return MIRROR_POD in annotations_of(pod.item) or bool(owner_kinds & {"DaemonSet", "Node"})


@per_template
def nominated_node(pod: Pod) -> str:
    """Return the node on which the scheduler is preempting other pods for a pending pod, if any."""
    return pod.item.text("status", "nominatedNodeName")


def priority_of(pod: Pod) -> int:
    priority = pod.spec.find("priority")
    return 0 if priority is None else priority.integer(-(2**31), 2**31)


def uses_default_scheduler(pod: Pod) -> bool:
    return pod.spec.text("schedulerName") in ("", "default-scheduler")


def is_sidecar(init_container: Field) -> bool:
    """Return whether an init container keeps running beside the containers of its pod."""
    return init_container.text("restartPolicy") == "Always"


def _controllers(pod: Pod) -> list[Field]:
    return [owner for owner in pod.item.elements("metadata", "ownerReferences") if owner.flag("controller")]
