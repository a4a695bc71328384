"""Whether KubeVirt can migrate a virtual machine live, and to which nodes.

Its VirtualMachineInstance says so in the condition `LiveMigratable`. Without that object, the pod's volumes and devices
are the evidence. They show only some of the obstacles: a bridged pod network, for one, is not among them.

Sources: `calculateLiveMigrationCondition` in KubeVirt's virt-handler, and `createTargetPod` in its virt-controller.
"""

import re
from collections.abc import Mapping, Sequence

from allocenv.problems.vm.readers.kubernetes.objects import (
    Node,
    ObjectsByKind,
    Pod,
    controller_name,
    name_of,
    namespace_of,
)
from allocenv.problems.vm.readers.kubernetes.volumes import Volumes

# Reasons why virtual machines may not move, worded to follow a count.
NOT_MIGRATABLE = "cannot migrate live, according to KubeVirt"
UNSHARED_DISK = "have a claim that is not ReadWriteMany, which rules out a live migration"
HOST_DEVICES = "hold a device, which usually rules out a live migration (add vmi to the kubectl get)"
NO_SUITABLE_NODE = "have no other node whose CPU and virt-handler allow a live migration"

# The beginnings of the labels that KubeVirt gives a node. A name follows.
_VENDOR = "cpu-vendor.node.kubevirt.io/"
_OWN_MODEL = "host-model-cpu.node.kubevirt.io/"
_OWN_FEATURE = "host-model-required-features.node.kubevirt.io/"
_OFFERED_MODEL = "cpu-model.node.kubevirt.io/"
_ACCEPTED_MODEL = "cpu-model-migration.node.kubevirt.io/"
_OFFERED_FEATURE = "cpu-feature.node.kubevirt.io/"

_HANDLER_VERSION = "kubevirt.io/virt-handler-image-hash"
_HOST_MODEL = "host-model"  # the default: a guest gets the CPU of the node on which it starts

#: The extended resources of ordinary virtual machines. Any other stands for a device of the node, or for SEV or TDX.
_ORDINARY_RESOURCE = re.compile(
    r"devices\.kubevirt\.io/(kvm|tun|vhost-net|vhost-vsock)|[\w-]+\.network\.kubevirt\.io/.*"
)


class VirtualMachines:
    """The VirtualMachineInstances of a snapshot."""

    def __init__(self, objects: ObjectsByKind, volumes: Volumes, nodes: Sequence[Node]) -> None:
        self._volumes = volumes
        self._labels_by_node = {node.name: node.labels for node in nodes}
        self._nodes_by_labels: dict[frozenset[tuple[str, str]], frozenset[str]] = {}
        self._cpu_models = {
            (namespace_of(item), name_of(item)): item.text("spec", "domain", "cpu", "model")
            for item in objects["VirtualMachineInstance"]
        }
        self._conditions = {
            (namespace_of(item), name_of(item)): condition
            for item in objects["VirtualMachineInstance"]
            for condition in item.elements("status", "conditions")
            if condition.text("type") == "LiveMigratable"
        }

    def has_condition(self, pod: Pod) -> bool:
        """Return whether the snapshot has KubeVirt's own verdict on the virtual machine of this pod."""
        return (pod.namespace, controller_name(pod)) in self._conditions

    def targets(self, pod: Pod) -> frozenset[str] | None:
        """Return the pod's node, and those with the labels that a migration asks for; None if it asks for none."""
        labels = frozenset(self._target_labels(pod).items())
        if not labels:
            return None

        if labels not in self._nodes_by_labels:
            suitable = (name for name, own in self._labels_by_node.items() if labels <= own.items())
            self._nodes_by_labels[labels] = frozenset(suitable)
        return self._nodes_by_labels[labels] | {pod.node}

    def _target_labels(self, pod: Pod) -> dict[str, str]:
        """Return what KubeVirt adds to the pod's own `nodeSelector`, which already covers a named CPU model."""
        source = self._labels_by_node.get(pod.node, {})
        selector = pod.spec.text_map("nodeSelector")

        def selects(*beginnings: str) -> bool:
            return any(key.startswith(beginnings) for key in selector)

        labels = {} if selects(_VENDOR) else _renamed(source, _VENDOR, _VENDOR)

        model = self._cpu_models.get((pod.namespace, controller_name(pod)))
        is_host_model = model == _HOST_MODEL if model else not selects(_OFFERED_MODEL)
        has_migrated = selects(_ACCEPTED_MODEL, _OFFERED_FEATURE)  # it keeps the CPU of its first node
        if is_host_model and not has_migrated:
            labels |= _renamed(source, _OWN_MODEL, _ACCEPTED_MODEL) | _renamed(source, _OWN_FEATURE, _OFFERED_FEATURE)

        # During an upgrade, a machine may not go back to the old version. The snapshot does not show which that is.
        return labels | _renamed(source, _HANDLER_VERSION, _HANDLER_VERSION)

    def pin_reason(self, pod: Pod) -> str:
        """Return why the virtual machine of this pod may not move; empty if it may."""
        condition = self._conditions.get((pod.namespace, controller_name(pod)))
        if condition is not None and condition.text("status") != "True":
            return f"{NOT_MIGRATABLE} ({cause})" if (cause := condition.text("reason")) else NOT_MIGRATABLE

        # Even a machine that can migrate has to reach its volumes from the target.
        if (reason := self._volumes.location_reason(pod)) or condition is not None:
            return reason

        if not all("ReadWriteMany" in claim.access_modes for claim in self._volumes.kept_claims_of(pod)):
            return UNSHARED_DISK
        return HOST_DEVICES if _holds_device(pod) else ""


def _renamed(labels: Mapping[str, str], old: str, new: str) -> dict[str, str]:
    """Return the labels that have the old beginning, with the new one."""
    return {new + key.removeprefix(old): value for key, value in labels.items() if key.startswith(old)}


def _holds_device(pod: Pod) -> bool:
    resources = [
        name
        for container in pod.spec.elements("containers")
        for kind in ("requests", "limits")
        for name in container.members("resources", kind)
    ]
    has_claims = bool(pod.spec.elements("resourceClaims"))
    return has_claims or any("/" in name and not _ORDINARY_RESOURCE.fullmatch(name) for name in resources)
