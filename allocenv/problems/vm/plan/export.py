"""Export of plans as commands or manifests for the system that runs the VMs or pods.

| style | for | output |
|---|---|---|
| `kubectl` | pods | a script that evicts them one by one and steers their successors (`kubectl.sh`) |
| `koordinator` | pods, with Koordinator | one `PodMigrationJob` per move: reserve on the target, then evict |
| `virtctl` | KubeVirt virtual machines | `virtctl migrate` with the target as added node selector |
| `openstack` | Nova servers | `openstack server migrate --live-migration --host` |
| `proxmox` | guests of Proxmox VE | `pvesh create .../migrate` |

None of these systems can choose a NUMA node, so moves within a machine are exported as comments.
"""

import hashlib
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import groupby
from pathlib import Path
from shlex import quote
from typing import Any

from allocenv.problems.vm.plan.steps import Move, Plan
from allocenv.problems.vm.text import cells_text
from allocenv.utils.errors import one_line

# KubeVirt names the pod of a virtual machine after it: virt-launcher-<name>-<five characters>.
_LAUNCHER = re.compile(r"virt-launcher-(?P<name>.+)-[a-z0-9]{5}")

# How our readers name servers of OpenStack, NAME (UUID), and guests of Proxmox, qemu/ID (NAME).
_SERVER = re.compile(r".*\((?P<uuid>[0-9a-f-]{32,36})\)")
_GUEST = re.compile(r"(?P<guest>(qemu|lxc)/\d+) \(.*\)")

# The cluster autoscaler treats nodes with this taint prefix as about to become free, so it adds no new ones.
TAINT = "startup-taint.cluster-autoscaler.kubernetes.io/allocenv"


def expect_style(style: str, format: str = "") -> None:
    """Raise ValueError unless the style exists and suits snapshots of this format; empty: not known.

    Tables of VMs can come from any system that knows VMs by their names.
    """
    if style not in STYLES:
        raise ValueError(f"--export: expected one of {', '.join(STYLES)}, got {style!r}.")
    system = style if style in ("openstack", "proxmox") else "kubernetes"
    by_name = style in ("openstack", "virtctl") and format not in ("kubernetes", "openstack", "proxmox", "rvtools")
    if format not in ("", system) and not by_name:
        raise ValueError(f"--export {style}: expected a snapshot of format {system}, got one of format {format}.")


def export_commands(plan: Plan, style: str) -> str:
    """Return the plan as text in the given style, wave by wave.

    Raises:
        ValueError: the style is not one of `STYLES`, or is for another system than the plan.
    """
    expect_style(style, plan.format)
    title = f"# {plan.objective}: {plan.before:.4f} -> {plan.after:.4f} with {len(plan.moves)} moves"
    return "\n".join([title, *STYLES[style](plan)]) + "\n"


def _kubectl(plan: Plan) -> Iterator[str]:
    """Generate a bash script for plain Kubernetes. It needs kubectl and no additional software in the cluster.

    An eviction cannot name a target, and the default scheduler prefers the emptiest node, which works against the plan.
    The script therefore taints all nodes, and lets the successor alone onto its target: tolerations are the only rule
    for nodes that can be added to a pod that exists. Pods that wait are let in likewise, so that none takes the room of
    another. All scheduler rules and disruption budgets remain in force.
    Source: kubernetes.io/docs/concepts/scheduling-eviction/api-eviction, .../taint-and-toleration, and
    .../workloads/pods ("Pod update and replacement").
    """
    ends = [(one, one.pm) for one in plan.pending if one.pm is not None]
    placed = [] if plan.room else ends  # those to make room for do not exist yet
    targets = [*(move.to_pm for move in plan.moves), *(pm for _, pm in placed)]
    lists = {
        "NODES": sorted({move.from_pm for move in plan.moves}.union(targets, plan.emptied)),
        "EMPTIED": sorted({*plan.emptied, *(pm for _, pm in ends if plan.room)}),
        "TARGETS": targets,
        "KEPT": [vm for held in plan.drain.values() for vm in held],
    }
    parts = {"TAINT": TAINT, "PLAN": _digest(plan)}
    parts |= {name: " ".join(map(quote, nodes)) for name, nodes in lists.items()}
    yield re.sub("@([A-Z]+)@", lambda found: parts[found[1]], Path(__file__).with_name("kubectl.sh").read_text("utf-8"))
    for move in plan.moves:
        yield _step("move", move.vm, (move.from_pm, move.to_pm), move.takes, move.reason)
    for one, pm in placed:
        yield _step("place", one.vm, (pm,), one.takes, one.reason)
    yield "finish"


