"""Export of plans as commands or manifests for the system that runs the VMs or pods.

| style | for | output |
|---|---|---|
| `kubectl` | pods | a script that evicts them one by one and steers their successors |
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
from shlex import quote
from typing import Any

from allocenv.core.files import one_line
from allocenv.problems.vm.cluster import cells_text
from allocenv.problems.vm.plan.steps import Move, Plan

# KubeVirt names the pod of a virtual machine after it: virt-launcher-<name>-<five characters>.
_LAUNCHER = re.compile(r"virt-launcher-(?P<name>.+)-[a-z0-9]{5}")

# How our readers name servers of OpenStack, NAME (UUID), and guests of Proxmox, qemu/ID (NAME).
_SERVER = re.compile(r".*\((?P<uuid>[0-9a-f-]{32,36})\)")
_GUEST = re.compile(r"(?P<guest>(qemu|lxc)/\d+) \(.*\)")

# The cluster autoscaler treats nodes with this taint prefix as about to become free, so it adds no new ones.
TAINT = "startup-taint.cluster-autoscaler.kubernetes.io/allocenv"

_SCRIPT = r"""#
# NEEDS bash 4.4 and kubectl, with the right to taint nodes, to evict and to patch pods; nothing else in the cluster.
# TRY   DRY_RUN=1 CONTEXT=name bash THIS_FILE    asks the server whether each pod may be evicted now; changes nothing
# RUN   CONTEXT=name bash THIS_FILE              name: see kubectl config get-contexts
#
# One pod after the other: when its target has room, a taint closes all nodes to new pods, the pod is evicted, and its
# successor alone is let onto the target. Then the nodes open again, except those that the plan still needs. Pods that
# wait for room are let in likewise. ALL OTHER NEW PODS WAIT until a successor has its node: seconds, but for those of a
# StatefulSet as long as the old pod takes to end. Budgets are honoured. The script stops at the first surprise, opens
# all nodes at its end, and may be run again. After a kill -9: kubectl taint nodes --all TAINT-
# Its exit status is 0 if all moves are made and the pods that they make room for have a node, 1 if it stopped or some
# have none, 2 if pods of the plan are gone that it did not move: then check the plan.
set -euo pipefail
: "${CONTEXT:?name the kubectl context that the plan was made for: CONTEXT=name bash $0}"
DRY_RUN=${DRY_RUN:-}
READY=${READY:-300}        # seconds until a target must have room, and until a successor must be ready
PATIENCE=${PATIENCE:-600}  # seconds to wait for a disruption budget, or for earlier pods of a StatefulSet
REFUSED=${REFUSED:-30}     # seconds that all nodes stay closed for a pod that the scheduler refuses
PLAN=@PLAN@
TAINT=@TAINT@
NODES=(@NODES@)
EMPTIED=(@EMPTIED@)  # or with room to keep: closed until the end
TARGETS=(@TARGETS@)  # of each step below; closed until their last one
declare -A tried  # where pods would be in a dry run
step=0 gone=0 refused=0 waiting=()

