"""Whether a pod may be evicted, and what that costs. Missing information is never taken to mean "no rule".

Sources: kubernetes.io/docs/concepts/scheduling-eviction/api-eviction; the FAQ of the cluster autoscaler ("what types of
pods can prevent it from removing a node"); karpenter.sh/docs/concepts/disruption; KubeVirt's
`pod-eviction-admitter.go`, which by default admits the eviction of a virtual machine, and so shuts it down.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from math import inf

from allocenv.problems.vm.cluster.cluster import EVICTION, LIVE_MIGRATION, Owner
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes import labels
from allocenv.problems.vm.readers.kubernetes.budgets import Budgets
from allocenv.problems.vm.readers.kubernetes.gangs import gang_of
from allocenv.problems.vm.readers.kubernetes.kubevirt import VirtualMachines
from allocenv.problems.vm.readers.kubernetes.node_filters import tolerates_all_taints
from allocenv.problems.vm.readers.kubernetes.objects import (
    Pod,
    annotations_of,
    controller_kinds,
    controller_name,
    is_virtual_machine,
    per_template,
    priority_of,
    taints_of,
    uses_default_scheduler,
)
from allocenv.problems.vm.readers.kubernetes.selectors import to_integer
from allocenv.problems.vm.readers.kubernetes.volumes import Volumes
from allocenv.problems.vm.readers.pinning import JOB, LOCAL_VOLUME, MEMORY_VOLUME, ignored_pin_reasons

# Reasons why pods may not move, worded to follow a count.
NO_CONTROLLER = "have no controller, and would not be recreated"
RUNS_TO_COMPLETION = "run to completion, and may not be restarted"
PROTECTED = "are marked to stay (safe-to-evict, do-not-disrupt)"
GANG = "belong to a group that only runs together"
OTHER_SCHEDULER = "are placed by another scheduler"
CLAIMED_DEVICES = "hold claimed devices"
TOLERATES_ALL = "tolerate every taint, so no replacement can be steered to a node"
BEHIND_UNREADY = "are behind a pod that is not ready in their StatefulSet, which would create no replacement"

# Karpenter's disruption cost is 1 + priority / 2**25 + deletion cost / 2**27, up to 10.
MAX_EVICTION_COST = 10.0
PRIORITY_SCALE = 2**25
DELETION_COST_SCALE = 2**27
MAX_DELETION_COST_LENGTH = 11  # a sign and the digits of an int32

_DO_NOT_DISRUPT_VALUE = re.compile(r"true|([0-9.]+(h|m|s|ms|us|µs|ns))+")  # true, or a duration
_CONTROL_PLANE_TAINTS = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")
_REPLACING_CONTROLLERS = {"ReplicaSet", "StatefulSet", "ReplicationController"}  # these always replace a pod


@per_template
def pin_reason(pod: Pod, volumes: Volumes, budgets: Budgets, machines: VirtualMachines, allow: frozenset[str]) -> str:
    """Return why the pod may not be moved; empty if it may. `allow` holds keys of `ALLOW_SWITCHES`."""
    controllers = controller_kinds(pod)
    annotations = annotations_of(pod.item)
    if not controllers:
        return NO_CONTROLLER
    if annotations.get(labels.SAFE_TO_EVICT) == "false" or _forbids_disruption(annotations):
        return PROTECTED
    if gang_of(pod) is not None or labels.RAY_CLUSTER in pod.labels:
        return GANG
    if is_virtual_machine(pod):  # live migration keeps its data, and its budget only blocks evictions
        return machines.pin_reason(pod)

    if not uses_default_scheduler(pod):
        return OTHER_SCHEDULER
    if pod.spec.elements("resourceClaims"):
        return CLAIMED_DEVICES
    if _may_be_lost(pod):
        return RUNS_TO_COMPLETION
    if tolerates_all_taints(pod):
        return TOLERATES_ALL

    # `allow` can lift some of the remaining reasons.
    reasons = [volumes.pin_reason(pod), budgets.pin_reason(pod)]
    if any(kind.endswith("Job") for kind in controllers):
        reasons.append(JOB)
    if annotations.get(labels.SAFE_TO_EVICT) != "true":
        reasons.append(_local_data_reason(pod, annotations))

    ignored_reasons = ignored_pin_reasons(allow)
    return next((reason for reason in reasons if reason and reason not in ignored_reasons), "")


def eviction_cost(pod: Pod) -> float:
    """Return the relative cost of moving the pod: Karpenter's disruption cost.

    Pods of kube-system, and pods that the descheduler is asked not to evict, have the highest cost.
    """
    annotations = annotations_of(pod.item)
    if pod.namespace == "kube-system" or labels.PREFER_NO_EVICTION in annotations:
        return MAX_EVICTION_COST

    cost = 1 + priority_of(pod) / PRIORITY_SCALE
    deletion_cost = annotations.get(labels.DELETION_COST, "")
    if deletion_cost.removeprefix("-").isdecimal() and len(deletion_cost) <= MAX_DELETION_COST_LENGTH:
        cost += int(deletion_cost) / DELETION_COST_SCALE
    return round(min(max(cost, 0.0), MAX_EVICTION_COST), 2)


@per_template
def owner_of(pod: Pod) -> Owner:
    """Return the name of the pod's controller, and how the pod moves."""
    return Owner(controller_name(pod), LIVE_MIGRATION if is_virtual_machine(pod) else EVICTION)


