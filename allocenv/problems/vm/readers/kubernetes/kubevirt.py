"""Whether KubeVirt can migrate a virtual machine live.

Its VirtualMachineInstance says so in the condition `LiveMigratable`. Without that object, the pod's volumes and devices
are the evidence. They show only some of the obstacles: a bridged pod network, for one, is not among them.

Source: `calculateLiveMigrationCondition` in KubeVirt's virt-handler.
"""

import re

from allocenv.problems.vm.readers.kubernetes.objects import ObjectsByKind, Pod, controller_name, name_of, namespace_of
from allocenv.problems.vm.readers.kubernetes.volumes import Volumes

# Reasons why virtual machines may not move, worded to follow a count.
NOT_MIGRATABLE = "cannot migrate live, according to KubeVirt"
UNSHARED_DISK = "have a claim that is not ReadWriteMany, which rules out a live migration"
HOST_DEVICES = "hold a device, which usually rules out a live migration (add vmi to the kubectl get)"

#: The extended resources of ordinary virtual machines. Any other stands for a device of the node, or for SEV or TDX.
_ORDINARY_RESOURCE = re.compile(
    r"devices\.kubevirt\.io/(kvm|tun|vhost-net|vhost-vsock)|[\w-]+\.network\.kubevirt\.io/.*"
)


class VirtualMachines:
    """The VirtualMachineInstances of a snapshot."""

    def __init__(self, objects: ObjectsByKind, volumes: Volumes) -> None:
        self._volumes = volumes
        self._conditions = {
            (namespace_of(item), name_of(item)): condition
            for item in objects["VirtualMachineInstance"]
            for condition in item.elements("status", "conditions")
            if condition.text("type") == "LiveMigratable"
        }

    def has_condition(self, pod: Pod) -> bool:
        """Return whether the snapshot has KubeVirt's own verdict on the virtual machine of this pod."""
        return (pod.namespace, controller_name(pod)) in self._conditions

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


def _holds_device(pod: Pod) -> bool:
    resources = [
        name
        for container in pod.spec.elements("containers")
        for kind in ("requests", "limits")
        for name in container.members("resources", kind)
    ]
    has_claims = bool(pod.spec.elements("resourceClaims"))
    return has_claims or any("/" in name and not _ORDINARY_RESOURCE.fullmatch(name) for name in resources)
