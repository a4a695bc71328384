"""Export of plans as commands for the system that runs the VMs or pods.

| style | for | output |
|---|---|---|
| `kubectl` | pods | a script that evicts them one by one and steers their replacements (`kubectl.sh`) |
| `virtctl` | KubeVirt virtual machines | `virtctl migrate` with the target as added node selector |
| `openstack` | Nova servers | `openstack server migrate --live-migration --host` |
| `proxmox` | Proxmox VE guests | `pvesh create .../migrate` |

None of these systems can choose a NUMA node, so moves within a machine are exported as comments.
"""

import hashlib
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import groupby
from pathlib import Path

from allocenv.problems.vm.cluster.text import cells_text
from allocenv.tools.vm.plan.document import Move, Plan
from allocenv.tools.vm.plan.methods import METHODS
from allocenv.utils.errors import UserError, one_line

# The cluster autoscaler treats nodes with this taint prefix as about to become free, so it adds no new ones.
TAINT = "startup-taint.cluster-autoscaler.kubernetes.io/allocenv"
MAX_COMMENT_LENGTH = 1500

_UNTESTED = """\
# CAUTION: this script migrates live machines. It has been tested only against stand-ins, not on {system} itself.
# Read it first, and try it on machines that you can afford to disturb."""

_KUBERNETES_NAME = re.compile(r"(\w[\w.-]*/)?\w[\w.-]*", re.ASCII)  # of a node, or NAMESPACE/POD

# The readers name OpenStack servers "NAME (UUID)" and Proxmox guests "qemu/ID (NAME)".
_SERVER_ID = re.compile(r".*\((?P<uuid>[0-9a-f-]{32,36})\)")
_GUEST_ID = re.compile(r"(?P<guest>(qemu|lxc)/\d+) \(.*\)")


def export_commands(plan: Plan, style: str) -> str:
    """Return the plan as text in the given style, wave by wave.

    Raises:
        UserError: the style is not one of `STYLES`, or does not match the plan's system, its moves or its names.
    """
    validate_style(style, plan.format)
    if plan.format == "kubernetes":
        _validate_methods(plan, style)

    title = f"# {one_line(plan.objective)}: {plan.before:.4f} -> {plan.after:.4f} with {len(plan.moves)} moves"
    return "\n".join([title, *STYLES[style](plan)]) + "\n"


def validate_style(style: str, format: str = "") -> None:
    """Raise UserError unless the style exists and suits this snapshot format (empty if unknown)."""
    if style not in STYLES:
        raise UserError(f"--export: expected one of {', '.join(STYLES)}, got {style!r}.")

    # Generic formats can come from any system, and these two styles only need names.
    is_generic_format = format not in ("kubernetes", "openstack", "proxmox", "rvtools")
    if is_generic_format and style in ("openstack", "virtctl"):
        return

    system = style if style in ("openstack", "proxmox") else "kubernetes"
    if format not in ("", system):
        raise UserError(f"--export {style}: expected a snapshot of format {system}, got one of format {format}.")


def commands_file_name(style: str) -> str:
    return f"commands.{style}.txt"


# --- Kubernetes ---


def _validate_methods(plan: Plan, style: str) -> None:
    """Raise UserError unless every move is known to be of the kind that the style makes."""
    for move in plan.moves:
        if move.method != METHODS[style]:
            raise UserError(
                f"--export {style}: expected moves by {METHODS[style]}, but the plan does not say so of "
                f"{one_line(move.vm)}. `allocenv check vm --out FOLDER --export {style}` exports those that are."
            )


