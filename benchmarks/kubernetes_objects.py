"""Nodes, pods and other Kubernetes objects, as `kubectl get ... -o json` prints them."""

from typing import Any

Json = dict[str, Any]

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
DRIVER = "ebs.csi.aws.com"


def node(name: str, cpu: str = "4", memory: str = "16Gi", pods: int = 110, **more: Any) -> Json:
    """Return a node; `labels`, `annotations`, `taints`, `unschedulable` and further resources by name in `extra`."""
    amounts = {"cpu": cpu, "memory": memory, "pods": str(pods), **more.get("extra", {})}
    spec = {key: more[key] for key in ("taints", "unschedulable") if more.get(key)}
    return {
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {HOST: name, **more.get("labels", {})},
            "annotations": more.get("annotations", {}),
        },
        "spec": spec,
        "status": {"allocatable": amounts, "capacity": amounts, "conditions": [{"type": "Ready", "status": "True"}]},
    }


def pod(
    name: str, on: str | None, cpu: str = "1", memory: str = "1Gi", owner: str | None = "ReplicaSet", **more: Any
) -> Json:
    """Return a pod on a node, or waiting where `on` is None; `spec`, `labels`, `annotations`, `extra` requests."""
    metadata: Json = {
        "name": name,
        "namespace": more.get("namespace", "default"),
        "uid": f"uid-{name}",
        "labels": more.get("labels", {}),
        "annotations": more.get("annotations", {}),
    }
    if owner:
        app = name.rsplit("-", 1)[0]
        workload = {"kind": owner, "name": app, "uid": f"uid-{owner}-{app}", "controller": True}
        metadata["ownerReferences"] = [workload]
    container: Json = {
        "name": "main",
        "resources": {"requests": {"cpu": cpu, "memory": memory, **more.get("extra", {})}},
        "ports": more.get("ports", []),
    }
    spec: Json = {"containers": [container], **more.get("spec", {})}
    if on is not None:
        spec["nodeName"] = on
    return {"kind": "Pod", "metadata": metadata, "spec": spec, "status": {"phase": "Running" if on else "Pending"}}


def budget(name: str, app: str, allowed: int, namespace: str = "default") -> Json:
    return {
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name, "namespace": namespace, "generation": 1},
        "spec": {"selector": {"matchLabels": {"app": app}}, "minAvailable": 1},
        "status": {"disruptionsAllowed": allowed, "observedGeneration": 1, "currentHealthy": 2, "desiredHealthy": 1},
    }


def claim(name: str, volume: str | None, namespace: str = "default", **spec: Any) -> Json:
    bound = {"volumeName": volume} if volume else {}
    return {
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "disk", **bound, **spec},
    }


def volume(name: str, zone: str | None = None, by_label: bool = False) -> Json:
    spec: Json = {"csi": {"driver": DRIVER, "volumeHandle": name}}
    if zone and not by_label:
        term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    labels = {ZONE: zone} if zone and by_label else {}
    return {"kind": "PersistentVolume", "metadata": {"name": name, "labels": labels}, "spec": spec}


def disk(claim_name: str) -> Json:
    return {"name": claim_name, "persistentVolumeClaim": {"claimName": claim_name}}


def cluster(*items: Json) -> Json:
    return {"apiVersion": "v1", "kind": "List", "items": list(items)}
