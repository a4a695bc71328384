"""Kubernetes objects in a folder, as `kubectl cluster-info dump --output-directory` and support bundles write them."""

from collections.abc import Iterator
from pathlib import Path

from allocenv.problems.vm.readers import Field, read_json

# Older support bundles hold bare lists without kinds. There, the name of a file or of its folder tells the kind.
KIND_BY_NAME = {
    "nodes": "Node",
    "pods": "Pod",
    "namespaces": "Namespace",
    "pvs": "PersistentVolume",
    "pvcs": "PersistentVolumeClaim",
    "storage-classes": "StorageClass",
    "pod-disruption-budgets": "PodDisruptionBudget",
}
SKIPPED = {"events", "custom-resources"}  # events are large, and custom kinds may be called Node too


def lists_in(folder: Path) -> Iterator[Field]:
    """Generate the lists of objects in the JSON files below the folder.

    Raises:
        InputError: a file that is not valid JSON, since it may have held pods or rules.
    """
    if (folder / "cluster-resources").is_dir():
        folder = folder / "cluster-resources"

    for file in sorted(folder.rglob("*.json")):
        names = file.relative_to(folder).with_suffix("").parts
        kind = KIND_BY_NAME.get(names[0]) or KIND_BY_NAME.get(names[-1], "")
        if not kind and SKIPPED.intersection(names):
            continue

        content = read_json(file).value
        if isinstance(content, list) and kind:
            content = {"items": content}
        if not isinstance(content, dict):
            continue
        if "items" not in content and "kind" in content and "metadata" in content:
            content = {"items": [content]}
        if content.get("items"):
            yield Field(str(file), ("document",), {"kind": kind, **content})
