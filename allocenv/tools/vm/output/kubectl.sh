#
# NEEDS bash 4.4 and kubectl; nothing else in the cluster. Rights: to read nodes and the pods of all namespaces, to
#       taint nodes, to evict and patch pods. To foresee whether replacements will be made also: to read Jobs and
#       StatefulSets, and to create pods (as dry runs only). FORESEE=no leaves that out.
# TRY   DRY_RUN=1 CONTEXT=name bash THIS_FILE    asks the server whether each pod may be evicted now; changes nothing
# RUN   CONTEXT=name bash THIS_FILE              name: see kubectl config get-contexts
#
# One pod after the other: when its target has room, a taint closes all nodes to new pods, the pod is evicted, and its
# replacement alone is let onto the target. Then the nodes open again, except those that the plan still needs. Pods that
# wait for room are let in likewise, those of gangs all at once.
# ALL OTHER NEW PODS WAIT until a replacement has its node: seconds, but for those of a
# StatefulSet as long as the old pod takes to end. Budgets are honoured. The script stops at the first surprise, opens
# all nodes at its end, and may be run again. After a kill -9: kubectl taint nodes --all TAINT-
# Its exit status is 0 if all moves are made and the pods that they make room for (or replicas of them) have a node,
# 1 if it stopped or some have none, 2 if pods of the plan are gone that it did not move: then check the plan, 3 if a
# node to drain keeps pods.
set -euo pipefail
: "${CONTEXT:?name the kubectl context that the plan was made for: CONTEXT=name bash $0}"
DRY_RUN=${DRY_RUN:-}
READY=${READY:-300}        # seconds until a target must have room, and until a replacement must be ready
PATIENCE=${PATIENCE:-600}  # seconds to wait for a disruption budget, or for earlier pods of a StatefulSet
REFUSED=${REFUSED:-30}     # seconds that all nodes stay closed for a pod that is refused
PLAN=@PLAN@
TAINT=@TAINT@
NODES=(@NODES@)
EMPTIED=(@EMPTIED@)  # or with room to keep: closed until the end
TARGETS=(@TARGETS@)  # of each step below; closed until their last one
KEPT=(@KEPT@)  # pods that stay on nodes to drain
UNPLACED=(@UNPLACED@)  # pending pods for which the plan has no room
declare -A stood_in  # those of them that have taken the room of a replica
declare -A tried  # in a dry run: where pods would be, and nodes that they would have left
step=0 gone=0 refused=0 waiting=() joined=()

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
  while IFS=' ' read -r name closed; do
    if [[ $name != $1 ]]; then [ -z "$closed" ] || opening+=("$name")
    elif [ -z "$closed" ]; then closing+=("$name"); fi
  done <<<"$all"
  taint "$TAINT=:NoSchedule" "${closing[@]}" && taint "$TAINT:NoSchedule-" "${opening[@]}"
}
close_needed() {  # [node]: only it, emptied nodes, and the targets of later steps stay closed
  # Not by `local IFS`: after a signal, open_all runs with the variables of the function that was interrupted.
  close_nodes "@($(printf '%s|' "${1:-}" "${EMPTIED[@]}" "${TARGETS[@]:step}"))"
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
AMOUNT='  # of a quantity such as 500m or 1Gi, for awk
  function amount(text, unit) { unit = text; gsub(/[0-9.]/, "", unit); return text * scale[unit] }
  BEGIN {
    scale[""] = scale["e"] = 1; scale["m"] = 0.001
    for (i = 1; i <= 5; i++) {
      unit = substr("kMGTP", i, 1)
      scale[unit] = 1000 ^ i; scale[toupper(unit) "i"] = 1024 ^ i
    }
  }'
has_room() {  # node name=amount...: whether the requests of its pods leave that much, those of ending pods included
  k describe node "$1" --show-events=false | awk -v needs="${*:2}" "$AMOUNT"'
    /^[^ ]/ { part = $1 " " $2 }
    /^Non-terminated Pods:/ { free["pods"] -= substr($3, 2); seen = 1 }
    /^ / && part == "Allocatable: " { sub(/:$/, "", $1); free[$1] += amount($2) }
    /^ / && part == "Allocated resources:" && $1 in free { free[$1] -= amount($2) }
    END {
      if (!seen || !("cpu" in free)) exit 1
      for (i = split(needs, need, " "); i; i--) {
        split(need[i], one, "=")
        if (one[1] in free && amount(one[2]) > free[one[1]] + 0.0001) exit 1
      }
    }'
}
accepts() {  # node namespace pod: whether the node is not cordoned and the pod tolerates its taints
  local each="{.key}|{.value}|{.effect}|{.operator}{'\n'}{end}"
  { k get pod -n "$2" "$3" -o jsonpath="{range .spec.tolerations[*]}pod|$each" &&
    k get node "$1" -o jsonpath="{.spec.unschedulable}{'\n'}{range .spec.taints[*]}node|$each"
  } | awk -F'|' -v node="$1" -v own="$TAINT" '
    $1 == "true" { print node " is cordoned; make a new plan"; exit 1 }
    $1 == "pod" { key[NR] = $2; value[NR] = $3; effect[NR] = $4; any[NR] = $5 == "Exists" }
    $1 == "node" && $2 != own && $4 != "PreferNoSchedule" {
      for (i in key)
        if ((key[i] == $2 || !key[i]) && (any[i] || value[i] == $3) && (effect[i] == $4 || !effect[i])) next
      print node " has the taint " $2; exit 1
    }'
}
will_return() {  # namespace pod: whether its controller will make the same pod again, and the server admit it
  local output kind name revision limit failed policy owner='{.metadata.ownerReferences[0]'
  [ "${FORESEE:-}" != no ] || return 0
  output=$(k get pod -n "$1" "$2" -o jsonpath="$owner.kind} $owner.name} {.metadata.labels.controller-revision-hash}") ||
    return 1
  read -r kind name revision <<<"$output"
  if [ "$kind" = StatefulSet ]; then
    output=$(k get statefulset -n "$1" "$name" -o jsonpath='{.status.updateRevision}') || return 1
    [ "$output" = "$revision" ] || { echo "its StatefulSet has another template by now"; return 1; }
  elif [ "$kind" = Job ]; then
    policy="{.spec.podFailurePolicy.rules[?(@.action=='Ignore')]}"
    output=$(k get job -n "$1" "$name" -o jsonpath="{.spec.backoffLimit}|{.status.failed}|$policy") || return 1
    IFS='|' read -r limit failed policy <<<"$output"
    [[ $policy == *DisruptionTarget* || ${failed:-0} -lt $limit ]] ||
      { echo "its Job would fail for good (backoffLimit)"; return 1; }
  fi
  # Admission comes before the check for a name that exists. A quota that is just full has room once the pod has ended.
  output=$(k get pod -n "$1" "$2" -o json | k create --raw "/api/v1/namespaces/$1/pods?dryRun=All" -f - 2>&1) ||
    [[ $output == *@(AlreadyExists|is invalid)* ]] || awk "$AMOUNT"'
      split($0, part, /, (used|limited): /) == 3 {
        split(part[3], limited, /[=,]/); fits = 1
        for (i = split(part[2], used, /[=,]/); i > 0; i -= 2) if (amount(used[i]) > amount(limited[i])) fits = 0
      }
      END { exit !fits }' <<<"$output" || { echo "a copy of it is not admitted: $output"; return 1; }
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
ending_on() {  # node: the pods that are being deleted there
  k get pods -A --field-selector "spec.nodeName=$1" \
    -o jsonpath='{.items[?(@.metadata.deletionTimestamp)].metadata.name}'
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
  local ns=$1 pod from=$3 to=$4 key made uid owner kind node until output last_output= before
  step=$((step + 1)) key=$PLAN-$(cksum <<<"$2" | cut -d' ' -f1)
  output=$(let_in_before "$ns" "$key") || stop "the pods of $ns cannot be read"
  read -r made pod <<<"$output"
  pod=${pod:-$2} key=$key-$step
  [ "${made:-0}" -le $step ] || { echo "moved on already: $ns/$pod"; return; }
  find_pod "$ns" "$pod" || { [ -n "$DRY_RUN" ] || stop_gone; return 0; }
  [ -z "$DRY_RUN" ] || node=${tried[$ns/$pod]:-$node}
  if [ "$node" = "$to" ]; then
    until=$((SECONDS + READY))
    until [[ $(family "$ns" "$owner") == *"|$pod|$to|True"* ]]; do
      [[ $SECONDS -lt $until && -z $DRY_RUN ]] || { refuse "$ns/$pod is on $to, but not ready"; return; }
      sleep 2
    done
    echo "there already: $ns/$pod on $to"
    return
  fi
  [ "$node" = "$from" ] || { refuse "$ns/$pod is on ${node:-no node}, not on $from; make a new plan"; return; }
  tried[$ns/$pod]=$to tried[$from]=left
  output=$(let_in "$ns" "$pod" "$key" --dry-run=server) || { refuse "$ns/$pod may not be patched: $output"; return; }
  until=$((SECONDS + PATIENCE))
  while :; do
    output=$(accepts "$to" "$ns" "$pod" && will_return "$ns" "$pod") ||
      { refuse "$ns/$pod stays: ${output:-see the error above}"; return; }
    if output=$(has_its_turn "$ns" "$pod" "$owner" "$kind" && evict "$ns" "$pod" "$uid" '?dryRun=All'); then
      if [ -n "$DRY_RUN" ]; then  # room that an earlier move would make cannot be tried
        [ -n "${tried[$to]:-}" ] || has_room "$to" "${@:5}" || { refuse "$to has no room for $ns/$pod"; return; }
        echo "may be evicted: $ns/$pod"
        return
      fi
      await_room "$to" "${@:5}" || stop "$ns/$pod was not evicted: $to has no room for it; make a new plan"
      reserve "$to" "$key" || stop "$ns/$pod was not evicted: the nodes could not be closed"
      before=$(family "$ns" "$owner" | cut -d'|' -f1) || stop "the pods of $ns cannot be read"
      if output=$(evict "$ns" "$pod" "$uid") || was_evicted "$ns" "$pod" "$uid"; then break; fi
      close_needed "$to" || stop "the nodes could not be opened again"  # while the budget is waited for
    fi
    [[ $output == *@(disruption budget|StatefulSet would wait)* && $SECONDS -lt $until && -z $DRY_RUN ]] ||
      { refuse "$ns/$pod may not be evicted: $output"; return; }
    [ "$output" = "$last_output" ] || echo "waiting: $ns/$pod: $output"
    last_output=$output
    sleep 2
  done
  echo "evicted: $ns/$pod"
  steer_replacement
}
steer_replacement() {  # with the variables of move
  local all name ready is_in= is_open= until=$((SECONDS + READY)) since=$SECONDS
  while :; do
    all=$(family "$ns" "$owner") || since=$SECONDS
    IFS='|' read -r _ name node ready <<<"$(grep -vF -- "$before" <<<"$all")"
    # The old pod may be in the way until it has ended, by a quota or by its anti-affinity.
    [[ $all != *"$uid|"* ]] || since=$SECONDS
    if [ -n "$node" ]; then
      [ "$node" = "$to" ] || stop "the replacement of $ns/$pod went to $node, not to $to; make a new plan"
      [ -n "$is_open" ] || { close_needed && is_open=1; } || stop "the nodes could not be opened again"
      [ "$ready" != True ] || break
    elif [ -n "$name" ] && [ -z "$is_in" ]; then
      ! let_in "$ns" "$name" "$key" >/dev/null || is_in=1 since=$SECONDS
    elif ((SECONDS > since + REFUSED || SECONDS >= until)); then
      [ -n "$name" ] || stop "NO REPLACEMENT of $ns/$pod was made so far; see kubectl get events -n $ns"
      stop "the scheduler keeps the replacement of $ns/$pod off $to: $(why_pending "$ns" "$name")"
    fi
    [ $SECONDS -lt $until ] || stop "the replacement of $ns/$pod is not ready after $READY s: ${name:-none was made}"
    sleep 0.5
  done
  echo "moved: $ns/$pod -> $to as $name"
}
has_twin() {  # with the variables of place: whether a replica that had no place in the plan is on the node instead
  local name on
  [ -n "$owner" ] || return 1
  while IFS='|' read -r _ name on _; do
    [[ $on = "$to" && " ${UNPLACED[*]} " == *" $ns/$name "* && -z ${stood_in[$ns/$name]:-} ]] || continue
    stood_in[$ns/$name]=1
    echo "has a node now: $ns/$name on $to, in place of its replica $pod"
    return
  done < <(family "$ns" "$owner")
  return 1
}
place() {  # namespace pod node name=amount...: let a pending pod onto its node
  local ns=$1 pod=$2 to=$3 uid owner kind node until since output is_free=
  step=$((step + 1))
  find_pod "$ns" "$pod" || return 0
  [ -z "$node" ] || { echo "has a node already: $ns/$pod on $node"; return; }
  output=$(let_in "$ns" "$pod" "$uid" --dry-run=server) || { refuse "$ns/$pod may not be patched: $output"; return; }
  [ -z "$DRY_RUN" ] || { echo "may be let in: $ns/$pod"; return; }
  # The taints cannot hold back pods that tolerate them all: this pod or a twin may take the room at any time.
  until=$((SECONDS + READY))
  while [[ -z $node && -n $uid && $SECONDS -le $until ]]; do
    if has_room "$to" "${@:4}"; then is_free=1; break; fi
    ! has_twin || return 0
    sleep 2
    find_pod "$ns" "$pod" || true
  done
  if [ -n "$is_free" ]; then
    reserve "$to" "$uid" || stop "the nodes could not be closed"
    output=$(let_in "$ns" "$pod" "$uid") || stop "$ns/$pod may not be patched: $output"
    until=$((SECONDS + READY)) since=$SECONDS
    while find_pod "$ns" "$pod" && [ -z "$node" ] && ((SECONDS < until && SECONDS <= since + REFUSED)); do
      [ -z "$(ending_on "$to")" ] || since=$SECONDS  # a pod that ends there may still hold a port
      sleep 0.5
    done
    [[ -n $node || -z $uid ]] || echo "the scheduler keeps $ns/$pod off $to: $(why_pending "$ns" "$pod")"
    close_needed || stop "the nodes could not be opened again"
  fi
  if [ -n "$node" ]; then echo "has a node now: $ns/$pod on $node"
  elif [ -n "$uid" ] && ! has_twin; then waiting+=("$ns/$pod"); fi
}
expect() {  # namespace pod: a member of a gang, which cannot start without it
  local uid owner kind node
  [ -n "$DRY_RUN" ] || find_pod "$1" "$2" || stop_gone
}
join() {  # namespace pod node name=amount...: like place, but the pod gets its node only together with the next ones
  local ns=$1 pod=$2 to=$3 uid owner kind node output key
  step=$((step + 1)) key=$PLAN-$(cksum <<<"$to" | cut -d' ' -f1)
  find_pod "$ns" "$pod" || return 0
  [ -z "$node" ] || { echo "has a node already: $ns/$pod on $node"; return; }
  output=$(let_in "$ns" "$pod" "$key" --dry-run=server) || { refuse "$ns/$pod may not be patched: $output"; return; }
  [ -z "$DRY_RUN" ] || { echo "may be let in: $ns/$pod"; return; }
  await_room "$to" "${@:4}" || stop "the moves are made, but $to has no room for $ns/$pod; make a new plan"
  joined+=("$ns $pod $to $key")
}
await_joined() {  # let in all pods that have joined, and wait for their nodes
  local entry ns pod to key uid owner kind node output until since
  [ ${#joined[@]} != 0 ] || return 0
  close_nodes '*' || stop "the nodes could not be closed"
  for entry in "${joined[@]}"; do
    read -r ns pod to key <<<"$entry"
    taint "$TAINT=$key:NoSchedule" "$to" || stop "the nodes could not be closed"
    output=$(let_in "$ns" "$pod" "$key") || stop "$ns/$pod may not be patched: $output"
  done
  until=$((SECONDS + READY)) since=$SECONDS
  for entry in "${joined[@]}"; do
    read -r ns pod to key <<<"$entry"
    while find_pod "$ns" "$pod" && [ -z "$node" ] && ((SECONDS < until && SECONDS <= since + REFUSED)); do
      [ -z "$(ending_on "$to")" ] || since=$SECONDS
      sleep 0.5
    done
    if [ -n "$node" ]; then echo "has a node now: $ns/$pod on $node"
    elif [ -n "$uid" ]; then
      echo "the scheduler keeps $ns/$pod off $to: $(why_pending "$ns" "$pod")"
      waiting+=("$ns/$pod")
    fi
  done
  close_needed || stop "the nodes could not be opened again"
}
stop_gone() {
  echo "STOPPED: a pod of the plan is gone, and its replacement may be anywhere or missing. Take a new snapshot, then" \
    "make a new plan, or: allocenv check vm --plan plan.json --input SNAPSHOT --out FOLDER --export kubectl" >&2
  exit 2
}
finish() {
  if [ -n "$DRY_RUN" ]; then
    echo "$refused refused, $gone gone; nothing was changed."
    exit $((refused + gone > 0))
  fi
  [ ${#waiting[@]} = 0 ] || stop "the moves are made, but these pods still wait for a node: ${waiting[*]}"
  [ $gone = 0 ] || stop_gone
  local node ending until=$((SECONDS + READY))
  for node in "${EMPTIED[@]}"; do
    until ending=$(ending_on "$node") && [ -z "$ending" ]; do
      [ $SECONDS -lt $until ] || stop "the moves are made, but pods have not ended on $node yet: $ending"
      sleep 1
    done
  done
  [ ${#KEPT[@]} = 0 ] || { echo "NOT DRAINED: the moves are made, but these pods stay: ${KEPT[*]}" >&2; exit 3; }
  echo "All moves are made."
}

known=$(nodes) || stop "the cluster of context $CONTEXT does not answer"
for node in "${NODES[@]}"; do
  cut -d' ' -f1 <<<"$known" | grep -xF -- "$node" >/dev/null ||
    stop "the cluster of context $CONTEXT has no node $node: another cluster, or make a new plan"
done
[[ $known != *" closed"* ]] ||
  stop "another plan is running, or was killed. If it was: kubectl --context $CONTEXT taint nodes --all $TAINT-"
ending_on none >/dev/null || stop "the room on nodes is not known without the right to list the pods of all namespaces"
if [ -z "$DRY_RUN" ]; then
  trap open_all EXIT
  trap 'echo "STOPPED: interrupted" >&2 || true; exit 130' INT TERM HUP
  close_needed || stop "nodes could not be closed to new pods"
fi
