"""Random small Kubernetes clusters, as `kubectl get ... -o json` prints them, with all rules of the scheduler mixed."""

import random

from benchmarks.clusters.kubernetes_objects import (
    DRIVER,
    HOST,
    ZONE,
    Json,
    budget,
    claim,
    cluster,
    disk,
    node,
    pod,
    volume,
)
from tests.reference.kubernetes_scheduler import (
    GANG_LABELS,
    GPU_MODEL_LABELS,
    POD_GROUP_LABEL,
    ReferenceScheduler,
    name_of,
)

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
RACK = "example.com/rack"
POWER = "example.com/power-feed"  # its domains cut across racks and zones
APPS = ("web", "shop", "mail", "db")
EVICTION_ANNOTATIONS = (
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "true"),
    ("karpenter.sh/do-not-disrupt", "true"),
    ("karpenter.sh/do-not-disrupt", "30m"),
    ("scheduling.k8s.io/group-name", "crew"),
    ("kubernetes.io/config.mirror", "abc"),
)


def _pod_terms(rng: random.Random) -> list[Json]:
    term: Json = {
        "labelSelector": {"matchLabels": {"app": rng.choice(APPS)}},
        "topologyKey": rng.choice((HOST, HOST, HOST, ZONE, RACK, POWER)),
    }
    if rng.random() < 0.2:
        term["namespaces"] = ["default", "prod"]
    elif rng.random() < 0.2:
        term["namespaceSelector"] = rng.choice(({}, {"matchLabels": {"team": "a"}}))
    if rng.random() < 0.2:
        term["labelSelector"] = {
            "matchExpressions": [{"key": "app", "operator": "NotIn", "values": [rng.choice(APPS)]}]
        }
    return [term]


def _random_scheduling_rules(rng: random.Random, app: str, feature_rate: float) -> Json:
    """Return the fields of a pod's spec that restrict its nodes."""
    spec: Json = {}
    if rng.random() < feature_rate:
        spec["nodeSelector"] = {"disk": rng.choice(("ssd", "hdd"))}

    if rng.random() < feature_rate:
        key, operator, values = rng.choice(
            (("disk", "NotIn", ["hdd"]), ("size", "Gt", ["4"]), ("size", "Lt", ["8"]), ("disk", "Exists", None))
        )
        expression = {"key": key, "operator": operator} | ({"values": values} if values else {})
        spec["affinity"] = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}}

    for kind, rate in (("podAntiAffinity", feature_rate), ("podAffinity", 0.5 * feature_rate)):
        if rng.random() < rate:
            spec.setdefault("affinity", {})[kind] = {REQUIRED: _pod_terms(rng)}

    if rng.random() < feature_rate:
        constraint = {
            "maxSkew": rng.choice((1, 1, 2)),
            "topologyKey": rng.choice((HOST, ZONE, RACK, POWER)),
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": app}},
        }
        option = rng.choice(({}, {}, {"minDomains": 3}, {"nodeTaintsPolicy": "Honor"}, {"matchLabelKeys": ["tier"]}))
        spec["topologySpreadConstraints"] = [constraint | option]

    if rng.random() < feature_rate:
        spec["tolerations"] = [rng.choice(({"operator": "Exists"}, {"key": "gpu", "operator": "Exists"}))]
    return spec


def _random_storage(rng: random.Random, pod_name: str, namespace: str) -> list[Json]:
    """Return a pod's claim and volume. Sometimes the claim is unbound, or the snapshot lacks one or both."""
    is_bound = rng.random() < 0.9
    storage = [claim(f"data-{pod_name}", f"pv-{pod_name}" if is_bound else None, namespace)]
    if rng.random() < 0.8:
        storage.append(volume(f"pv-{pod_name}", rng.choice(("a", "b", None)), by_label=rng.random() < 0.3))
    return [] if rng.random() < 0.1 else storage


def _random_resize_status(rng: random.Random) -> Json:
    """Return the status of a pod that was granted other resources than its spec requests."""
    granted = {"cpu": rng.choice(("100m", "1", "2")), "memory": "1Gi"}
    container = {"name": "main", "resources": {"requests": granted}, "allocatedResources": granted}

    status = {"containerStatuses": [container]}
    if rng.random() < 0.3:
        status["conditions"] = [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]
    return status


