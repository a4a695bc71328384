"""Time, memory and quality on large clusters. Run it on an idle machine.

    python -m benchmarks.clusters.large                (1,000 to 50,000 machines: the table and the picture)
    python -m benchmarks.clusters.large --kubernetes   (prints the plan for a file with 5,000 nodes and 50,000 pods)

Each measurement has a process of its own, which inherits the loaded kernels.
"""

import argparse
import json
import multiprocessing
import os
import random
import tempfile
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

import allocenv
from allocenv.agents.solvers.pretrained import pretrained_starts
from allocenv.core.reporting.charts import COLOURS, add_legend, panels
from allocenv.core.solving.clock import FOREVER
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.readers.bytedance import write_bytedance
from allocenv.problems.vm.solvers.large.divide_and_conquer import Divided
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.marks import STORED

PICTURE = STORED / "large_clusters.png"
SIZES = (1_000, 3_000, 10_000, 50_000)
MAX_UNDIVIDED_SIZE = 10_000  # 50,000 machines would take a quarter of an hour
PMS_PER_MOVE = 5
PMS_PER_SECOND = 2_000  # the planner's time limit, which is the default of 5 s at 10,000 machines
N_CORES = os.cpu_count() or 1

UNDIVIDED = "agent, undivided"
DIVIDED = "agent, divided once"
PLANNER = "plan vm"

# The Kubernetes cluster
Json = dict[str, Any]
ZONE = "topology.kubernetes.io/zone"
INSTANCE_TYPES = (("m6i.2xlarge", 8, 32), ("m6i.4xlarge", 16, 64), ("c6i.4xlarge", 16, 32), ("r6i.2xlarge", 8, 64))
DAEMONS = ("aws-node", "kube-proxy", "node-exporter")
REPLICAS = (1, 2, 2, 3, 3, 4, 6, 10, 20, 60)
APP_PODS_PER_NODE = 7
DAEMON_MILLICORES = 50
DAEMON_MIB = 64


# A Kubernetes cluster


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
    """Return a cluster with 10 pods per node, 3 of them of DaemonSets; the others fill 20% to 95% of its cores."""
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


# Measuring


class Measurement(NamedTuple):
    """One run of one method."""

    objective: float
    wall_seconds: float
    cpu_seconds: float  # of all its processes
    megabytes: float  # the peak of the largest one


Measurements = Mapping[str, Mapping[int, Measurement]]  # by method and number of machines


def in_new_process[T](function: Callable[..., T], *arguments: Any) -> T:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(function, *arguments).result()


