"""Random small Kubernetes clusters, as `kubectl get ... -o json` prints them, with all rules of the scheduler mixed."""

import random

from benchmarks.kubernetes_objects import DRIVER, HOST, ZONE, Json, budget, claim, cluster, disk, node, pod, volume
from tests.reference.kubernetes_scheduler import GANG_LABELS, ReferenceScheduler, name_of

APPS = ("web", "shop", "mail", "db")


def _pod_terms(rng: random.Random) -> list[Json]:
    term: Json = {
        "labelSelector": {"matchLabels": {"app": rng.choice(APPS)}},
        "topologyKey": rng.choice((HOST, HOST, ZONE)),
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


def _random_pod(rng: random.Random, index: int, strange: float) -> tuple[Json, list[Json]]:
    """Return a pod that is on no node yet, with the claim and volume that it brings."""

    def sometimes(share: float = 1.0) -> bool:
        return rng.random() < strange * share

    app, space = rng.choice(APPS), rng.choice(("default", "default", "prod"))
    name = f"{app}-{index}"
    spec: Json = {}
    more: Json = {"labels": {"app": app, "tier": rng.choice("ab")}, "namespace": space, "annotations": {}, "spec": spec}
    brought: list[Json] = []
    volumes: list[Json] = []
    if sometimes():
        port = {"containerPort": 80, "hostPort": rng.choice((80, 443))}
        more["ports"] = [port | rng.choice(({}, {}, {"protocol": "UDP"}, {"hostIP": "10.0.0.1"}))]
    if sometimes():
        spec["nodeSelector"] = {"disk": rng.choice(("ssd", "hdd"))}
    if sometimes():
        key, operator, values = rng.choice(
            (("disk", "NotIn", ["hdd"]), ("size", "Gt", ["4"]), ("size", "Lt", ["8"]), ("disk", "Exists", None))
        )
        expression = {"key": key, "operator": operator} | ({"values": values} if values else {})
        required = {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}
        spec.setdefault("affinity", {})["nodeAffinity"] = {"requiredDuringSchedulingIgnoredDuringExecution": required}
    for kind in ("podAntiAffinity", "podAffinity"):
        if sometimes(1.0 if kind == "podAntiAffinity" else 0.5):
            spec.setdefault("affinity", {})[kind] = {"requiredDuringSchedulingIgnoredDuringExecution": _pod_terms(rng)}
    if sometimes():
        spec["topologySpreadConstraints"] = [
            {
                "maxSkew": rng.choice((1, 1, 2)),
                "topologyKey": rng.choice((HOST, ZONE)),
                "whenUnsatisfiable": "DoNotSchedule",
            }
            | {"labelSelector": {"matchLabels": {"app": app}}}
            | rng.choice(({}, {}, {"minDomains": 3}, {"nodeTaintsPolicy": "Honor"}, {"matchLabelKeys": ["tier"]}))
        ]
    if sometimes():
        spec["tolerations"] = [rng.choice(({"operator": "Exists"}, {"key": "gpu", "operator": "Exists"}))]
    if sometimes():
        spec["initContainers"] = [
            {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "250m"}}},
            {"name": "prepare", "resources": {"requests": {"cpu": rng.choice(("500m", "3"))}}},
        ]
    if sometimes(0.5):
        spec["overhead"] = {"cpu": "250m", "memory": "100Mi"}
    if sometimes():
        bound = rng.random() < 0.9
        brought.append(claim(f"data-{name}", f"pv-{name}" if bound else None, space))
        if rng.random() < 0.8:
            brought.append(volume(f"pv-{name}", rng.choice(("a", "b", None)), by_label=rng.random() < 0.3))
        if rng.random() < 0.1:
            brought = []
        volumes.append(disk(f"data-{name}"))
    if sometimes():
        volumes.append(
            {
                "name": "tmp",
                **rng.choice(({"emptyDir": {}}, {"emptyDir": {"medium": "Memory"}}, {"hostPath": {"path": "/x"}})),
            }
        )
    if volumes:
        spec["volumes"] = volumes
    if sometimes():
        mark, value = rng.choice(
            (
                ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
                ("cluster-autoscaler.kubernetes.io/safe-to-evict", "true"),
                ("karpenter.sh/do-not-disrupt", "true"),
                ("karpenter.sh/do-not-disrupt", "30m"),
                ("scheduling.k8s.io/group-name", "crew"),
                ("kubernetes.io/config.mirror", "abc"),
            )
        )
        more["annotations"][mark] = value
    if sometimes(0.3):
        more["labels"][rng.choice(GANG_LABELS)] = "crew"
    if sometimes(0.3):
        spec["schedulerName"] = "volcano"
    if sometimes(0.3):
        spec["resourceClaims"] = [{"name": "gpu", "resourceClaimName": "gpu-claim"}]
    if sometimes(0.5):
        more["extra"] = {"nvidia.com/gpu": rng.choice(("0", "1", "2"))}
    owner = rng.choice(("DaemonSet", "Job", "StatefulSet", None)) if sometimes(2.0) else "ReplicaSet"
    cpu = rng.choice(("0", "100m", "500m", "1", "1500m", "2"))
    made = pod(name, None, cpu, rng.choice(("64Mi", "1Gi", "2G", "4Gi")), owner, **more)
    if sometimes(0.3):
        made["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    if sometimes(0.5):
        given = {"cpu": rng.choice(("100m", "1", "2")), "memory": "1Gi"}
        made["status"]["containerStatuses"] = [
            {"name": "main", "resources": {"requests": given}, "allocatedResources": given}
        ]
        if rng.random() < 0.3:
            made["status"]["conditions"] = [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]
    return made, brought


def random_cluster(seed: int, waiting: float = 0.0, cordoned: float = 0.0) -> Json:
    """Return a cluster of 2 to 6 nodes and up to 24 pods.

    `waiting`: share of the pods that are on no node; `cordoned`: share of the nodes closed after their pods had come.
    """
    rng = random.Random(seed)
    strange = rng.choice((0.03, 0.08, 0.2))
    nodes = []
    for index in range(rng.randint(2, 6)):
        labels = {}
        if rng.random() < 0.9:
            labels[ZONE] = rng.choice("ab")
        if rng.random() < 0.8:
            labels["disk"] = rng.choice(("ssd", "ssd", "hdd"))
        if rng.random() < 0.7:
            labels["size"] = rng.choice(("4", "8", "large"))
        size = rng.choice(("2", "4", "4", "3920m", "8"))
        taints = [{"key": "gpu", "effect": rng.choice(("NoSchedule", "NoExecute", "PreferNoSchedule"))}]
        nodes.append(
            node(
                f"node-{index}",
                size,
                rng.choice(("8Gi", "16Gi")),
                rng.choice((110, 110, 5)),
                labels=labels,
                taints=taints if rng.random() < 0.1 else None,
                unschedulable=rng.random() < 0.05,
                extra={"nvidia.com/gpu": "2"} if rng.random() < 0.3 else {},
            )
        )
    others: list[Json] = []
    if rng.random() < 0.7:
        others += [{"kind": "Namespace", "metadata": {"name": "default", "labels": {"team": "a"}}}]
    if rng.random() < 0.7:
        others += [{"kind": "Namespace", "metadata": {"name": "prod", "labels": {"team": "b"}}}]
    if rng.random() < 0.5:
        allocatable = rng.choice(({"count": 1}, {"count": 2}, {}))
        others += [
            {"kind": "CSINode", "metadata": {"name": one["metadata"]["name"]}}
            | {"spec": {"drivers": [{"name": DRIVER, "allocatable": allocatable}]}}
            for one in nodes
        ]
    if rng.random() < 0.5:
        storage = {"kind": "StorageClass", "metadata": {"name": "disk"}, "provisioner": DRIVER}
        others.append(storage | {"volumeBindingMode": "WaitForFirstConsumer"})
    for app in APPS:
        if rng.random() < 0.25:
            others.append(budget(f"{app}-budget", app, rng.choice((0, 1, 1, 2)), rng.choice(("default", "prod"))))
            if rng.random() < 0.1:
                others[-1]["metadata"]["generation"] = 2
            if rng.random() < 0.1:
                others.append(budget(f"{app}-second", app, 1, others[-1]["metadata"]["namespace"]))

    pods: list[Json] = []
    reference = ReferenceScheduler(cluster(*nodes, *others))
    for index in range(rng.randint(2, 24)):
        made, brought = _random_pod(rng, index, strange)
        if rng.random() < waiting:
            made["spec"]["priority"] = rng.choice((0, 0, 100))
            if rng.random() < 0.1:
                made["status"]["nominatedNodeName"] = rng.choice(nodes)["metadata"]["name"]
            pods.append(made)
            others += brought
            reference.joined(*brought, made)
            continue
        reference = reference.joined(*brought, made)
        names = [
            one
            for one in reference.nodes
            if not (reference.refusal(made, reference.nodes[one]) and rng.random() < 0.97)
        ]
        if not names:
            del reference.pods[name_of(made)], reference.at[name_of(made)]
            continue
        reference.at[name_of(made)] = made["spec"]["nodeName"] = rng.choice(names)
        made["status"]["phase"] = "Running"
        if rng.random() < 0.03:
            made["status"]["phase"] = "Succeeded"
        pods.append(made)
        others += brought
    for one in nodes if cordoned else ():
        if rng.random() < cordoned:
            one["spec"]["unschedulable"] = True
    items = nodes + others + pods
    rng.shuffle(items)
    return cluster(*items)


__all__ = ["budget", "claim", "cluster", "disk", "name_of", "node", "pod", "random_cluster", "volume"]
