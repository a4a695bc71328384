"""Nodes, pods and other Kubernetes objects, as `kubectl get ... -o json` prints them."""

from typing import Any

Json = dict[str, Any]

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
DRIVER = "ebs.csi.aws.com"


def node(name: str, cpu: str = "4", memory: str = "16Gi", pods: int = 110, **options: Any) -> Json:
    """Return a node. The options are `labels`, `annotations`, `taints`, `unschedulable` and `extra` resources."""
    amounts = {"cpu": cpu, "memory": memory, "pods": str(pods), **options.get("extra", {})}
    spec = {key: options[key] for key in ("taints", "unschedulable") if options.get(key)}
    return {
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {HOST: name, **options.get("labels", {})},
            "annotations": options.get("annotations", {}),
        },
        "spec": spec,
        "status": {"allocatable": amounts, "capacity": amounts, "conditions": [{"type": "Ready", "status": "True"}]},
    }


def pod(
    name: str, on: str | None, cpu: str = "1", memory: str = "1Gi", owner: str | None = "ReplicaSet", **options: Any
) -> Json:
    """Return a pod that runs on a node, or is pending if `on` is None.

    The options are `namespace`, `labels`, `annotations`, `ports`, further fields of the `spec` and `extra` requests.
    """
    metadata: Json = {
        "name": name,
        "namespace": options.get("namespace", "default"),
        "uid": f"uid-{name}",
        "labels": options.get("labels", {}),
        "annotations": options.get("annotations", {}),
    }
    if owner:
        app = name.rsplit("-", 1)[0]
        workload = {"kind": owner, "name": app, "uid": f"uid-{owner}-{app}", "controller": True}
        metadata["ownerReferences"] = [workload]

    container: Json = {
        "name": "main",
        "resources": {"requests": {"cpu": cpu, "memory": memory, **options.get("extra", {})}},
        "ports": options.get("ports", []),
    }
    spec: Json = {"containers": [container], **options.get("spec", {})}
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