def _digest(plan: Plan) -> str:
    return hashlib.sha256(repr(plan.moves).encode()).hexdigest()[:8]


def _step(command: str, vm: str, nodes: Sequence[str], takes: Mapping[str, int], reason: str) -> str:
    """Return a line of the script: a command, the pod, the nodes and the requests that the last one needs room for."""
    namespace, _, pod = vm.rpartition("/")
    needs = [f"{key}={_quantity(key, amount)}" for key, amount in takes.items() if not key.startswith("volumes of ")]
    words = (command, namespace or "default", pod, *nodes, *needs)
    return f"{' '.join(map(quote, words))}  # {one_line(reason, 1500)}"


def _koordinator(plan: Plan) -> Iterator[str]:
    yield "# NEEDS Koordinator in the cluster (koord-scheduler, koord-descheduler), and pods that it schedules."
    yield "# kubectl apply -f this file: wave 1 starts. When it is done, let the next one go:"
    yield "#   kubectl get podmigrationjobs -l allocenv/wave=2 -o name |"
    yield '#     xargs -I{} kubectl patch {} --type merge -p \'{"spec":{"paused":false}}\''
    run = _digest(plan)
    for wave, moves in _waves(plan):
        for move in moves:
            if move.from_pm == move.to_pm:
                yield _stays(move)
                continue
            yield f"---\n# wave {wave}, move {move.order}: {_comment(move)}"
            yield json.dumps(_job(move, f"allocenv-{run}-{move.order}"), indent=1)  # which is valid YAML


def _job(move: Move, name: str) -> dict[str, Any]:
    """Return the migration job of one pod as a Koordinator `PodMigrationJob` v1alpha1."""
    namespace, _, pod = move.vm.rpartition("/")
    amounts = {key: _quantity(key, amount) for key, amount in move.takes.items() if key != "pods"}
    target = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [move.to_pm]}]}
    affinity = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [target]}}
    reserved = {
        "schedulerName": "koord-scheduler",
        "tolerations": [{"operator": "Exists"}],
        "affinity": {"nodeAffinity": affinity},
        "containers": [{"name": "reserved", "image": "reserved", "resources": {"requests": amounts}}],
    }
    return {
        "apiVersion": "scheduling.koordinator.sh/v1alpha1",
        "kind": "PodMigrationJob",
        "metadata": {"name": name, "labels": {"allocenv/wave": str(move.wave)}},
        "spec": {
            "paused": move.wave > 1,
            "ttl": "0s",  # a job of a later wave must not expire while it waits
            "mode": "ReservationFirst",
            "podRef": {"namespace": namespace or "default", "name": pod},
            "reservationOptions": {"template": {"spec": {"template": {"spec": reserved}}}},
        },
    }


def _quantity(resource: str, amount: int) -> str:
    if resource == "cpu":
        return f"{amount}m"
    in_mib = resource in ("memory", "ephemeral-storage") or resource.startswith("hugepages-")
    return f"{amount}Mi" if in_mib else str(amount)


def _virtctl(plan: Plan) -> Iterator[str]:
    def command(move: Move) -> str:
        namespace, _, pod = move.vm.rpartition("/")
        launcher = _LAUNCHER.fullmatch(pod)
        name = quote(launcher["name"] if launcher else pod) + (f" -n {quote(namespace)}" if namespace else "")
        return f"virtctl migrate {name} --addedNodeSelector {quote(f'kubernetes.io/hostname={move.to_pm}')}"

    yield "# NEEDS virtctl, a KubeVirt whose migrations know addedNodeSelector, and VMs that can migrate live."
    yield "# Start each wave when all migrations of the one before have finished."
    yield from _commands(plan, command)


# Migrations of one wave run side by side. The next one needs the room that it makes.
_SIDE_BY_SIDE = r"""pids=()
start() { "$@" & pids+=("$!"); }
finish() {
  local pid failed=0
  for pid in "${pids[@]}"; do wait "$pid" || failed=1; done
  pids=()
  [ "$failed" = 0 ] || { echo "STOPPED: a migration failed. Make a new plan for what is left." >&2; exit 1; }
}"""