def measure(run: Callable[[], float]) -> Measurement:
    """Measure a function that returns an objective."""
    import resource  # Windows lacks it, and the tests import this module for its table

    start_time = time.perf_counter()
    start_cpu = sum(os.times()[:4])
    objective = run()
    wall_seconds = time.perf_counter() - start_time
    cpu_seconds = sum(os.times()[:4]) - start_cpu

    kibibytes = max(resource.getrusage(who).ru_maxrss for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return Measurement(objective, wall_seconds, cpu_seconds, kibibytes * 1024 / 1e6)


def cluster_of(n_pms: int) -> Cluster:
    return calibrated_cluster(n_pms, np.random.default_rng(n_pms))


def measure_agent(n_pms: int, is_divided: bool) -> Measurement:
    """Measure the pretrained agent without a time limit."""
    cluster = cluster_of(n_pms)
    problem = VMRescheduling.on(cluster, max_moves=n_pms // PMS_PER_MOVE)
    agent = pretrained_starts(problem)["vmr2l"].solver
    solver = Divided(agent, max_rounds=1) if is_divided else agent

    options = SolverOptions(FOREVER, np.random.default_rng(0), workers=N_CORES)
    return measure(lambda: solver(problem, cluster, options).objective)


def write_snapshot(n_pms: int, snapshot: Path) -> None:
    write_atomically(snapshot, write_bytedance(cluster_of(n_pms)))


def measure_planner(n_pms: int, snapshot: Path, seconds: float) -> Measurement:
    """Measure `plan vm` from reading the snapshot to writing the plan."""
    options = {"max_moves": n_pms // PMS_PER_MOVE, "seconds": seconds, "out": snapshot.with_name("plan")}
    return measure(lambda: allocenv.plan("vm", snapshot, **options).document.after)


def measure_all(folder: Path) -> Measurements:
    snapshot = folder / "cluster.json"
    write_snapshot(SIZES[0], snapshot)
    measure_planner(SIZES[0], snapshot, seconds=3.0)  # loads the modules and kernels

    measurements: dict[str, dict[int, Measurement]] = {UNDIVIDED: {}, DIVIDED: {}, PLANNER: {}}
    for n_pms in SIZES:
        in_new_process(write_snapshot, n_pms, snapshot)
        runs = {
            UNDIVIDED: partial(measure_agent, n_pms, is_divided=False),
            DIVIDED: partial(measure_agent, n_pms, is_divided=True),
            PLANNER: partial(measure_planner, n_pms, snapshot, n_pms / PMS_PER_SECOND),
        }
        for method, run in runs.items():
            if method != UNDIVIDED or n_pms <= MAX_UNDIVIDED_SIZE:
                measurements[method][n_pms] = in_new_process(run)
                print(f"{n_pms} machines, {method}: {measurements[method][n_pms]}", flush=True)
    return measurements


# Reporting


def exponent(by_size: Mapping[int, Measurement], field: str) -> float:
    """Return the power of the number of machines with which a figure grows from the first size to the last."""
    first, *_, last = by_size
    return float(np.log(getattr(by_size[last], field) / getattr(by_size[first], field)) / np.log(last / first))


def table(measurements: Measurements) -> str:
    lines = [
        "| machines | method | fragment rate | wall time (s) | CPU time (s) | memory (MB) |",
        "| ---: | --- | ---: | ---: | ---: | ---: |",
    ]
    for n_pms in SIZES:
        for method, by_size in measurements.items():
            if run := by_size.get(n_pms):
                figures = f"{run.objective:.4f} | {run.wall_seconds:.1f} | {run.cpu_seconds:.1f} | {run.megabytes:.0f}"
                lines.append(f"| {n_pms:,} | {method} | {figures} |")

    growth = "; ".join(
        f"{method}: n^{exponent(by_size, 'wall_seconds'):.2f} (n^{exponent(by_size, 'cpu_seconds'):.2f})"
        for method, by_size in measurements.items()
    )
    caption = f"`python -m benchmarks.clusters.large`; {N_CORES} cores. Growth of wall time (and CPU time): {growth}."
    return "\n".join([*lines, "", caption, ""])


def draw(measurements: Measurements) -> None:
    title = f"Synthetic clusters with one move for every {PMS_PER_MOVE} machines, on {N_CORES} cores"
    figure, (time_chart, memory_chart) = panels(title, 2)

    for (method, by_size), colour in zip(measurements.items(), COLOURS, strict=False):
        _, wall_seconds, cpu_seconds, megabytes = np.transpose(list(by_size.values()))
        time_chart.plot(list(by_size), wall_seconds, color=colour, marker="o")
        time_chart.plot(list(by_size), cpu_seconds, color=colour, linestyle=":")
        memory_chart.plot(list(by_size), megabytes, color=colour, marker="o", label=method)

    for axes in (time_chart, memory_chart):
        axes.set(xscale="log", xlabel="machines")
        axes.set_xticks(SIZES, [f"{n_pms:,}" for n_pms in SIZES])
    time_chart.set(title="wall time (solid) and CPU time (dotted)", yscale="log", ylabel="seconds")
    time_chart.yaxis.set_major_formatter("{x:g}")
    memory_chart.set(title="peak memory of the largest process", ylabel="MB")
    memory_chart.set_ylim(0, 1.1 * memory_chart.get_ylim()[1])
    add_legend(memory_chart)
    write_atomically(PICTURE, to_png(figure))


def plan_for_kubernetes(folder: Path) -> None:
    snapshot = folder / "pods.json"
    write_atomically(snapshot, json.dumps(kubernetes(5_000), indent=4))  # as kubectl writes it

    def plan() -> float:
        result = allocenv.plan("vm", snapshot, max_moves=500, out=folder / "plan", table=False)
        print(result)
        return result.document.after

    run = measure(plan)
    print(f"{snapshot.stat().st_size / 1e6:.0f} MB: {run.wall_seconds:.1f} s, of CPU {run.cpu_seconds:.1f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kubernetes", action="store_true", help="plan for a large Kubernetes cluster instead")
    arguments = parser.parse_args()

    with tempfile.TemporaryDirectory() as folder:
        if arguments.kubernetes:
            plan_for_kubernetes(Path(folder))
        else:
            measurements = measure_all(Path(folder))
            print(table(measurements))
            draw(measurements)


if __name__ == "__main__":
    main()
