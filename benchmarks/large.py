"""Wall time and gap of `allocenv plan vm --seconds 5 --max-moves 500` on large clusters, reading and writing included.

python -m benchmarks.large [SHARE]     (of 10,000 machines with 68,000 VMs, and of 5,000 nodes with 50,000 pods)
"""

import json
import random
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

Json = dict[str, Any]
ALLOCENV = (sys.executable, "-m", "allocenv")
ZONE = "topology.kubernetes.io/zone"
INSTANCE_TYPES = (("m6i.2xlarge", 8, 32), ("m6i.4xlarge", 16, 64), ("c6i.4xlarge", 16, 32), ("r6i.2xlarge", 8, 64))
DAEMONS = ("aws-node", "kube-proxy", "node-exporter")
REPLICAS = (1, 2, 2, 3, 3, 4, 6, 10, 20, 60)
APP_PODS_PER_NODE = 7
DAEMON_MILLICORES = 50
DAEMON_MIB = 64


def node(rng: random.Random, index: int) -> Json:
    kind, cores, gib = rng.choice(INSTANCE_TYPES)
    name = f"ip-10-{index >> 16}-{index >> 8 & 255}-{index & 255}.eu-west-1.compute.internal"
    labels = {
        "kubernetes.io/hostname": name,
        "node.kubernetes.io/instance-type": kind,
        "kubernetes.io/arch": "amd64",
        ZONE: f"eu-west-1{'abc'[index % 3]}",
        "team": rng.choice(("data", "web", "web", "web")),
    }
    sizes = {"cpu": f"{cores * 1000 - 80}m", "memory": f"{gib * 1000 * 980}Ki", "pods": "110", "hugepages-2Mi": "0"}
    conditions = [
        {"type": kind, "status": str(kind == "Ready")} for kind in ("MemoryPressure", "DiskPressure", "Ready")
    ]
    status = {"allocatable": sizes, "capacity": sizes, "conditions": conditions}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "spec": {},
        "status": status,
    }


def template(rng: random.Random, index: int) -> Json:
    """Return the pod of a Deployment as the API server completes it, without its name and node."""
    app = f"app-{index}"
    cpu = rng.choice((100, 250, 500, 500, 1000, 1000, 2000))
    labels = {"app.kubernetes.io/name": app, "app.kubernetes.io/part-of": "shop", "pod-template-hash": f"{index:x}c9d"}
    probe = {"httpGet": {"path": "/healthz", "port": 8080, "scheme": "HTTP"}, "periodSeconds": 10, "timeoutSeconds": 1}
    token = {"mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "name": "kube-api-access", "readOnly": True}
    container = {
        "name": "main",
        "image": f"registry.example.com/shop/{app}:1.{index}",
        "imagePullPolicy": "IfNotPresent",
        "env": [{"name": f"SETTING_{i}", "value": f"value {i} of {app}"} for i in range(8)],
        "resources": {"requests": {"cpu": f"{cpu}m", "memory": f"{cpu * rng.choice((1, 2, 4))}Mi"}},
        "ports": [{"containerPort": 8080, "name": "http", "protocol": "TCP"}],
        "livenessProbe": probe,
        "readinessProbe": probe,
        "volumeMounts": [token],
    }
    tolerations = [
        {"effect": "NoExecute", "key": f"node.kubernetes.io/{state}", "operator": "Exists", "tolerationSeconds": 300}
        for state in ("not-ready", "unreachable")
    ]
    volume = {"name": "kube-api-access", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}
    spec: Json = {
        "containers": [container],
        "dnsPolicy": "ClusterFirst",
        "priority": 0,
        "schedulerName": "default-scheduler",
        "serviceAccountName": app,
        "tolerations": tolerations,
        "volumes": [volume],
    }
    selector = {"matchLabels": {"app.kubernetes.io/name": app}}
    if rng.random() < 0.1:
        term = {"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}
        spec["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    if rng.random() < 0.1:
        spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector}
        spec["topologySpreadConstraints"] = [spread]
    if rng.random() < 0.2:
        spec["nodeSelector"] = {"team": "web"}
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"{app}-{index:x}c9d", "controller": True}
    return {"metadata": {"namespace": f"team-{index % 40}", "labels": labels, "ownerReferences": [owner]}, "spec": spec}


def replica(pod: Json, name: str, on_node: Json) -> Json:
    """Return a running copy of the template."""
    metadata = pod["metadata"]
    container = pod["spec"]["containers"][0]
    ready = [{"type": kind, "status": "True"} for kind in ("Initialized", "Ready", "ContainersReady", "PodScheduled")]
    running = {"startedAt": "2026-12-01T08:00:00Z"}
    state = {
        "name": "main",
        "image": container["image"],
        "ready": True,
        "restartCount": 0,
        "state": {"running": running},
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {**metadata, "name": name, "uid": f"{hash(name) & 2**64 - 1:x}"},
        "spec": {**pod["spec"], "nodeName": on_node["metadata"]["name"]},
        "status": {"phase": "Running", "conditions": ready, "containerStatuses": [state], "qosClass": "Burstable"},
    }


def daemon_pods(rng: random.Random, name: str, nodes: list[Json]) -> list[Json]:
    """Return the pods of a DaemonSet."""
    pod = template(rng, 0)
    requests = {"cpu": f"{DAEMON_MILLICORES}m", "memory": f"{DAEMON_MIB}Mi"}
    pod["spec"]["containers"][0]["resources"] = {"requests": requests}
    pod["metadata"] |= {"namespace": "kube-system", "labels": {"k8s-app": name}}
    pod["metadata"]["ownerReferences"] = [{"kind": "DaemonSet", "name": name, "controller": True}]

    pods = []
    for i, host in enumerate(nodes):  # the controller ties each pod to its node
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [host["metadata"]["name"]]}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
        pod["spec"]["affinity"] = {"nodeAffinity": required}
        pods.append(replica(pod, f"{name}-{i}", host))
    return pods


