"""Plans for random clusters, carried out by their exported scripts on a real control plane.

python -m benchmarks.carry_out FIRST LAST [FOLDER]     (half a minute a cluster; see `control_plane.py`)

Kubernetes' own controllers make the pods and its scheduler places them. A plan has succeeded if the script succeeds,
every node holds the pods planned for it, and `check vm` agrees.
"""

import json
import random
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

from benchmarks.control_plane import ControlPlane, Json, control_plane, disruption_budget, workload
from benchmarks.kubernetes_objects import HOST, ZONE, claim, disk, node, volume

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PLAN = (sys.executable, "-m", "allocenv", "plan", "vm")
CHECK = (sys.executable, "-m", "allocenv", "check", "vm")


def random_app(rng: random.Random, index: int, replicas: int, millicores: int) -> list[Json]:
    """Return a workload with up to two rules of the scheduler, and what else it needs."""
    name = f"app{index}"
    own_pods = {"matchLabels": {"app": name}}
    other_pods = {"matchLabels": {"app": f"app{rng.randint(0, index)}"}}
    spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": own_pods}
    sidecar = {"name": "side", "image": "none", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}}
    rules: list[Json] = [
        {"affinity": {"podAntiAffinity": {REQUIRED: [{"labelSelector": own_pods, "topologyKey": HOST}]}}},
        {"affinity": {"podAntiAffinity": {REQUIRED: [{"labelSelector": own_pods, "topologyKey": ZONE}]}}},
        {"affinity": {"podAntiAffinity": {REQUIRED: [{"labelSelector": other_pods, "topologyKey": HOST}]}}},
        {"affinity": {"podAffinity": {REQUIRED: [{"labelSelector": other_pods, "topologyKey": ZONE}]}}},
        {"topologySpreadConstraints": [spread]},
        {"topologySpreadConstraints": [spread | {"nodeTaintsPolicy": "Honor", "minDomains": 2}]},
        {"nodeSelector": {ZONE: rng.choice("ab")}},
        {"ports": [{"containerPort": 80, "hostPort": 80}]},
        {"tolerations": [{"operator": "Exists"}]},
        {"tolerations": [{"key": "gpu", "operator": "Exists"}]},
        {"initContainers": [sidecar]},
        {"priorityClassName": "high"},
        {"volumes": [disk(name)]},
    ]

    spec = {key: value for rule in rng.sample(rules, rng.choice((0, 1, 1, 2))) for key, value in rule.items()}
    items = [disruption_budget(name, rng.choice((0, 1, 1, 1)))] if rng.random() < 0.3 else []
    if "volumes" in spec:
        size = {"storage": "1Gi"}
        persistent_volume = volume(name, rng.choice("ab"))
        persistent_volume["spec"] |= {"capacity": size, "accessModes": ["ReadWriteMany"], "storageClassName": "disk"}
        items += [persistent_volume, claim(name, name, resources={"requests": size}, accessModes=["ReadWriteMany"])]

    kind = rng.choice(("Deployment", "Deployment", "StatefulSet"))
    memory = rng.choice(("256Mi", "1Gi", "1500M"))
    return [*items, workload(name, replicas, f"{millicores}m", kind, memory, **spec)]


def fill(plane: ControlPlane, seed: int) -> list[str]:
    """Make a cluster; return the options of its plan."""
    rng = random.Random(seed)
    goal = ("pending", "empty", "pending", "drain")[seed % 4]
    n_nodes = rng.randint(4, 7)
    taints = [{"key": "gpu", "effect": "NoSchedule"}]
    nodes = [node(f"n{i}", labels={ZONE: "ab"[i % 2]}, taints=taints * (i == 5)) for i in range(n_nodes)]
    plane.clear()
    plane.create(*nodes, workload("agent", 0, "100m", "DaemonSet", tolerations=[{"operator": "Exists"}]))

    apps = []
    millicores_to_fill = 4000 * n_nodes * 0.5
    while millicores_to_fill > 0:
        replicas = rng.randint(1, 4)
        millicores = rng.choice((300, 500, 800, 1200))
        apps.append(random_app(rng, len(apps), replicas, millicores))
        millicores_to_fill -= replicas * millicores
    plane.create(*(item for app in apps for item in app))

    if goal == "pending":
        plane.create(*random_app(rng, len(apps), 1, 3400), *random_app(rng, len(apps) + 1, 2, 2600))
    return {"pending": [], "empty": ["--objective", "empty"], "drain": ["--drain", "n0"]}[goal]


def count_pods(plane: ControlPlane) -> Counter[tuple[str, str]]:
    """Count the pods by application and node."""
    placed = [pod for pod in plane.pods() if "nodeName" in pod["spec"]]
    return Counter((pod["metadata"]["labels"]["app"], pod["spec"]["nodeName"]) for pod in placed)


def carry_out(plane: ControlPlane, seed: int, folder: Path, count: Counter[str]) -> str:
    """Return what went wrong with the plan for a cluster; empty if nothing did."""
    options = [*fill(plane, seed), "--max-moves", "6", "--seconds", "1", "--export", "kubectl", "--out", folder]
    expected = count_pods(plane)
    before = plane.snapshot(folder / "before.json")

    planned = subprocess.run([*PLAN, "--input", before, *options], capture_output=True, text=True)
    (folder / "plan.txt").write_text(planned.stdout + planned.stderr)
    if planned.returncode not in (0, 3):
        return planned.stderr

    plan = json.loads((folder / "plan.json").read_text())
    steps = [(move["vm"], move["from"]["pm"], move["to"]["pm"]) for move in plan["moves"]]
    steps += [(entry["vm"], "", entry["pm"]) for entry in plan["pending"] if entry["pm"]]
    if not steps:
        return ""
    for pod, source, target in steps:
        app = pod.removeprefix("default/").partition("-")[0]
        expected.update({(app, source): -1, (app, target): 1})
    count.update({"plans": 1, "moves": len(plan["moves"]), "pods placed": len(steps) - len(plan["moves"])})

    script = plane.run(folder / "commands.kubectl.txt")
    plane.settle()
    after = plane.snapshot(folder / "after.json")

    # `plan` also exits with 3 if pods stay pending. That is no failure of the script, which was not to place them.
    keeps_pods = any(plan["drain"].values())
    if script.returncode != (3 if keeps_pods else 0):
        return script.stdout + script.stderr
    if missing := +expected - count_pods(plane):
        return f"pods are not where the plan has them: {dict(missing)}"

    checked = subprocess.run([*CHECK, "--plan", folder, "--input", after], capture_output=True, text=True)
    (folder / "check.txt").write_text(checked.stdout + checked.stderr)
    return checked.stdout + checked.stderr if checked.returncode not in (0, planned.returncode) else ""


def main(seeds: range, out: str | None = None) -> None:
    count = Counter[str]()
    with tempfile.TemporaryDirectory() as temporary, control_plane(Path(temporary)) as plane:
        plane.kubectl("create", "priorityclass", "high", "--value=1000")
        for seed in seeds:
            folder = Path(out or temporary) / str(seed)
            folder.mkdir(parents=True, exist_ok=True)
            failure = carry_out(plane, seed, folder, count)
            count.update({"clusters": 1, "failed": int(bool(failure))})
            print(seed, dict(count), failure, flush=True)


if __name__ == "__main__":
    main(range(int(sys.argv[1]), int(sys.argv[2])), *sys.argv[3:])
