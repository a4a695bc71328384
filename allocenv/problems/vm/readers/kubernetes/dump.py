"""Loading of Kubernetes objects from `kubectl get` JSON output, a cluster dump folder or a support bundle."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from os.path import isdir
from pathlib import Path

from msgspec import Raw

from allocenv.problems.vm.cluster.cluster import INT_MAX
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.labels import GANG_FIELDS, INLINE_CLOUD_DISKS, KNOWN_ANNOTATIONS
from allocenv.problems.vm.readers.kubernetes.objects import ObjectsByKind, Pod, Template, is_terminating, name_of
from allocenv.problems.vm.readers.parsing import Schema, memoized, parse_elements, read_json
from allocenv.utils.errors import InputError

# Older support bundles hold bare lists without kinds. The kind then follows from the file or folder name.
_KIND_BY_FILE_NAME = {
    "nodes": "Node",
    "pods": "Pod",
    "namespaces": "Namespace",
    "pvs": "PersistentVolume",
    "pvcs": "PersistentVolumeClaim",
    "storage-classes": "StorageClass",
    "pod-disruption-budgets": "PodDisruptionBudget",
}
_SKIPPED_NAMES = {"events", "custom-resources"}  # events are large, and custom kinds may be called Node too

ONE_DOCUMENT = (
    "Export one with `kubectl get nodes,pods -A -o json`, or name the folder of "
    "`kubectl cluster-info dump -A --output-directory DIR`"
)


def _schema(*whole_members: str, **partial_members: Schema) -> dict[str, Schema]:
    """Return an object schema in which some members are parsed whole and others in part."""
    return {**dict.fromkeys(whole_members), **partial_members}


# The fields to parse, for all object kinds together. Fields that are not listed here are invisible to the reader.
_CONTAINER = _schema("name", "resources", "ports", "restartPolicy")
_CONTAINER_STATUS = _schema("name", "resources", "allocatedResources")
_VOLUME = _schema("name", "emptyDir", "hostPath", "ephemeral", "persistentVolumeClaim", *INLINE_CLOUD_DISKS)
_METADATA = _schema(
    "name",
    "namespace",
    "uid",
    "generation",
    "deletionTimestamp",
    "continue",  # a list's
    "labels",
    annotations=_schema(*KNOWN_ANNOTATIONS),
    ownerReferences=[_schema("kind", "name", "controller", "uid")],
)
_POD_SPEC = _schema(
    "affinity",
    "nodeName",
    "nodeSelector",
    "overhead",
    "priority",
    "resourceClaims",
    "resources",
    "restartPolicy",
    "schedulerName",
    "schedulingGates",
    "tolerations",
    "topologySpreadConstraints",
    *GANG_FIELDS,
    containers=[_CONTAINER],
    initContainers=[_CONTAINER],
    volumes=[_VOLUME],
)
_NODE_SPEC = _schema("taints", "unschedulable", "drivers")  # the last is a CSINode's
_VOLUME_SPEC = _schema("accessModes", "csi", "hostPath", "local", "nodeAffinity", "storageClassName", "volumeName")
_BUDGET_SPEC = _schema("selector", "unhealthyPodEvictionPolicy")
_GANG_SPEC = _schema("minMember", "minTaskMember", "subGroups", "schedulingPolicy", "podGroups")
_MACHINE_SPEC = _schema(domain=_schema(cpu=_schema("model")))  # a VirtualMachineInstance's
_STATUS = _schema(
    "allocatable",
    "allocatedResources",
    "currentHealthy",
    "desiredHealthy",
    "disruptionsAllowed",
    "nominatedNodeName",
    "observedGeneration",
    "phase",
    "resources",
    conditions=[_schema("type", "status", "reason")],
    containerStatuses=[_CONTAINER_STATUS],
    initContainerStatuses=[_CONTAINER_STATUS],
)
_OBJECT = _schema(
    "kind",
    "provisioner",
    "volumeBindingMode",
    "allowedTopologies",
    items=[Raw],  # an object may be a list itself
    metadata=_METADATA,
    spec=_POD_SPEC | _NODE_SPEC | _VOLUME_SPEC | _BUDGET_SPEC | _GANG_SPEC | _MACHINE_SPEC,
    status=_STATUS,
)
_LIST = _schema("kind", metadata=_schema("continue"), items=[Raw])


def load_objects(path: str | Path, content: str | bytes | None = None) -> tuple[ObjectsByKind, list[Pod]]:
    """Return the non-pod objects grouped by kind, and the unfinished pods.

    Args:
        content: the file's content, if it has already been read.

    Raises:
        InputError: a file that is not valid JSON, a page of a list, or a field of the wrong type.
    """
    documents: Iterable[Field]
    if content is None and isdir(path):
        documents = _lists_in_folder(Path(path))
    else:
        documents = [read_json(path, content, _LIST, remedy_for_several=ONE_DOCUMENT)]

    objects = defaultdict[str, list[Field]](list)
    pods = []
    parse_template = memoized(Template)
    for document in documents:
        for kind, item in _items_of(document):
            if kind != "Pod":
                objects[kind].append(item)
            elif (pod := _parse_pod(item, parse_template)) is not None:
                pods.append(pod)
    return objects, pods


def validate_single_cluster(objects: ObjectsByKind, pods: Sequence[Pod]) -> None:
    """Raise InputError on a duplicate pod or an object with two uids, as when several clusters' lists are merged."""
    id_counts = Counter(pod.id for pod in pods)
    if len(id_counts) < len(pods):
        duplicate, _ = id_counts.most_common(1)[0]
        source = pods[0].item.source
        raise InputError(source, f"Pod {duplicate}", "two of this name", "one: a file holds a single cluster")

    uids: dict[tuple[str, str, str], str] = {}
    for kind, items in objects.items():
        for item in items:
            uid = item.text("metadata", "uid")
            key = (kind, item.text("metadata", "namespace"), name_of(item))
            if uids.setdefault(key, uid) != uid:
                raise item.require("metadata", "name").error(f"one {kind} of this name: a file holds a single cluster")