def _kubectl_lines(plan: Plan) -> Iterator[str]:
    """Generate a bash script for plain Kubernetes. It needs kubectl and no additional software in the cluster.

    An eviction cannot name a target, and the default scheduler prefers the emptiest node, which works against the plan.
    The script therefore taints all nodes and only admits the replacement to its target, since tolerations are the only
    node constraint that can be added to an existing pod. Pending pods are admitted the same way, so that they cannot
    take each other's room. All scheduler rules and disruption budgets remain in force.

    Source: kubernetes.io/docs/concepts/scheduling-eviction/api-eviction, .../taint-and-toleration, and
    .../workloads/pods ("Pod update and replacement").
    """
    placements = [(entry, entry.pm) for entry in plan.pending if entry.pm is not None]
    reserved_nodes = []
    if plan.room:  # the pods to make room for do not exist yet, so their nodes only stay closed
        reserved_nodes = [node for _, node in placements]
        placements = []

    targets = [move.to_pm for move in plan.moves] + [node for _, node in placements]
    sources = [move.from_pm for move in plan.moves]
    unplaced_pods = [] if plan.room else [entry.vm for entry in plan.pending if entry.pm is None]
    pods = [*(move.vm for move in plan.moves), *(entry.vm for entry, _ in placements), *unplaced_pods]
    _validate_kubernetes_names([*sources, *targets, *plan.emptied, *reserved_nodes, *pods])

    variables = {
        "TAINT": TAINT,
        "PLAN": _plan_id(plan),
        "NODES": shlex.join(sorted({*sources, *targets, *plan.emptied})),
        "EMPTIED": shlex.join(sorted({*plan.emptied, *reserved_nodes})),
        "TARGETS": shlex.join(targets),
        "UNPLACED": shlex.join(unplaced_pods),
        "KEPT": shlex.join([pod for remaining_pods in plan.drain.values() for pod in remaining_pods]),
    }
    template = Path(__file__).with_name("kubectl.sh").read_text("utf-8")
    yield re.sub("@([A-Z]+)@", lambda match: variables[match[1]], template)

    for entry, _ in placements:
        if entry.gang:
            yield _kubectl_step("expect", entry.vm, (), {}, f"no pod is evicted for {entry.gang} without it")
    for move in plan.moves:
        yield _kubectl_step("move", move.vm, (move.from_pm, move.to_pm), move.takes, move.reason)

    # No member of a gang gets its node before the others are let in, and later pods may have an affinity to it.
    has_gang = False
    for entry, node in placements:
        has_gang |= bool(entry.gang)
        yield _kubectl_step("join" if has_gang else "place", entry.vm, (node,), entry.takes, entry.reason)
    if has_gang:
        yield "await_joined"
    yield "finish"


def _validate_kubernetes_names(names: Sequence[str]) -> None:
    """Raise UserError for a name that no API server would accept. In the script it could be an option or a pattern."""
    for name in names:
        if not _KUBERNETES_NAME.fullmatch(name):
            raise UserError(f"--export kubectl: expected names that Kubernetes allows, got {one_line(name)!r}.")


def _kubectl_step(function: str, pod_id: str, nodes: Sequence[str], demand: Mapping[str, int], reason: str) -> str:
    """Return one script line: a call of the shell function with the pod, the nodes and the pod's requests."""
    namespace, _, pod = pod_id.rpartition("/")
    requests = [
        f"{resource}={_quantity(resource, amount)}"
        for resource, amount in demand.items()
        if not resource.startswith("volumes of ")
    ]
    command = shlex.join([function, namespace or "default", pod, *nodes, *requests])
    return f"{command}  # {one_line(reason, MAX_COMMENT_LENGTH)}"


def _virtctl_lines(plan: Plan) -> Iterator[str]:
    def command(move: Move) -> str:
        namespace, _, pod = move.vm.rpartition("/")
        name = move.owner or pod  # a table lists the virtual machines themselves

        options = ["-n", namespace] if namespace else []
        options += ["--addedNodeSelector", f"kubernetes.io/hostname={plan.hostnames.get(move.to_pm, move.to_pm)}"]
        arguments = [*options, "--", name] if name.startswith("-") else [name, *options]
        return shlex.join(["virtctl", "migrate", *arguments])

    yield _UNTESTED.format(system="KubeVirt")
    yield "# NEEDS virtctl, a KubeVirt whose migrations know addedNodeSelector, and VMs that can migrate live."
    yield "# Start each wave when all migrations of the one before have finished."
    yield from _commands_by_wave(plan, command)


def _plan_id(plan: Plan) -> str:
    """Return a short hash of the moves, which distinguishes this plan's Kubernetes objects from other plans'."""
    return hashlib.sha256(repr(plan.moves).encode()).hexdigest()[:8]


def _quantity(resource: str, amount: int) -> str:
    """Format a stored amount as a Kubernetes quantity."""
    if resource == "cpu":
        return f"{amount}m"
    if resource in ("memory", "ephemeral-storage") or resource.startswith("hugepages-"):
        return f"{amount}Mi"
    return str(amount)


# --- OpenStack and Proxmox ---

# Migrations within a wave run in parallel. The next wave waits for them, since it needs the room that they free.
_WAVE_FUNCTIONS = r"""pids=()
start() { "$@" & pids+=("$!"); }
finish() {
  local pid failed=0
  for pid in "${pids[@]}"; do wait "$pid" || failed=1; done
  pids=()
  [ "$failed" = 0 ] || { echo "STOPPED: a migration failed. Make a new plan for what is left." >&2; exit 1; }
}"""

