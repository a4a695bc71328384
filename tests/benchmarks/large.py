"""Wall time and gap of `allocenv plan vm --time 5s --max-moves 500` on large clusters, reading and writing included.

python -m tests.benchmarks.large [SHARE]     (of 10,000 machines with 68,000 VMs, and of 5,000 nodes with 50,000 pods)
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
ZONE = "topology.kubernetes.io/zone"
KINDS = (("m6i.2xlarge", 8, 32), ("m6i.4xlarge", 16, 64), ("c6i.4xlarge", 16, 32), ("r6i.2xlarge", 8, 64))
DAEMONS = ("aws-node", "kube-proxy", "node-exporter")
REPLICAS = (1, 2, 2, 3, 3, 4, 6, 10, 20, 60)


def node(rng: random.Random, index: int) -> Json:
    kind, cores, gib = rng.choice(KINDS)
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
    app, cpu = f"app-{index}", rng.choice((100, 250, 500, 500, 1000, 1000, 2000))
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
    missing = [
        {"effect": "NoExecute", "key": f"node.kubernetes.io/{what}", "operator": "Exists", "tolerationSeconds": 300}
        for what in ("not-ready", "unreachable")
    ]
    volume = {"name": "kube-api-access", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}
    spec: Json = {
        "containers": [container],
        "dnsPolicy": "ClusterFirst",
        "priority": 0,
        "schedulerName": "default-scheduler",
        "serviceAccountName": app,
        "tolerations": missing,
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


def copy(pod: Json, name: str, on: Json) -> Json:
    """Return a running copy of the template."""
    metadata, container = pod["metadata"], pod["spec"]["containers"][0]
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
        "spec": {**pod["spec"], "nodeName": on["metadata"]["name"]},
        "status": {"phase": "Running", "conditions": ready, "containerStatuses": [state], "qosClass": "Burstable"},
    }


def kubernetes(n_nodes: int, seed: int = 0) -> Json:
    """Return a cluster with 10 pods a node, 3 of them of DaemonSets; the others fill 20 % to 95 % of its cores."""
    rng = random.Random(seed)
    nodes = [node(rng, i) for i in range(n_nodes)]
    room = [int(one["status"]["allocatable"]["cpu"][:-1]) * rng.uniform(0.3, 0.95) for one in nodes]
    memory = [int(one["status"]["allocatable"]["memory"][:-2]) // 1024 for one in nodes]
    items, taken = [*nodes], 0
    for name in DAEMONS:
        pod = template(rng, 0)
        pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "50m", "memory": "64Mi"}}
        pod["metadata"] |= {"namespace": "kube-system", "labels": {"k8s-app": name}}
        pod["metadata"]["ownerReferences"] = [{"kind": "DaemonSet", "name": name, "controller": True}]
        for i, one in enumerate(nodes):  # the controller ties each pod to its node
            own = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [one["metadata"]["name"]]}]}
            required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [own]}}
            pod["spec"]["affinity"] = {"nodeAffinity": required}
            items.append(copy(pod, f"{name}-{i}", one))
    index = 1
    while taken < 7 * n_nodes:
        pod, apart = template(rng, index), set()
        requests = pod["spec"]["containers"][0]["resources"]["requests"]
        cpu, mib = int(requests["cpu"][:-1]), int(requests["memory"][:-2])
        for replica in range(min(rng.choice(REPLICAS), 7 * n_nodes - taken)):
            for at in rng.choices(range(n_nodes), k=50):
                web = "nodeSelector" not in pod["spec"] or nodes[at]["metadata"]["labels"]["team"] == "web"
                if web and at not in apart and room[at] >= cpu + 150 and memory[at] >= mib + 192:
                    room[at], memory[at], taken = room[at] - cpu, memory[at] - mib, taken + 1
                    apart |= {at} if "affinity" in pod["spec"] else set()
                    items.append(copy(pod, f"app-{index}-{index:x}c9d-{replica}", nodes[at]))
                    break
        if index % 5 == 0:
            spec = {"minAvailable": 1, "selector": {"matchLabels": pod["metadata"]["labels"]}}
            metadata = {"name": f"app-{index}", "namespace": pod["metadata"]["namespace"], "generation": 1}
            status = {"disruptionsAllowed": 1, "observedGeneration": 1}
            items.append({"kind": "PodDisruptionBudget", "metadata": metadata, "spec": spec, "status": status})
        index += 1
    return {"apiVersion": "v1", "kind": "List", "items": items}


def main(share: float) -> None:
    allocenv = [sys.executable, "-m", "allocenv"]
    with tempfile.TemporaryDirectory() as folder:
        vms, pods = Path(folder) / "vms.json", Path(folder) / "pods.json"
        subprocess.run(
            [*allocenv, "data", "generate", "vm", "--machines", str(int(10_000 * share)), "--out", vms], check=True
        )
        pods.write_text(json.dumps(kubernetes(int(5_000 * share)), indent=4))  # as kubectl writes it
        for file in (vms, pods):
            command = [*allocenv, "plan", "vm", "--input", file, "--time", "5s", "--max-moves", "500", "--no-table"]
            began, before = time.perf_counter(), resource.getrusage(resource.RUSAGE_CHILDREN)
            done = subprocess.run([*command, "--out", f"{folder}/plan"], capture_output=True, text=True, check=False)
            assert done.returncode in (0, 3), done.stderr  # 3: some pods still wait
            spent, after = time.perf_counter() - began, resource.getrusage(resource.RUSAGE_CHILDREN)
            cpu = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
            print(f"{file.name}, {file.stat().st_size / 1e6:.0f} MB: {spent:.1f} s, of CPU {cpu:.1f} s")
            print(done.stdout + done.stderr, flush=True)


if __name__ == "__main__":
    main(float(sys.argv[1]) if len(sys.argv) > 1 else 1.0)