def _lists_in_folder(folder: Path) -> Iterator[Field]:
    """Generate the lists of objects in the JSON files below the folder.

    A file that is not valid JSON is an error, since it may have held pods or rules.
    """
    if (folder / "cluster-resources").is_dir():
        folder = folder / "cluster-resources"

    for file in sorted(folder.rglob("*.json")):
        names = file.relative_to(folder).with_suffix("").parts
        kind = _KIND_BY_FILE_NAME.get(names[0]) or _KIND_BY_FILE_NAME.get(names[-1], "")
        if not kind and _SKIPPED_NAMES.intersection(names):
            continue

        content = _as_object_list(read_json(file).value, kind)
        if content.get("items"):
            yield Field(str(file), ("document",), {"kind": kind, **content})


def _as_object_list(content: object, kind: str) -> dict[str, object]:
    """Wrap a single object, or a bare list of a known kind, as a Kubernetes list. Other non-objects give `{}`."""
    if isinstance(content, list) and kind:
        return {"items": content}
    if not isinstance(content, dict):
        return {}

    is_single_object = "items" not in content and "kind" in content and "metadata" in content
    return {"items": [content]} if is_single_object else content


def _items_of(document: Field) -> Iterator[tuple[str, Field]]:
    """Yield (kind, object) for each item of a list, including nested lists."""
    if document.text("metadata", "continue", max_length=INT_MAX):
        raise InputError.saying(
            document.source,
            "this is only one page of a list (it has metadata.continue). Use `kubectl get`, which joins the pages",
        )

    default_kind = document.text("kind").removesuffix("List")
    for item in parse_elements(document.require("items"), _OBJECT):
        kind = item.text("kind") or default_kind
        if kind.endswith("List") and item.find("items"):
            yield from _items_of(item)
            continue

        # Errors name the object rather than its position in the list.
        if name := item.text("metadata", "name"):
            namespace = item.text("metadata", "namespace")
            item.keys = (f"{kind} {namespace}/{name}" if namespace else f"{kind} {name}",)
            item.parent = None
        yield kind, item


def _parse_pod(item: Field, parse_template: Callable[[Field], Template]) -> Pod | None:
    """Parse a pod; return None if it has finished."""
    name = name_of(item)
    node = item.text("spec", "nodeName")
    if item.text("status", "phase") in ("Succeeded", "Failed"):
        return None

    terminating = is_terminating(item)
    _erase_identity(item, name, node)
    template = parse_template(item)
    return Pod(f"{template.namespace}/{name}", name, node, terminating, template)


def _erase_identity(item: Field, name: str, node: str) -> None:
    """Erase in place what distinguishes a pod from its replicas, so that their template is parsed once."""
    metadata = item.value["metadata"]
    spec = item.value.get("spec") or {}
    status = item.value.get("status") or {}
    for key in ("name", "uid", "deletionTimestamp"):
        metadata[key] = None
    spec["nodeName"] = None
    if not node or status.get("phase") != "Pending":  # budgets do not guard a pod that is still starting
        status["phase"] = None

    for volume in _raw_volumes(spec.get("volumes")):
        if _has_only_name(volume):  # token and config volumes have random names
            volume["name"] = None
        elif "ephemeral" in volume:  # its claim is named after the pod
            metadata["name"] = name

    # The node affinity of a DaemonSet's pod names its own node.
    affinity = spec.get("affinity")
    if node and type(affinity) is dict and "topologySpreadConstraints" not in spec and _is_owned_by_daemon_set(item):
        affinity["nodeAffinity"] = None


def _raw_volumes(volumes: object) -> list[dict[str, object]]:
    """Return the well-formed entries of `spec.volumes`. Malformed ones are reported when the template is parsed."""
    if type(volumes) is not list:
        return []
    return [volume for volume in volumes if type(volume) is dict]


def _has_only_name(volume: dict[str, object]) -> bool:
    """Return whether the volume is of a type that the schema skips, so that only its name was parsed."""
    return len(volume) == 1


def _is_owned_by_daemon_set(item: Field) -> bool:
    return any(owner.text("kind") == "DaemonSet" for owner in item.elements("metadata", "ownerReferences"))
