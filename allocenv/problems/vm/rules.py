"""What a user's own rules see of a cluster, and how they bind its migrations. See `core/rules/`."""

from collections.abc import Callable
from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import has_room
from allocenv.core.rules.facts import Facts, WatchedFacts
from allocenv.core.rules.support import EpisodeData, Gains, RuleSupport
from allocenv.jit import kernel
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS, is_gpu
from allocenv.problems.vm.constraints import RACK
from allocenv.problems.vm.model import State, is_legal
from allocenv.problems.vm.observation.look_ahead import NO_PM

DECIMALS = 10  # imagined amounts are rounded, so that a machine without VMs uses exactly nothing; 1 MiB has ten
_UNITS = np.array([[UNITS["cpu"]], [UNITS["memory"]], [UNITS["gpu"]]])


class ClusterFacts(NamedTuple):
    """A cluster of M VMs on N machines. A machine's amounts are the sums over its NUMA nodes or GPUs."""

    vm_names: Annotated[Array, "[M] the names of the VMs, as in your file"]
    vm_cores: Annotated[Array, "[M] the cores that each VM takes"]
    vm_memory: Annotated[Array, "[M] its memory in GiB"]
    vm_gpus: Annotated[Array, "[M] its GPUs"]
    machine_of: Annotated[IntArray, "[M] the machine on which it is now"]
    home_of: Annotated[IntArray, "[M] the machine on which it was at the start"]
    machine_names: Annotated[Array, "[N] the names of the machines, as in your file"]
    cores: Annotated[Array, "[N] the cores of each machine"]
    memory: Annotated[Array, "[N] its memory in GiB"]
    gpus: Annotated[Array, "[N] its GPUs"]
    used_cores: Annotated[Array, "[N] the cores that its VMs take"]
    used_memory: Annotated[Array, "[N] the memory that they take, in GiB"]
    used_gpus: Annotated[Array, "[N] the GPUs that they take"]
    n_vms: Annotated[IntArray, "[N] the number of its VMs"]
    rack_of: Annotated[IntArray, "[N] the number of its rack"]
    is_active: Annotated[BoolArray, "[N] whether VMs may leave and enter it"]
    moves: Annotated[int, "the migrations so far"]