# The client's --wait takes a server that stayed for one that migrated, and waits for paused ones for ever.
_OPENSTACK = r"""PATIENCE=${PATIENCE:-3600}  # seconds for one migration
nova() { openstack --os-compute-api-version 2.56 server "$@"; }
field() { nova show "$1" -f value -c "$2"; }
await() {  # server field pattern
  local until=$((SECONDS + PATIENCE)) value
  until value=$(field "$1" "$2") && [[ $value == $3 ]]; do
    [ $SECONDS -lt $until ] || { echo "$1 is not ready after $PATIENCE s: $2 ${value:-unknown}" >&2; return 1; }
    sleep 5
  done
}
migrate() {  # server host
  local status host how=--live-migration
  status=$(field "$1" status) || return 1
  [ "$status" != SHUTOFF ] || how=
  nova migrate $how --host "$2" "$1" && await "$1" OS-EXT-STS:task_state '@(None|)' || return 1
  host=$(field "$1" OS-EXT-SRV-ATTR:host) || return 1
  [ "$host" = "$2" ] || { echo "$1 is on ${host:-no known host}, not on $2: its migration failed" >&2; return 1; }
  [ -n "$how" ] || { nova resize confirm "$1" && await "$1" status SHUTOFF; }
}"""


def _openstack(plan: Plan) -> Iterator[str]:
    def command(move: Move) -> str:
        server = _SERVER.fullmatch(move.vm)
        return f"start migrate {quote(server['uuid'] if server else move.vm)} {quote(move.to_pm)}"

    yield "# NEEDS bash and the openstack client as an administrator."
    if plan.format == "table":
        yield "# It also needs tables with the names of OpenStack: id is a server or its UUID, pm its host."
    yield from (_SIDE_BY_SIDE, _OPENSTACK, *_commands(plan, command, "finish"))


# The status of pvesh says little: 0 after a migration that failed, and old versions stumble over the log of one that
# another node made, which is no JSON. So the place of the guest tells.
_PROXMOX = r"""PATIENCE=${PATIENCE:-3600}  # seconds for a migration by HA
status() { pvesh get "/nodes/$2/$1/status/current" --output-format json 2>/dev/null; }
migrate() {  # guest from to
  local how=--online tries=3 said
  [[ $1 != lxc/* ]] || how=--restart  # containers cannot migrate live
  [[ $(status "$1" "$2") != *'"managed":1'* ]] || tries=$((PATIENCE / 5))  # HA is only asked to migrate the guest
  said=$(pvesh create "/nodes/$2/$1/migrate" --target "$3" "$how" 1 ${LOCAL_DISKS:+--with-local-disks 1} 2>&1) ||
    [[ $said == *JSON* ]] || { echo "$1 may not migrate: $said" >&2; return 1; }
  until status "$1" "$3" >/dev/null; do
    [ $((tries--)) -gt 0 ] || { echo "$1 did not get to $3: $said" >&2; return 1; }
    sleep 5
  done
}"""


def _proxmox(plan: Plan) -> Iterator[str]:
    def command(move: Move) -> str:
        guest = _GUEST.fullmatch(move.vm)
        names = (guest["guest"] if guest else f"qemu/{move.vm}", move.from_pm, move.to_pm)
        return f"start migrate {' '.join(map(quote, names))}"

    yield "# NEEDS bash as root on a node of the cluster, and disks on shared storage (else LOCAL_DISKS=1 bash FILE)."
    yield from (_SIDE_BY_SIDE, _PROXMOX, *_commands(plan, command, "finish"))


STYLES: dict[str, Callable[[Plan], Iterator[str]]] = {
    "kubectl": _kubectl,
    "koordinator": _koordinator,
    "virtctl": _virtctl,
    "openstack": _openstack,
    "proxmox": _proxmox,
}


def _commands(plan: Plan, command: Callable[[Move], str], last: str = "") -> Iterator[str]:
    """Generate the command of each move, wave by wave, and `last` after each wave."""
    for wave, moves in _waves(plan):
        yield f"# wave {wave}"
        for move in moves:
            yield _stays(move) if move.from_pm == move.to_pm else f"{command(move)}  # {_comment(move)}"
        if last:
            yield last


def _waves(plan: Plan) -> Iterator[tuple[int, Iterator[Move]]]:
    return groupby(sorted(plan.moves, key=lambda move: (move.wave, move.order)), key=lambda move: move.wave)


def _stays(move: Move) -> str:
    cells = f"{cells_text(move.from_cells)} -> {cells_text(move.to_cells)}"
    return one_line(f"# move {move.order}: {move.vm} stays on {move.to_pm}, cell {cells}: no command for that", 1500)


def _comment(move: Move) -> str:
    return one_line(f"{move.vm} from {move.from_pm}: {move.reason}", 1500)
