"""Persistent volumes, and how they tie pods to nodes. A volume that the file does not show pins its pod."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.labels import INLINE_CLOUD_DISKS
from allocenv.problems.vm.readers.kubernetes.objects import (
    Node,
    NodeSet,
    ObjectsByKind,
    Pod,
    is_virtual_machine,
    name_of,
    namespace_of,
    per_template,
)
from allocenv.problems.vm.readers.kubernetes.selectors import Requirement, selects

UNKNOWN_VOLUME = "use volumes that the file does not show (add pvc,pv to the kubectl get)"
NODE_DISK = "use a disk of their node"
SHARED_VOLUME = "share a volume that only one node can mount"

_SINGLE_NODE_MODES = {"ReadWriteOnce", "ReadWriteOncePod"}
_VM_STATE = "vm-state"  # the volume with a virtual machine's TPM and EFI; see KubeVirt's `backend-storage.go`


class Claim(NamedTuple):
    """A pod's PersistentVolumeClaim. Parts that the file does not show are None."""

    name: str
    is_shared: bool  # other pods have the same claim
    spec: Field | None = None
    volume: Field | None = None
    storage_class: Field | None = None  # only for a volume that has yet to be provisioned
    access_modes: frozenset[str] = frozenset()


class Volumes:
    """The persistent volumes behind the claims of pods."""

    def __init__(self, objects: ObjectsByKind, pods: Iterable[Pod]) -> None:
        self._volumes = {name_of(item): item for item in objects["PersistentVolume"]}
        self._claim_specs = {
            (namespace_of(item), name_of(item)): item.require("spec") for item in objects["PersistentVolumeClaim"]
        }
        self._storage_classes = {name_of(item): item for item in objects["StorageClass"]}
        self._n_users = Counter((pod.namespace, name) for pod in pods for name in _claim_names(pod))

    def claims_of(self, pod: Pod) -> list[Claim]:
        return [self._claim(pod.namespace, name) for name in _claim_names(pod)]

    def kept_claims_of(self, pod: Pod) -> list[Claim]:
        """Return the claims that the pod keeps if it moves. A virtual machine's state is copied to a new one."""
        return [claim for claim in self.claims_of(pod) if claim.name != _state_claim_name(pod)]

    def volumes_of(self, pod: Pod) -> list[Field]:
        """Return the volumes of the `kept_claims_of` the pod that are in the file."""
        return [claim.volume for claim in self.kept_claims_of(pod) if claim.volume is not None]

    def drivers_of(self, pod: Pod) -> list[str]:
        """Return the CSI driver of each of the pod's volumes; a volume yet to be provisioned has that of its class."""
        drivers = []
        for claim in self.claims_of(pod):
            if claim.volume is not None and claim.volume.find("spec", "csi"):
                drivers.append(claim.volume.name("spec", "csi", "driver"))
        for storage_class in self._storage_classes_of(pod):
            if storage_class.find("provisioner"):
                drivers.append(storage_class.name("provisioner"))
        return drivers

    def location_reason(self, pod: Pod) -> str:
        """Return why the pod's volumes may be out of reach from any other node; empty if they are not."""
        if any(claim.volume is None for claim in self.kept_claims_of(pod)) or _has_inline_cloud_disk(pod):
            return UNKNOWN_VOLUME
        return NODE_DISK if any(_is_node_disk(volume) for volume in self.volumes_of(pod)) else ""

    def pin_reason(self, pod: Pod) -> str:
        """Return why its volumes prevent the pod from being evicted; empty if they do not."""
        if reason := self.location_reason(pod):
            return reason

        for claim in self.claims_of(pod):
            is_single_node = claim.access_modes and claim.access_modes <= _SINGLE_NODE_MODES
            if claim.is_shared and is_single_node:
                return SHARED_VOLUME
        return ""

    def pending_reason(self, pod: Pod) -> str:
        """Return why a pod is pending because of its volumes, rather than for lack of room; empty if it is not."""
        for claim in self.claims_of(pod):
            if claim.spec is None:
                return f"its claim {claim.name} is not in the file (add pvc,pv to the kubectl get)"

            is_bound = bool(claim.spec.text("volumeName"))
            if is_bound:
                if claim.volume is None:
                    return f"the volume of its claim {claim.name} is not in the file (add pv to the kubectl get)"
                if "ReadWriteOncePod" in claim.access_modes and claim.is_shared:
                    return f"another pod holds its claim {claim.name}"
            elif claim.storage_class is None:
                return f"its claim {claim.name} has no volume yet and its class is not in the file (add storageclasses)"
            elif claim.storage_class.text("volumeBindingMode") != "WaitForFirstConsumer":
                return f"it waits for a volume for its claim {claim.name}, not for room"
        return ""

    def filter_nodes(self, pod: Pod, nodes: Sequence[Node], allowed_nodes: NodeSet) -> NodeSet:
        """Return the `allowed_nodes` where the missing volumes of a pending pod can be provisioned."""
        for storage_class in self._storage_classes_of(pod):
            topologies = [_parse_topology(entry) for entry in storage_class.elements("allowedTopologies")]
            if not topologies:
                continue
            matching_nodes = frozenset(
                node.name for node in nodes if any(selects(term, node.labels) for term in topologies)
            )
            allowed_nodes = matching_nodes if allowed_nodes is None else allowed_nodes & matching_nodes
        return allowed_nodes

    def _storage_classes_of(self, pod: Pod) -> list[Field]:
        return [claim.storage_class for claim in self.claims_of(pod) if claim.storage_class is not None]

    def _claim(self, namespace: str, name: str) -> Claim:
        is_shared = self._n_users[namespace, name] > 1
        spec = self._claim_specs.get((namespace, name))
        if spec is None:
            return Claim(name, is_shared)

        access_modes = frozenset(spec.text_list("accessModes"))
        volume_name = spec.text("volumeName")
        return Claim(
            name=name,
            is_shared=is_shared,
            spec=spec,
            volume=self._volumes.get(volume_name),
            storage_class=None if volume_name else self._storage_classes.get(spec.text("storageClassName")),
            access_modes=access_modes,
        )


def _has_inline_cloud_disk(pod: Pod) -> bool:
    return any(volume.find(kind) for volume in pod.spec.elements("volumes") for kind in INLINE_CLOUD_DISKS)


def _is_node_disk(volume: Field) -> bool:
    return bool(volume.find("spec", "local") or volume.find("spec", "hostPath"))


def _parse_topology(topology: Field) -> list[Requirement]:
    return [
        Requirement(expression.name("key"), "In", tuple(expression.text_list("values")))
        for expression in topology.elements("matchLabelExpressions")
    ]


@per_template
def _claim_names(pod: Pod) -> list[str]:
    names = []
    for volume in pod.spec.elements("volumes"):
        if volume.find("persistentVolumeClaim"):
            names.append(volume.name("persistentVolumeClaim", "claimName"))
        elif volume.find("ephemeral"):  # its claim is named after the pod, which therefore has a template of its own
            names.append(f"{pod.name}-{volume.name('name')}")
    return list(dict.fromkeys(names))


@per_template
def _state_claim_name(pod: Pod) -> str:
    volumes = pod.spec.elements("volumes") if is_virtual_machine(pod) else []
    states = [volume for volume in volumes if volume.text("name") == _VM_STATE]
    return states[0].text("persistentVolumeClaim", "claimName") if states else ""