k() { kubectl --context "$CONTEXT" --request-timeout=20s "$@"; }
stop() { echo "STOPPED: $*" >&2; exit 1; }
refuse() { [ -n "$DRY_RUN" ] || stop "$*"; echo "REFUSED: $*"; refused=$((refused + 1)); }
nodes() {  # "name" or "name closed" of each
  local mark="{{range .spec.taints}}{{if eq .key \"$TAINT\"}} closed{{end}}{{end}}"
  k get nodes -o go-template="{{range .items}}{{.metadata.name}}$mark{{\"\\n\"}}{{end}}"
}
taint() {  # taint node...: ten nodes a process, since kubectl slows down to five requests a second after that
  [ $# = 1 ] || printf '%s\n' "${@:2}" | CONTEXT=$CONTEXT xargs -n 10 -P 8 \
    sh -c 'kubectl --context "$CONTEXT" --request-timeout=20s taint nodes --overwrite "$@" "$0"' "$1" >/dev/null
}
close_nodes() {  # pattern: nodes that match it take no new pods from now on, all others do
  local all name closed closing=() opening=()
  all=$(nodes) || return 1
  while read -r name closed; do
    if [[ $name != $1 ]]; then [ -z "$closed" ] || opening+=("$name")
    elif [ -z "$closed" ]; then closing+=("$name"); fi
  done <<<"$all"
  taint "$TAINT=:NoSchedule" "${closing[@]}" && taint "$TAINT:NoSchedule-" "${opening[@]}"
}
close_needed() {  # [node]: only it, emptied nodes, and the targets of later steps stay closed
  local IFS='|'
  close_nodes "@(${1:-}|${EMPTIED[*]}|${TARGETS[*]:step})"
}
open_all() {
  trap '' INT TERM HUP
  for _ in 1 2 3 4 5 6; do close_nodes '@()' && return; sleep 5; done
  echo "NODES ARE STILL CLOSED to new pods. Open them: kubectl --context $CONTEXT taint nodes --all $TAINT-" >&2
  exit 1
}
reserve() {  # node key: close all nodes; this one takes pods that are let in with the key
  close_nodes '*' && taint "$TAINT=$2:NoSchedule" "$1"
}
let_in() {  # namespace pod key [option]
  k patch pod -n "$1" "$2" --type=json ${4:+"$4"} -p "[{\"op\": \"add\", \"path\": \"/spec/tolerations/-\",
    \"value\": {\"key\": \"$TAINT\", \"value\": \"$3\", \"effect\": \"NoSchedule\"}}]" 2>&1
}
has_room() {  # node name=amount...: whether the requests of its pods leave that much, those of ending pods included
  k describe node "$1" --show-events=false | awk -v needs="${*:2}" '
    function amount(text, unit) { unit = text; gsub(/[0-9.]/, "", unit); return text * scale[unit] }
    BEGIN {
      scale[""] = scale["e"] = 1; scale["m"] = 0.001
      for (i = 1; i <= 5; i++) {
        unit = substr("kMGTP", i, 1)
        scale[unit] = 1000 ^ i; scale[toupper(unit) "i"] = 1024 ^ i
      }
    }
    /^[^ ]/ { part = $1 " " $2 }
    /^Non-terminated Pods:/ { free["pods"] -= substr($3, 2) }
    /^ / && part == "Allocatable: " { sub(/:$/, "", $1); free[$1] += amount($2) }
    /^ / && part == "Allocated resources:" && $1 in free { free[$1] -= amount($2) }
    END {
      if (!("cpu" in free)) exit 1
      for (i = split(needs, need, " "); i; i--) {
        split(need[i], one, "=")
        if (one[1] in free && amount(one[2]) > free[one[1]] + 0.0001) exit 1
      }
    }'
}
takes_pods() {  # node: whether it is neither cordoned, nor ill, nor about to be removed
  local marks ill='node.kubernetes.io/@(not-ready|unreachable|disk-pressure|pid-pressure|network-unavailable)'
  marks=$(k get node "$1" -o jsonpath='{.spec.unschedulable} {.spec.taints[*].key}') &&
    [[ " $marks " != *" "@(true|$ill|karpenter.sh/disrupted|ToBeDeletedByClusterAutoscaler)" "* ]]
}
await_room() {  # node name=amount...
  local until=$((SECONDS + READY))
  until has_room "$@"; do [ $SECONDS -lt $until ] || return 1; sleep 2; done
}
evict() {  # namespace pod uid [query]
  k create --raw "/api/v1/namespaces/$1/pods/$2/eviction${4:-}" -f - 2>&1 <<END
{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"namespace": "$1", "name": "$2"},
 "deleteOptions": {"preconditions": {"uid": "$3"}}}
END
}
was_evicted() {  # namespace pod uid: an eviction whose answer is lost may have succeeded
  local now
  now=$(k get pod -n "$1" "$2" --ignore-not-found -o jsonpath='{.metadata.uid}{.metadata.deletionTimestamp}') ||
    stop "it is not known whether $1/$2 was evicted: the server does not answer"
  [ "$now" != "$3" ]
}
family() {  # namespace owner: "uid name node ready" of each of its pods
  local pod='{.metadata.ownerReferences[0].uid}|{.metadata.uid}|{.metadata.name}|{.spec.nodeName}'
  k get pods -n "$1" -o jsonpath="{range .items[*]}$pod|{.status.conditions[?(@.type=='Ready')].status}{'\n'}{end}" |
    awk -F'|' -v owner="$2" '$1 == owner {print $2 "|" $3 "|" $4 "|" $5}'
}
has_its_turn() {  # namespace pod owner kind: a StatefulSet replaces a pod only while all before it are ready
  [ "$4" != StatefulSet ] || family "$1" "$3" | awk -F'|' -v own="${2##*-}" '
    { number = $2; sub(/.*-/, "", number) }
    number + 0 < own + 0 && $4 != "True" { print $2 " is not ready, so its StatefulSet would wait"; waits = 1 }
    END { exit waits }'
}
let_in_before() {  # namespace key: "step name" of the pod that was let in with key-step, by this run or an earlier one
  local pod="{.metadata.deletionTimestamp}{.spec.tolerations[?(@.key=='$TAINT')].value} {.metadata.name}"
  k get pods -n "$1" -o jsonpath="{range .items[*]}$pod{'\n'}{end}" | sed -n "s/^$2-//p"
}
why_pending() {  # namespace pod
  k get pod -n "$1" "$2" -o jsonpath="{.status.conditions[?(@.type=='PodScheduled')].message}"
}
find_pod() {  # namespace pod: set uid, owner, kind and node; fail if it is gone
  local found owners='{.metadata.ownerReferences[0].uid}|{.metadata.ownerReferences[0].kind}'
  found=$(k get pod -n "$1" "$2" --ignore-not-found -o jsonpath="{.metadata.uid}|$owners|{.spec.nodeName}") ||
    stop "$1/$2 cannot be read"
  IFS='|' read -r uid owner kind node <<<"$found"
  [ -n "$uid" ] || { echo "gone, replaced or deleted since the plan was made: $1/$2"; gone=$((gone + 1)); return 1; }
}
move() {  # namespace pod from to name=amount...
  local ns=$1 pod from=$3 to=$4 key made uid owner kind node until said before
  step=$((step + 1)) key=$PLAN-$(cksum <<<"$2" | cut -d' ' -f1)
  said=$(let_in_before "$ns" "$key") || stop "the pods of $ns cannot be read"
  read -r made pod <<<"$said"
  pod=${pod:-$2} key=$key-$step
  [ "${made:-0}" -le $step ] || { echo "moved on already: $ns/$pod"; return; }
  find_pod "$ns" "$pod" || return 0
  [ -z "$DRY_RUN" ] || node=${tried[$ns/$pod]:-$node}
  [ "$node" != "$to" ] || { echo "there already: $ns/$pod on $to"; return; }
  [ "$node" = "$from" ] || { refuse "$ns/$pod is on ${node:-no node}, not on $from; make a new plan"; return; }
  tried[$ns/$pod]=$to
  said=$(let_in "$ns" "$pod" "$key" --dry-run=server) || { refuse "$ns/$pod may not be patched: $said"; return; }
  until=$((SECONDS + PATIENCE))
  while :; do
    takes_pods "$to" || { refuse "$ns/$pod was not evicted: $to is cordoned or not ready; make a new plan"; return; }
    if said=$(has_its_turn "$ns" "$pod" "$owner" "$kind" && evict "$ns" "$pod" "$uid" '?dryRun=All'); then
      [ -z "$DRY_RUN" ] || { echo "may be evicted: $ns/$pod"; return; }
      await_room "$to" "${@:5}" || stop "$ns/$pod was not evicted: $to has no room for it; make a new plan"
      reserve "$to" "$key" || stop "$ns/$pod was not evicted: the nodes could not be closed"
      before=$(family "$ns" "$owner" | cut -d'|' -f1) || stop "the pods of $ns cannot be read"
      if said=$(evict "$ns" "$pod" "$uid") || was_evicted "$ns" "$pod" "$uid"; then break; fi
      close_needed "$to" || stop "the nodes could not be opened again"  # while the budget is waited for
    fi
    [[ $said == *@(disruption budget|StatefulSet would wait)* && $SECONDS -lt $until && -z $DRY_RUN ]] ||
      { refuse "$ns/$pod may not be evicted: $said"; return; }
    sleep 2
  done
  steer_successor
}
steer_successor() {  # with the variables of move
  local all name ready is_in= is_open= until=$((SECONDS + READY)) since=$SECONDS
  while :; do
    all=$(family "$ns" "$owner" || true)
    IFS='|' read -r _ name node ready <<<"$(grep -vF -- "$before" <<<"$all")"
    # The old pod may be in the way until it has ended, by a quota or by its anti-affinity.
    [[ -n $all && $all != *"$uid|"* && -n $is_in ]] || since=$SECONDS
    if [ -n "$node" ]; then
      [ "$node" = "$to" ] || stop "the successor of $ns/$pod went to $node, not to $to; make a new plan"
      [ -n "$is_open" ] || { close_needed && is_open=1; } || stop "the nodes could not be opened again"
      [ "$ready" != True ] || break
    elif [ -n "$name" ] && [ -z "$is_in" ]; then
      ! let_in "$ns" "$name" "$key" >/dev/null || is_in=1
    elif [ $SECONDS -gt $((since + REFUSED)) ]; then
      stop "the scheduler keeps the successor of $ns/$pod off $to: $(why_pending "$ns" "$name")"
    fi
    [ $SECONDS -lt $until ] || stop "the successor of $ns/$pod is not ready after $READY s: ${name:-none was made}"
    sleep 0.5
  done
  echo "moved: $ns/$pod -> $to as $name"
}
place() {  # namespace pod node name=amount...: let a pod that waits onto its node
  local ns=$1 pod=$2 to=$3 uid owner kind node until since said
  step=$((step + 1))
  find_pod "$ns" "$pod" || return 0
  [ -z "$node" ] || { echo "has a node already: $ns/$pod on $node"; return; }
  said=$(let_in "$ns" "$pod" "$uid" --dry-run=server) || { refuse "$ns/$pod may not be patched: $said"; return; }
  [ -z "$DRY_RUN" ] || { echo "may be let in: $ns/$pod"; return; }
  if await_room "$to" "${@:4}"; then
    reserve "$to" "$uid" || stop "the nodes could not be closed"
    said=$(let_in "$ns" "$pod" "$uid") || stop "$ns/$pod may not be patched: $said"
    until=$((SECONDS + READY)) since=$SECONDS
    while find_pod "$ns" "$pod" && [ -z "$node" ] && ((SECONDS < until && SECONDS <= since + REFUSED)); do
      said=$(k get pods -A --field-selector "spec.nodeName=$to" -o jsonpath='{..deletionTimestamp}' || true)
      [ -z "$said" ] || since=$SECONDS  # a pod that ends there may still hold a port
      sleep 0.5
    done
    [[ -n $node || -z $uid ]] || echo "the scheduler keeps $ns/$pod off $to: $(why_pending "$ns" "$pod")"
    close_needed || stop "the nodes could not be opened again"
  fi
  if [ -n "$node" ]; then echo "has a node now: $ns/$pod on $node"; elif [ -n "$uid" ]; then waiting+=("$ns/$pod"); fi
}
finish() {
  if [ -n "$DRY_RUN" ]; then
    echo "$refused refused, $gone gone; nothing was changed."
    exit $((refused + gone > 0))
  fi
  [ ${#waiting[@]} = 0 ] || stop "the moves are made, but these pods still wait for a node: ${waiting[*]}"
  [ $gone = 0 ] || {
    echo "NOT KNOWN whether all moves are made. Pods that are gone: $gone; their successors may be on any node." \
      "Take a new snapshot and check: allocenv plan vm --check plan.json --input SNAPSHOT" >&2
    exit 2
  }
  echo "All moves are made."
}

known=$(nodes) || stop "the cluster of context $CONTEXT does not answer"
for node in "${NODES[@]}"; do
  cut -d' ' -f1 <<<"$known" | grep -xF -- "$node" >/dev/null ||
    stop "the cluster of context $CONTEXT has no node $node: another cluster, or make a new plan"
done
if [ -z "$DRY_RUN" ]; then
  trap open_all EXIT
  trap 'exit 130' INT TERM HUP
  close_needed || stop "nodes could not be closed to new pods"
fi
"""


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
    }
    parts = {"TAINT": TAINT, "PLAN": _digest(plan)}
    parts |= {name: " ".join(map(quote, nodes)) for name, nodes in lists.items()}
    yield re.sub("@([A-Z]+)@", lambda found: parts[found[1]], _SCRIPT)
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