def disruption_budget(name: str, pod: Json) -> Json:
    return {
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name, "namespace": pod["metadata"]["namespace"], "generation": 1},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": pod["metadata"]["labels"]}},
        "status": {"disruptionsAllowed": 1, "observedGeneration": 1},
    }


def kubernetes(n_nodes: int, seed: int = 0) -> Json:
    """Return a cluster with 10 pods per node, 3 of them of DaemonSets; the others fill 20 % to 95 % of its cores."""
    rng = random.Random(seed)
    nodes = [node(rng, i) for i in range(n_nodes)]
    allocatable = [host["status"]["allocatable"] for host in nodes]
    free_cpu = [int(amounts["cpu"].removesuffix("m")) * rng.uniform(0.3, 0.95) for amounts in allocatable]
    free_mib = [int(amounts["memory"].removesuffix("Ki")) // 1024 for amounts in allocatable]

    items = list(nodes)
    for name in DAEMONS:
        items += daemon_pods(rng, name, nodes)

    n_missing = APP_PODS_PER_NODE * n_nodes
    app = 1
    while n_missing > 0:
        pod = template(rng, app)
        requests = pod["spec"]["containers"][0]["resources"]["requests"]
        cpu = int(requests["cpu"].removesuffix("m"))
        mib = int(requests["memory"].removesuffix("Mi"))

        excluded = set()  # by anti-affinity
        for number in range(min(rng.choice(REPLICAS), n_missing)):
            for i in rng.choices(range(n_nodes), k=50):
                is_selected = "nodeSelector" not in pod["spec"] or nodes[i]["metadata"]["labels"]["team"] == "web"
                has_cpu = free_cpu[i] >= cpu + len(DAEMONS) * DAEMON_MILLICORES
                has_memory = free_mib[i] >= mib + len(DAEMONS) * DAEMON_MIB
                if not (is_selected and has_cpu and has_memory) or i in excluded:
                    continue

                free_cpu[i] -= cpu
                free_mib[i] -= mib
                n_missing -= 1
                if "affinity" in pod["spec"]:
                    excluded.add(i)
                items.append(replica(pod, f"app-{app}-{app:x}c9d-{number}", nodes[i]))
                break

        if app % 5 == 0:
            items.append(disruption_budget(f"app-{app}", pod))
        app += 1
    return {"apiVersion": "v1", "kind": "List", "items": items}


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def time_plan(snapshot: Path) -> None:
    """Run `plan vm` in a process of its own, and print its times and its report."""
    options = ["--seconds", "5", "--max-moves", "500", "--no-table", "--out", snapshot.with_name("plan")]
    start_time = time.perf_counter()
    start_cpu = children_cpu_seconds()
    process = subprocess.run([*ALLOCENV, "plan", "vm", "--input", snapshot, *options], capture_output=True, text=True)
    wall_seconds = time.perf_counter() - start_time
    cpu_seconds = children_cpu_seconds() - start_cpu

    assert process.returncode in (0, 3), process.stderr  # 3: some pods stay pending
    print(f"{snapshot.name}, {snapshot.stat().st_size / 1e6:.0f} MB: {wall_seconds:.1f} s, of CPU {cpu_seconds:.1f} s")
    print(process.stdout + process.stderr, flush=True)


def main(share: float) -> None:
    with tempfile.TemporaryDirectory() as folder:
        vms = Path(folder) / "vms.json"
        n_machines = int(10_000 * share)
        subprocess.run([*ALLOCENV, "data", "generate", "vm", "--machines", str(n_machines), "--out", vms], check=True)

        pods = Path(folder) / "pods.json"
        pods.write_text(json.dumps(kubernetes(int(5_000 * share)), indent=4))  # as kubectl writes it

        time_plan(vms)
        time_plan(pods)


if __name__ == "__main__":
    main(float(sys.argv[1]) if len(sys.argv) > 1 else 1.0)