def _random_pod(rng: random.Random, index: int, feature_rate: float) -> tuple[Json, list[Json]]:
    """Return a pending pod, and its claim and volume. `feature_rate` scales the chance of each special feature."""

    def sometimes(factor: float = 1.0) -> bool:
        return rng.random() < feature_rate * factor

    app = rng.choice(APPS)
    name = f"{app}-{index}"
    namespace = rng.choice(("default", "default", "prod"))
    options: Json = {"labels": {"app": app, "tier": rng.choice("ab")}, "namespace": namespace}

    # Where it may run.
    if sometimes():
        port = {"containerPort": 80, "hostPort": rng.choice((80, 443))}
        options["ports"] = [port | rng.choice(({}, {}, {"protocol": "UDP"}, {"hostIP": "10.0.0.1"}))]
    spec = _random_scheduling_rules(rng, app, feature_rate)

    # Requests beyond those of its container.
    if sometimes():
        spec["initContainers"] = [
            {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "250m"}}},
            {"name": "prepare", "resources": {"requests": {"cpu": rng.choice(("500m", "3"))}}},
        ]
    if sometimes(0.5):
        spec["overhead"] = {"cpu": "250m", "memory": "100Mi"}

    # Volumes.
    storage: list[Json] = []
    if sometimes():
        storage = _random_storage(rng, name, namespace)
        spec["volumes"] = [disk(f"data-{name}")]
    if sometimes():
        source = rng.choice(({"emptyDir": {}}, {"emptyDir": {"medium": "Memory"}}, {"hostPath": {"path": "/x"}}))
        spec.setdefault("volumes", []).append({"name": "tmp", **source})

    # Reasons not to evict it.
    if sometimes():
        options["annotations"] = dict([rng.choice(EVICTION_ANNOTATIONS)])
    if sometimes(0.3):
        options["labels"][rng.choice(GANG_LABELS)] = "crew"
    if sometimes(0.3):
        spec["schedulerName"] = "volcano"
    if sometimes(0.3):
        spec["resourceClaims"] = [{"name": "gpu", "resourceClaimName": "gpu-claim"}]

    if sometimes(2.0):
        options["extra"] = {"nvidia.com/gpu": rng.choice(("0", "1", "2"))}
    owner = rng.choice(("DaemonSet", "Job", "StatefulSet", None)) if sometimes(2.0) else "ReplicaSet"
    cpu = rng.choice(("0", "100m", "500m", "1", "1500m", "2"))
    memory = rng.choice(("64Mi", "1Gi", "2G", "4Gi"))
    new_pod = pod(name, None, cpu, memory, owner, spec=spec, **options)

    if sometimes(0.3):
        new_pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    if sometimes(0.5):
        new_pod["status"] |= _random_resize_status(rng)
    return new_pod, storage


def _random_node(rng: random.Random, index: int) -> Json:
    labels = {}
    if rng.random() < 0.9:
        labels[ZONE] = rng.choice("ab")
    if rng.random() < 0.9:
        labels[RACK] = rng.choice("1234")
    if rng.random() < 0.9:
        labels[POWER] = rng.choice("xyz")
    if rng.random() < 0.8:
        labels[GPU_MODEL_LABELS[0]] = rng.choice(("A100", "T4"))
    if rng.random() < 0.8:
        labels["disk"] = rng.choice(("ssd", "ssd", "hdd"))
    if rng.random() < 0.7:
        labels["size"] = rng.choice(("4", "8", "large"))

    cpu = rng.choice(("2", "4", "4", "3920m", "8"))
    taint = {"key": "gpu", "effect": rng.choice(("NoSchedule", "NoExecute", "PreferNoSchedule"))}
    return node(
        f"node-{index}",
        cpu,
        memory=rng.choice(("8Gi", "16Gi")),
        pods=rng.choice((110, 110, 5)),
        labels=labels,
        taints=[taint] if rng.random() < 0.1 else None,
        unschedulable=rng.random() < 0.05,
        extra={"nvidia.com/gpu": "2"} if rng.random() < 0.6 else {},
    )