# The client's --wait reports success even if the server did not move, and hangs on paused servers, so we poll instead.
_OPENSTACK_FUNCTIONS = r"""PATIENCE=${PATIENCE:-3600}  # seconds for one migration
nova() { openstack --os-compute-api-version 2.56 server "$@"; }
field() { nova show -f value -c "$2" -- "$1"; }  # after --, a name such as --all is no option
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
  nova migrate $how --host="$2" -- "$1" && await "$1" OS-EXT-STS:task_state '@(None|)' || return 1
  host=$(field "$1" OS-EXT-SRV-ATTR:host) || return 1
  [ "$host" = "$2" ] || { echo "$1 is on ${host:-no known host}, not on $2: its migration failed" >&2; return 1; }
  [ -n "$how" ] || { nova resize confirm -- "$1" && await "$1" status SHUTOFF; }
}"""

# pvesh's exit status is unreliable: it is 0 after a failed migration, and old versions fail on the non-JSON log of a
# migration run by another node. The script therefore checks where the guest ends up.
_PROXMOX_FUNCTIONS = r"""PATIENCE=${PATIENCE:-3600}  # seconds for a migration by HA
status() { pvesh get "/nodes/$2/$1/status/current" --output-format json 2>/dev/null; }
migrate() {  # guest from to
  local how=--online tries=3 output
  [[ $1 != lxc/* ]] || how=--restart  # containers cannot migrate live
  [[ $(status "$1" "$2") != *'"managed":1'* ]] || tries=$((PATIENCE / 5))  # HA is only asked to migrate the guest
  output=$(pvesh create "/nodes/$2/$1/migrate" --target "$3" "$how" 1 ${LOCAL_DISKS:+--with-local-disks 1} 2>&1) ||
    [[ $output == *JSON* ]] || { echo "$1 may not migrate: $output" >&2; return 1; }
  until status "$1" "$3" >/dev/null; do
    [ $((tries--)) -gt 0 ] || { echo "$1 did not get to $3: $output" >&2; return 1; }
    sleep 5
  done
}"""


def _openstack_lines(plan: Plan) -> Iterator[str]:
    def command(move: Move) -> str:
        server = _SERVER_ID.fullmatch(move.vm)
        return shlex.join(["start", "migrate", server["uuid"] if server else move.vm, move.to_pm])

    yield _UNTESTED.format(system="OpenStack")
    yield "# NEEDS bash and the openstack client as an administrator."
    if plan.format == "table":
        yield "# It also needs tables with the names of OpenStack: id is a server or its UUID, pm its host."
    yield _WAVE_FUNCTIONS
    yield _OPENSTACK_FUNCTIONS
    yield from _commands_by_wave(plan, command, end_of_wave="finish")


def _proxmox_lines(plan: Plan) -> Iterator[str]:
    def command(move: Move) -> str:
        match = _GUEST_ID.fullmatch(move.vm)
        guest = match["guest"] if match else f"qemu/{move.vm}"
        return shlex.join(["start", "migrate", guest, move.from_pm, move.to_pm])

    yield _UNTESTED.format(system="Proxmox")
    yield "# NEEDS bash as root on a node of the cluster, and disks on shared storage (else LOCAL_DISKS=1 bash FILE)."
    yield _WAVE_FUNCTIONS
    yield _PROXMOX_FUNCTIONS
    yield from _commands_by_wave(plan, command, end_of_wave="finish")


# --- All styles ---

STYLES: dict[str, Callable[[Plan], Iterator[str]]] = {
    "kubectl": _kubectl_lines,
    "virtctl": _virtctl_lines,
    "openstack": _openstack_lines,
    "proxmox": _proxmox_lines,
}


def _commands_by_wave(plan: Plan, command_fn: Callable[[Move], str], end_of_wave: str = "") -> Iterator[str]:
    """Generate the command of each move, wave by wave, and the line `end_of_wave` after each wave."""
    for wave, moves in groupby(_in_wave_order(plan), key=lambda move: move.wave):
        yield f"# wave {wave}"
        for move in moves:
            if move.from_pm == move.to_pm:
                yield _comment_on_local_move(move)
            else:
                yield f"{command_fn(move)}  # {_comment(move)}"
        if end_of_wave:
            yield end_of_wave


def _in_wave_order(plan: Plan) -> list[Move]:
    return sorted(plan.moves, key=lambda move: (move.wave, move.order))


def _comment(move: Move) -> str:
    return one_line(f"{move.vm} from {move.from_pm}: {move.reason}", MAX_COMMENT_LENGTH)


def _comment_on_local_move(move: Move) -> str:
    cells = f"{cells_text(move.from_cells)} -> {cells_text(move.to_cells)}"
    comment = f"# move {move.order}: {move.vm} stays on {move.to_pm}, cell {cells}: no command for that"
    return one_line(comment, MAX_COMMENT_LENGTH)