def is_protected_node(node: Field) -> bool:
    """Return whether the node is marked not to be disrupted or emptied, or serves the control plane only."""
    annotations = annotations_of(node)
    if any(taint.key in _CONTROL_PLANE_TAINTS for taint in taints_of(node)):
        return True
    return annotations.get(labels.SCALE_DOWN_DISABLED) == "true" or _forbids_disruption(annotations)


def behind_unready_pods(pods: Iterable[Pod], is_ready: Callable[[Pod], bool]) -> set[str]:
    """Return the ids of StatefulSet pods that come after an unready pod in their set.

    Such a pod is not replaced, unless its set has the policy `Parallel`, which pods do not show.
    """
    stateful_sets = defaultdict[str, list[tuple[int, Pod]]](list)
    for pod in pods:
        if "StatefulSet" in controller_kinds(pod):
            set_name, _, ordinal = pod.id.rpartition("-")
            stateful_sets[set_name].append((to_integer(ordinal) or 0, pod))

    blocked_ids: set[str] = set()
    for members in stateful_sets.values():
        first_unready = min((ordinal for ordinal, pod in members if not is_ready(pod)), default=inf)
        blocked_ids.update(pod.id for ordinal, pod in members if ordinal > first_unready)
    return blocked_ids


def _forbids_disruption(annotations: Mapping[str, str]) -> bool:
    return bool(_DO_NOT_DISRUPT_VALUE.fullmatch(annotations.get(labels.DO_NOT_DISRUPT, "")))


def _may_be_lost(pod: Pod) -> bool:
    """Return whether the pod has a controller of an unknown kind that may not replace it.

    Controllers of services, such as CloneSets, always restart their pods. Steps of workflows, and Spark's executors,
    which another pod owns, may be lost for good.
    """
    unknown_kinds = {kind for kind in controller_kinds(pod) - _REPLACING_CONTROLLERS if not kind.endswith("Job")}
    if not unknown_kinds:
        return False
    return pod.spec.text("restartPolicy") != "Always" or "Pod" in unknown_kinds


def _local_data_reason(pod: Pod, annotations: Mapping[str, str]) -> str:
    """Return which kind of local data the pod would lose; empty if none."""
    disposable_volumes = annotations.get(labels.SAFE_TO_EVICT_VOLUMES, "").split(",")

    reason = ""
    for volume in pod.spec.elements("volumes"):
        name = volume.text("name")
        if name and name in disposable_volumes:
            continue

        if volume.find("emptyDir") and volume.text("emptyDir", "medium") == "Memory":
            reason = MEMORY_VOLUME
        elif any(volume.find(kind) for kind in ("emptyDir", "hostPath", "ephemeral")):
            return LOCAL_VOLUME
    return reason