class ClusterRules(RuleSupport):
    """The items are the VMs, and the places are the machines."""

    facts_class = ClusterFacts
    axes = ("VMs", "machines")

    def start_data(self, problem: Any, instance: Cluster) -> EpisodeData:
        rows = instance.row_names
        counts = np.array([[row == "cpu", row == "memory", is_gpu(row)] for row in rows], np.float64).T  # [3, R]
        shape_sizes = counts @ instance.demand[:, 0].T / _UNITS
        return {
            "_vm_names": np.array(instance.vm_ids, np.str_),
            "_machine_names": np.array(instance.pm_ids, np.str_),
            "_counts": counts,
            "_vm_sizes": shape_sizes[:, instance.shape_of],
            "_capacities": counts @ instance.capacity / _UNITS,
        }

    def read(self, problem: Any, state: Any, row: int, data: EpisodeData) -> ClusterFacts:
        model: State = state.model
        n_vms, n_pms = len(data["_vm_names"]), len(data["_machine_names"])
        vm_cores, vm_memory, vm_gpus = data["_vm_sizes"]
        cores, memory, gpus = data["_capacities"]
        used_cores, used_memory, used_gpus = data["_counts"] @ np.asarray(model.alloc.used[row, :, :n_pms]) / _UNITS

        return ClusterFacts(
            vm_names=data["_vm_names"],
            vm_cores=vm_cores,
            vm_memory=vm_memory,
            vm_gpus=vm_gpus,
            machine_of=model.alloc.bin_of[row, :n_vms].copy(),
            home_of=model.home_bin[row, :n_vms].copy(),
            machine_names=data["_machine_names"],
            cores=cores,
            memory=memory,
            gpus=gpus,
            used_cores=used_cores,
            used_memory=used_memory,
            used_gpus=used_gpus,
            n_vms=model.alloc.n_held[row, :n_pms].copy(),
            rack_of=model.constraints.domain_of[row, RACK, :n_pms].copy(),
            is_active=model.active[row, :n_pms].copy(),
            moves=int(model.n_moves[row]),
        )

    def shape(self, facts: ClusterFacts) -> tuple[int, int]:
        return len(facts.machine_of), len(facts.cores)

    def identity(self, instance: Cluster) -> object:
        return instance.capacity, instance.shape_demand[instance.shape_of], instance.bin_of

    def reward_unit(self, problem: Any, state: Any, row: int) -> float:
        return float(state.model.unit[row])

    def obedient_solvers(self, problem: Any) -> tuple[str, ...]:
        return "look_ahead", "linear", "shortest_drain"

    def is_idle(self, state: Any, row: int, actions: IntArray) -> bool:
        """Return whether the action stops. A solver's plan lacks that action, and must be judged like an agent's."""
        return bool(actions.item(row, 0) == state.model.movable.shape[1])

    def refusal(self, problem: Any) -> str:
        if problem.places_vms:
            return "objective=pending adds machines that do not exist, so your rules cannot apply. Choose another."
        if problem.changes_objective and problem.goal is not None:
            return "`goal` is a value of the built-in objective, which you have changed. Leave it out."
        if problem.has_own_objective and problem.move_price:
            return "`move_price` is in units of the built-in objective. Put a price on `s.moves` into your own."
        return ""

    def suits_training(self, problem_class: Any, source: object) -> bool:
        # The sizes of these sources vary for the sake of chunks.
        return not (problem_class.changes_objective and source in ("mixed", "blended"))

    def adapts(self, problem: Any) -> bool:
        return bool(problem.shows_drains)

    def adapt(self, problem: Any, state: Any, row: int, pairs: BoolArray) -> None:
        state.drains.forbidden[row, : pairs.shape[0], : pairs.shape[1]] = pairs

    def restrict_slots(self, problem: Any, state: Any, row: int, pairs: BoolArray, slot_mask: BoolArray) -> None:
        _restrict_vms(state.model, row, pairs, slot_mask)

    def gains(
        self, problem: Any, state: Any, row: int, facts: Facts, cost_of: Callable[[Facts], Array], pairs: BoolArray
    ) -> Gains | None:
        """Try the departure and the arrival of each size of VM on all machines at once.

        That is exact if a machine's cost depends only on its own amounts and its number of VMs, plus a price on moves.
        """
        names_read: set[str] = set()

        def costs_with(**changes: Any) -> Array:
            return cost_of(WatchedFacts(vars(facts) | changes, names_read))

        costs = costs_with()
        if costs.ndim == 0:
            return None

        machine_of, n_vms = facts.machine_of, facts.n_vms
        used = np.array([facts.used_cores, facts.used_memory, facts.used_gpus])
        shapes, examples, kind_of = np.unique(
            state.model.alloc.shape_of[row, : len(machine_of)], return_index=True, return_inverse=True
        )
        sizes = np.array([facts.vm_cores, facts.vm_memory, facts.vm_gpus]).T[examples, :, None]  # [K, 3, 1]
        holds = np.zeros((len(sizes), len(costs)), n_vms.dtype)
        holds[kind_of, machine_of] = 1

        def gain(new_used: Array, new_n_vms: Array) -> Array:
            cores, memory, gpus = new_used
            gains: Array = costs - costs_with(used_cores=cores, used_memory=memory, used_gpus=gpus, n_vms=new_n_vms)
            return gains

        # A machine is imagined with the VM only if the sums allow that, since the cost need not be defined beyond them.
        capacities = np.array([facts.cores, facts.memory, facts.gpus])
        fits = (((used + sizes).round(DECIMALS) <= capacities) | (sizes == 0)).all(axis=1).astype(n_vms.dtype)
        after_arrival = (used + fits[:, None] * sizes).round(DECIMALS)
        after_departure = (used - holds[:, None] * sizes).round(DECIMALS)
        with np.errstate(all="ignore"):
            arriving = _finite([gain(*after) for after in zip(after_arrival, n_vms + fits, strict=True)])
            leaving = _finite([gain(*after) for after in zip(after_departure, n_vms - holds, strict=True)])
            if "moves" in names_read:
                leaving += _finite([costs - costs_with(moves=facts.moves + 1)]).sum()

        users_names = names_read.difference(ClusterFacts._fields)
        is_complete = "machine_of" not in names_read and not (problem.has_memory and users_names)

        best_placement = np.full(len(machine_of), -1)
        ranking = np.argsort(-arriving, kind="stable")
        _drop_full_machines(state.model, row, shapes, ranking)
        _find_best_targets(state.model, row, pairs, kind_of, ranking, best_placement)
        leaving = leaving[kind_of, machine_of]
        best = (best_placement >= 0) * (leaving + arriving[kind_of, best_placement // problem.sizes.variants])
        return Gains(leaving, arriving, kind_of, best_placement, best, is_complete)


def _finite(gains: list[Array]) -> Array:
    array = np.array(gains)
    return np.where(np.isfinite(array), array, 0.0)


@kernel
def _first_variant(state: State, row: int, vm: int, pm: int) -> int:
    """Return the first variant as which the VM may migrate to the machine, or -1."""
    for variant in range(state.alloc.n_variants[row, state.alloc.shape_of[row, vm]]):
        if is_legal(state, row, vm, pm, variant):
            return variant
    return -1


@kernel
def _restrict_vms(state: State, row: int, forbidden: BoolArray, slot_mask: BoolArray) -> None:
    """Remove the VMs from `slot_mask`, [M + 1], whose legal machines are all forbidden, [M, N]."""
    for vm in range(forbidden.shape[0]):
        if not slot_mask[vm]:
            continue

        slot_mask[vm] = False
        for pm in range(forbidden.shape[1]):
            if not forbidden[vm, pm] and _first_variant(state, row, vm, pm) >= 0:
                slot_mask[vm] = True
                break


@kernel
def _drop_full_machines(state: State, row: int, shapes: IntArray, ranking: LongArray) -> None:
    """Keep only the machines with room for each kind's shape, [K], in its ranking, [K, N], and end that with NO_PM.

    Most machines are full, and each VM would otherwise try them all.
    """
    for kind in range(len(shapes)):
        n_kept = 0
        for pm in ranking[kind]:
            for variant in range(state.alloc.n_variants[row, shapes[kind]]):
                if has_room(state.alloc, row, shapes[kind], pm, variant):
                    ranking[kind, n_kept] = pm
                    n_kept += 1
                    break

        if n_kept < ranking.shape[1]:
            ranking[kind, n_kept] = NO_PM


@kernel
def _find_best_targets(
    state: State, row: int, forbidden: BoolArray, kind_of: LongArray, ranking: LongArray, out: LongArray
) -> None:
    """Write each VM's placement, [M], on the first other machine of its kind's ranking, [K, N], that may take it."""
    for vm in range(forbidden.shape[0]):
        for pm in ranking[kind_of[vm]]:
            if pm == NO_PM:
                break
            if forbidden[vm, pm] or pm == state.alloc.bin_of[row, vm]:
                continue

            variant = _first_variant(state, row, vm, pm)
            if variant >= 0:
                out[vm] = pm * state.alloc.demand.shape[2] + variant
                break