def _random_policies(rng: random.Random, node_names: list[str]) -> list[Json]:
    """Return namespaces, volume limits, a storage class and disruption budgets, any of which may be missing."""
    items: list[Json] = []
    for namespace, team in (("default", "a"), ("prod", "b")):
        if rng.random() < 0.7:
            items.append({"kind": "Namespace", "metadata": {"name": namespace, "labels": {"team": team}}})

    if rng.random() < 0.5:
        driver = {"name": DRIVER, "allocatable": rng.choice(({"count": 1}, {"count": 2}, {}))}
        items += [{"kind": "CSINode", "metadata": {"name": name}, "spec": {"drivers": [driver]}} for name in node_names]
    if rng.random() < 0.5:
        storage_class = {"kind": "StorageClass", "metadata": {"name": "disk"}, "provisioner": DRIVER}
        items.append(storage_class | {"volumeBindingMode": "WaitForFirstConsumer"})

    for app in APPS:
        if rng.random() < 0.25:
            n_allowed = rng.choice((0, 1, 1, 2))
            namespace = rng.choice(("default", "prod"))
            items.append(budget(f"{app}-budget", app, n_allowed, namespace))
            if rng.random() < 0.1:
                items[-1]["metadata"]["generation"] = 2  # its status is out of date
            if rng.random() < 0.1:
                items.append(budget(f"{app}-second", app, 1, namespace))
    return items


def random_gangs(seed: int) -> list[Json]:
    """Return pending pods that depend on each other, as gangs or by their affinity, and most of their PodGroups."""
    rng = random.Random(seed)
    jobs = [f"job{index}" for index in range(rng.randint(1, 3))]

    items = []
    for job in jobs:
        size = rng.randint(1, 5)
        labels = {"app": job}
        if rng.random() < 0.7:
            labels[POD_GROUP_LABEL] = job
        if rng.random() < 0.8:
            items.append({"kind": "PodGroup", "metadata": {"name": job}, "spec": {"minMember": rng.randint(1, size)}})

        spec: Json = {"priority": rng.choice((0, 100)), "affinity": {}}
        for kind, rate in (("podAffinity", 0.5), ("podAntiAffinity", 0.2)):
            if rng.random() < rate:
                selector = {"matchLabels": {"app": rng.choice((job, rng.choice(jobs)))}}
                term = {"labelSelector": selector, "topologyKey": rng.choice((HOST, ZONE, RACK))}
                spec["affinity"][kind] = {REQUIRED: [term]}

        cpu = rng.choice(("500m", "1", "2", "3"))
        items += [pod(f"{job}-{index}", None, cpu, labels=labels, spec=spec) for index in range(size)]
    return items


def _schedule(rng: random.Random, scheduler: ReferenceScheduler, new_pod: Json) -> bool:
    """Start a pod on a random node, or remove it and return False if it fits nowhere.

    A few pods land on a node that the scheduler would refuse, as happens when rules change after pods have started.
    """
    name = name_of(new_pod)
    candidates = [
        node_name
        for node_name, candidate in scheduler.nodes.items()
        if not scheduler.refusal(new_pod, candidate) or rng.random() >= 0.97
    ]
    if not candidates:
        del scheduler.pods[name], scheduler.node_of[name]
        return False

    scheduler.node_of[name] = rng.choice(candidates)
    new_pod["spec"]["nodeName"] = scheduler.node_of[name]
    new_pod["status"]["phase"] = "Succeeded" if rng.random() < 0.03 else "Running"
    return True


def random_cluster(seed: int, waiting: float = 0.0, cordoned: float = 0.0) -> Json:
    """Return a cluster of 2 to 6 nodes and up to 24 pods.

    Args:
        seed: the seed of all choices.
        waiting: the share of pods that are pending.
        cordoned: the share of nodes that are cordoned after their pods have started.
    """
    rng = random.Random(seed)
    feature_rate = rng.choice((0.03, 0.08, 0.2))
    nodes = [_random_node(rng, index) for index in range(rng.randint(2, 6))]
    node_names = [item["metadata"]["name"] for item in nodes]
    other_items = _random_policies(rng, node_names)

    scheduler = ReferenceScheduler(cluster(*nodes, *other_items))
    pods = []
    for index in range(rng.randint(2, 24)):
        new_pod, storage = _random_pod(rng, index, feature_rate)
        scheduler.add(*storage, new_pod)
        if rng.random() < waiting:
            new_pod["spec"]["priority"] = rng.choice((0, 0, 100))
            if rng.random() < 0.1:
                new_pod["status"]["nominatedNodeName"] = rng.choice(node_names)
        elif not _schedule(rng, scheduler, new_pod):
            continue

        pods.append(new_pod)
        other_items += storage

    for item in nodes:
        if cordoned and rng.random() < cordoned:
            item["spec"]["unschedulable"] = True

    items = nodes + other_items + pods
    rng.shuffle(items)
    return cluster(*items)
