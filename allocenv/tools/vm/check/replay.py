"""Replaying a plan on a newer snapshot to find which moves are done, which still hold, and what is left to do."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import cells_text, singular
from allocenv.problems.vm.mutable_cluster import (
    ALREADY_THERE,
    HOST_DISABLED,
    LEGAL,
    NOT_MOVABLE,
    NOT_PERMITTED,
    MutableCluster,
    Obstacle,
)
from allocenv.problems.vm.pending import is_placeholder, place_waiting_last
from allocenv.problems.vm.readers.pinning import POD_NOT_READY
from allocenv.problems.vm.reward.objective import CompiledObjective, Objective, compile_objective
from allocenv.tools.vm.plan.assembly import make_plan
from allocenv.tools.vm.plan.document import REPAIR_PREFIX, Move, Pending, Plan
from allocenv.tools.vm.plan.gpus import gpu_change
from allocenv.tools.vm.plan.transfers import Transfer, drop_useless
from allocenv.tools.vm.plan.violations import find_violations
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.drain import remaining_vms
from allocenv.tools.vm.search.gangs import keep_startable
from allocenv.tools.vm.search.gpu_models import SEE_SWITCH, keep_gpu_models, other_model_mask
from allocenv.tools.vm.search.repair import with_real_limits
from allocenv.tools.vm.search.scenarios import close_machines, evacuate, prepare_for_objective
from allocenv.utils.errors import InputError, UserError

# Move statuses, in addition to those in `placement.py`.
DONE = "done"
VM_GONE = "VM gone"
VM_ELSEWHERE = "VM elsewhere"
VM_CHANGED = "VM changed"
NOT_READY = "not ready"
HOST_GONE = "host gone"
NOT_NEEDED = "no longer needed"

NO_MACHINE = ""  # the location of a pending VM


class MoveCheck(NamedTuple):
    """The result of checking one move of a plan."""

    move: Move  # as planned
    status: str  # LEGAL, or why it was skipped
    detail: str  # a sentence for the operator; empty if it is legal

    @property
    def legal(self) -> bool:
        """Whether the move can still be made."""
        return self.status == LEGAL

    @property
    def done(self) -> bool:
        """Whether the move has been made already."""
        return self.status in (DONE, ALREADY_THERE)


def check_plan(plan: Plan, snapshot: Cluster, seconds: float = 0.0) -> tuple[list[MoveCheck], Plan]:
    """Replay the plan on a newer snapshot.

    - A move is done if its VM is at the planned target, or if a new pod from the same controller is there instead (an
      evicted pod comes back under a new name).
    - It is no longer needed if its VM was deleted or has already left the machine being drained.
    - It fails if its VM is missing, is not at the planned source or needs a different number of cells; if the target is
      missing or inactive; or if the move is illegal when its turn comes.

    Args:
        seconds: the time limit for planning extra moves for VMs left on drained machines; 0 skips that search.

    Returns:
        The result for each move, and a plan with the remaining moves that are still useful.

    Raises:
        InputError: the objective of the plan does not apply to this cluster.
    """
    snapshot = with_real_limits(keep_gpu_models(snapshot))
    replay = _Replay(plan, snapshot)
    checks = [replay.check_move(position) for position in range(len(plan.moves))]
    still_pending = replay.place_pending_vms()

    legal_moves = {replay.cluster.vm_index[check.move.vm]: check.move for check in checks if check.legal}
    repair_reasons = {}
    if find_violations(replay.current):
        repair_reasons = {vm: move.reason for vm, move in legal_moves.items() if move.reason.startswith(REPAIR_PREFIX)}

    transfers = replay.useful_transfers(legal_moves, repair_reasons)
    if seconds and plan.drain:
        transfers += plan_snapshot(
            snapshot.after_moves(transfers), PlanRequest(drain_pms=list(plan.drain)), seconds=seconds
        ).moves

    remainder = make_plan(
        replay.cluster,
        replay.compiled_objective,
        plan.objective,
        transfers,
        found_by=plan.found_by,
        wave_cap=plan.wave_cap,
        host_cap=plan.host_cap,
        drain=plan.drain,
        repair_reasons=repair_reasons,
    )
    default_reason = "found no room elsewhere in time" if seconds else "is not moved by the plan"
    remainder = replace(
        remainder,
        pending=(*remainder.pending, *still_pending),
        drain=remaining_vms(replay.cluster, plan.drain, transfers, snapshot.active, default_reason),
        allow=plan.allow,
        room=plan.room,
        avoid=plan.avoid,
        gpus=gpu_change(snapshot, replay.cluster, transfers, plan.drain),
    )
    return checks, remainder


def vm_locations(snapshot: Cluster) -> dict[str, str]:
    """Map each VM id to its machine id, or to `NO_MACHINE` if the VM is pending."""
    return snapshot.machines_by_vm(snapshot.bin_of) | {entry.vm.id: NO_MACHINE for entry in snapshot.waiting}


class _Replay:
    """A plan that is being replayed on a newer snapshot, and the transfers made so far."""

    def __init__(self, plan: Plan, snapshot: Cluster) -> None:
        self.plan = plan
        self.snapshot = snapshot
        try:
            if plan.drain:
                self.cluster = close_machines(snapshot, plan.drain)
            else:
                self.cluster = prepare_for_objective(snapshot, plan.objective)
            self.compiled_objective = _compile_objective(self.cluster, plan.objective)
        except UserError as error:
            raise InputError(snapshot.source, "objective of the plan", plan.objective, str(error)) from None

        self.locations = vm_locations(snapshot)
        self.replacements = _match_replacements(plan, snapshot, self.locations)
        self.pm_index = {name: pm for pm, name in enumerate(self.cluster.pm_ids)}
        self.current = MutableCluster(self.cluster, self.compiled_objective)
        self.transfers: list[Transfer] = []

    def check_move(self, position: int) -> MoveCheck:
        """Make a move of the plan if it is still legal, and return its status."""
        move = self.plan.moves[position]
        if self.locations.get(move.vm) == NO_MACHINE:
            obstacle = Obstacle(VM_ELSEWHERE, f"{move.vm} is pending, the plan found it on {move.from_pm}")
        elif move.vm not in self.cluster.vm_index:
            obstacle = self._explain_missing_vm(move, self.plan.moves[position:])
        elif move.to_pm not in self.pm_index:
            obstacle = Obstacle(HOST_GONE, f"{move.to_pm} is not in {self.cluster.source}")
        elif (refusal := self._try_move(move)) is not None:
            obstacle = refusal
        else:
            return MoveCheck(move, LEGAL, "")

        status, detail = obstacle
        current_id = self.replacements.get(move.vm, move.vm)
        if status in (VM_GONE, VM_ELSEWHERE) and self._is_obsolete(move, current_id):
            status = NOT_NEEDED

        if status in (DONE, ALREADY_THERE):
            if self.snapshot.pin_reasons.get(current_id) == POD_NOT_READY:
                status = NOT_READY
        elif self.plan.known and current_id not in self.locations:
            detail += ", nor is a replacement: was it scaled down or rolled out again?"
        return MoveCheck(move, status, detail)

    def place_pending_vms(self) -> list[Pending]:
        """Place the pending VMs where the plan does. Return those that stay pending, with the reason."""
        cluster = self.cluster
        unplanned = {entry.vm.id: entry.reason for entry in self.snapshot.waiting if entry.reason}
        still_pending = []
        for entry in self.plan.pending:
            if entry.gang and entry.vm in unplanned:
                still_pending.append(replace(entry, pm=None, reason=unplanned[entry.vm]))
                continue

            vm = cluster.vm_index.get(entry.vm)
            if vm is None or not is_placeholder(cluster, int(cluster.bin_of[vm])):
                continue  # it is running by now, or is gone

            pm = self.pm_index.get(entry.pm or NO_MACHINE)
            if pm is None:
                still_pending.append(replace(entry, pm=None))
                continue

            variants = range(int(cluster.n_variants[cluster.shape_of[vm]]))
            legal_variants = (variant for variant in variants if self.current.obstacle(vm, pm, variant) is None)
            if obstacle := self._try_transfer((vm, pm, next(legal_variants, 0))):
                still_pending.append(replace(entry, pm=None, reason=obstacle.detail))
        return still_pending + self._take_back_gangs()

    def _take_back_gangs(self) -> list[Pending]:
        """Undo the placements of gangs that can no longer start, and return their VMs."""
        cluster = self.cluster
        if not cluster.gangs:
            return []

        startable = keep_startable(cluster, self.compiled_objective, self.transfers)
        lost_ids = {cluster.vm_ids[vm] for vm, _, _ in set(self.transfers).difference(startable)}
        self.transfers = startable

        reason = "too few of the pods that it starts with still have their place"
        return [replace(entry, pm=None, reason=reason) for entry in self.plan.pending if entry.vm in lost_ids]

    def useful_transfers(self, legal_moves: Mapping[int, Move], repair_reasons: Mapping[int, str]) -> list[Transfer]:
        """Return the transfers made, without those that no longer help.

        Args:
            legal_moves: the replayed moves, by VM index.
            repair_reasons: the reason for each repair move, by VM index.
        """
        # The objective does not reward repairs or emptying a large machine into a small one, so keep those moves.
        emptied_machines = set()
        if self.compiled_objective.empty_weight:
            present = [name for name in self.plan.emptied if name in self.pm_index]
            emptied_machines = {name for name in present if self.current.n_held[self.pm_index[name]] == 0}
        keep = {*repair_reasons, *(vm for vm, move in legal_moves.items() if move.from_pm in emptied_machines)}

        # Leaving a machine to drain is useful in itself, and so is making room for those that leave.
        cluster = self.cluster
        objective = self.compiled_objective
        if self.plan.drain:
            cluster = evacuate(cluster, self.plan.drain)
            objective = _compile_objective(cluster, "pending")
        return place_waiting_last(cluster, drop_useless(cluster, objective, self.transfers, keep))

    def _explain_missing_vm(self, move: Move, moves_from_here: Sequence[Move]) -> Obstacle:
        """Return DONE if a replacement is on the target of this or a later move of the VM, otherwise VM_GONE."""
        missing_text = f"{move.vm} is not in {self.cluster.source}"
        replacement = self.replacements.get(move.vm)
        if replacement is None:
            return Obstacle(VM_GONE, missing_text)

        location = self.locations[replacement]
        if any(later.vm == move.vm and later.to_pm == location for later in moves_from_here):
            return Obstacle(DONE, f"{replacement} is on {location} instead of {move.vm}")

        whereabouts = "is pending" if location == NO_MACHINE else f"is on {location}, not on {move.to_pm}"
        return Obstacle(VM_GONE, f"{missing_text}, and its replacement {replacement} {whereabouts}")

    def _try_move(self, move: Move) -> Obstacle | None:
        """Make a move whose VM and target exist, or return why that is not possible."""
        cluster = self.cluster
        vm = cluster.vm_index[move.vm]
        target = self.pm_index[move.to_pm]
        cells = self.current.cells(vm)

        variants = cluster.variants[cluster.shape_nodes[cluster.shape_of[vm]]]
        if move.to_cells not in variants:
            planned_cells = cells_text(move.to_cells) or "none"
            return Obstacle(VM_CHANGED, f"{move.vm} takes {len(cells)} cells, the plan gives it {planned_cells}")

        machine = cluster.pm_ids[self.current.bin_of[vm]]
        if (machine, cells) == (move.to_pm, move.to_cells):
            return Obstacle(ALREADY_THERE, f"{move.vm} is on {move.to_pm} already")
        if (machine, cells) != (move.from_pm, move.from_cells):
            actual = self._format_place(machine, cells)
            planned_place = self._format_place(move.from_pm, move.from_cells)
            return Obstacle(VM_ELSEWHERE, f"{move.vm} is on {actual}, the plan found it on {planned_place}")

        obstacle = self._try_transfer((vm, target, variants.index(move.to_cells)))
        if obstacle is None:
            return None

        # The snapshot knows more about the reason than the cluster that was prepared from it.
        if obstacle.status == NOT_MOVABLE and move.vm in self.snapshot.pin_reasons:
            return Obstacle(NOT_MOVABLE, f"{obstacle.detail}: it {singular(self.snapshot.pin_reasons[move.vm])}")
        if obstacle.status == NOT_PERMITTED and not self.snapshot.active[target]:
            return Obstacle(HOST_DISABLED, f"{move.to_pm} takes no VMs now")
        if obstacle.status == NOT_PERMITTED and other_model_mask(self.snapshot, vm)[target]:
            return Obstacle(NOT_PERMITTED, f"{move.to_pm} is not known to have the GPU model of {move.vm} {SEE_SWITCH}")
        return obstacle

    def _try_transfer(self, transfer: Transfer) -> Obstacle | None:
        obstacle = self.current.obstacle(*transfer)
        if obstacle is None:
            self.current.move(*transfer)
            self.transfers.append(transfer)
        return obstacle

    def _is_obsolete(self, move: Move, current_id: str) -> bool:
        """Return whether the VM of a move, now called `current_id`, was deleted or has left the machines to drain."""
        location = self.locations.get(current_id)
        if location is None:
            # A pod may have an unknown replacement. That matters unless the pod only had to leave.
            has_controllers = bool(self.snapshot.owner_of)
            return bool(self.plan.drain) or not has_controllers
        return bool(self.plan.drain) and location not in (NO_MACHINE, move.from_pm, *self.plan.drain)

    def _format_place(self, machine: str, cells: tuple[int, ...]) -> str:
        return f"{machine} {cells_text(cells)}" if self.cluster.n_cells > 1 and cells else machine


def _compile_objective(cluster: Cluster, text: str) -> CompiledObjective:
    """Compile an objective. `pending` compiles to an empty objective if no VM is pending any more."""
    objective = Objective.parse(text)
    if objective.pending and not cluster.priority_levels:
        objective = Objective(())
    return compile_objective(objective, cluster)


def _match_replacements(plan: Plan, snapshot: Cluster, locations: Mapping[str, str]) -> dict[str, str]:
    """Match each planned pod that has disappeared to a new pod from the same controller.

    Kubernetes does not record which pod replaces which, so pods on planned targets are matched first.
    """
    old_controllers = {pod: controller for controller, pods in plan.known.items() for pod in pods}
    new_pods = _new_pods_by_controller(plan, snapshot, locations, old_controllers)

    final_targets = {move.vm: move.to_pm for move in plan.moves if move.vm not in locations}
    replacements: dict[str, str] = {}
    for require_target in (True, False):
        for old_pod, target in final_targets.items():
            unmatched_pods = new_pods[old_controllers.get(old_pod, "")]
            candidates = [pod for pod in unmatched_pods if locations[pod] == target or not require_target]
            if candidates and old_pod not in replacements:
                replacements[old_pod] = candidates[0]
                unmatched_pods.remove(candidates[0])
    return replacements


def _new_pods_by_controller(
    plan: Plan, snapshot: Cluster, locations: Mapping[str, str], old_pods: Collection[str]
) -> defaultdict[str, list[str]]:
    """Return the pods that the plan's controllers have created since the plan was made."""
    new_pods = defaultdict[str, list[str]](list)
    for pod, controller in snapshot.owner_of.items():
        if controller in plan.known and pod not in old_pods and pod in locations:
            new_pods[controller].append(pod)
    return new_pods
