"""The features of `observation_pending.py`, computed from their descriptions by trying every pair of VMs."""

import numpy as np

from allocenv.problems.vm.pending import placeholder_mask
from tests.reference.vm_reference import destinations, free_resources, is_legal, may_move, may_run_on

CPU_ROW = 0
MEMORY_ROW = 1

# The scales of the counts.
MAX_TARGETS = 8
VMS_PER_MACHINE = 16
MAX_WAITING = 16
MAX_STEPS_PER_VM = 8


class ReferenceFeatures:
    """The features of a cluster whose VMs are at `places`, in an episode that began at `start_places`.

    In the methods, `leaving` lists the VMs that leave a machine, and `arriving` the (VM, variant) that enter it.
    """

    def __init__(self, cluster, rules, places, start_places):
        self.cluster = cluster
        self.places = places
        self.start_places = start_places

        self.is_placeholder = placeholder_mask(cluster)
        self.real_pms = [pm for pm in range(cluster.n_pms) if cluster.active[pm] and not self.is_placeholder[pm]]
        self.mean_capacity = cluster.capacity[:, self.real_pms].mean(axis=1)

        # The objective's rows are no real resources: they only count the waiting VMs of each priority.
        self.real_rows = [row for row in np.flatnonzero(self.mean_capacity) if row not in rules.term_resource]

        weights = {
            vm: float(rules.term_weight[self.demand(vm)[rules.term_resource] > 0].sum())
            for vm, (pm, _) in enumerate(places)
            if self.is_placeholder[pm]
        }
        self.waiting = {vm: np.mean([other <= weight for other in weights.values()]) for vm, weight in weights.items()}
        self.next_vm = min(weights, key=lambda vm: (-weights[vm], min(self.size(vm), 1), vm), default=None)
        self.movable_vms = {vm for vm in range(cluster.n_vms) if self.legal_targets(vm)}

        # A blocker has nowhere to go, but a waiting VM would fit in its place.
        self.blockers = {
            vm: rank
            for vm in range(cluster.n_vms)
            if may_move(cluster, vm) and vm not in self.movable_vms and (rank := self.rank_if_gone(vm))
        }

    def of_vm(self, vm):
        pm, _ = self.places[vm]
        demand = self.demand(vm)
        targets = self.legal_targets(vm)[:MAX_TARGETS]
        return [
            self.is_placeholder[pm],
            self.waiting.get(vm, 0.0),
            self.share(CPU_ROW, demand),
            self.share(MEMORY_ROW, demand),
            self.size(vm),
            self.rank_if_gone(vm),
            self.rank_if_two_gone(vm),
            0.0 if self.is_placeholder[pm] else self.best_rank(self.blockers, pm, [vm]),
            self.shortfall(pm, [vm]) if pm in self.real_pms else 0.0,
            len(targets) / MAX_TARGETS,
            min((self.mean_free_after(vm, *target) for target in targets), default=1.0),
            self.places[vm] != self.start_places[vm],
            False,  # only the stop slot has this flag
        ]

    def of_machine(self, pm):
        vms = self.vms_on(pm)
        occupancy = min(len(vms) / VMS_PER_MACHINE, 2)
        if pm not in self.real_pms:
            return [self.is_placeholder[pm], 0, 0, 0, 0, 0, 0, occupancy, self.cluster.active[pm]]

        free = self.free(pm)
        movable_vms = self.movable_vms.intersection(vms)
        return [
            False,
            self.share(CPU_ROW, free),
            self.share(MEMORY_ROW, free),
            self.best_rank(self.waiting, pm),
            max(map(self.rank_if_gone, movable_vms), default=0),
            max(map(self.rank_if_two_gone, movable_vms), default=0),
            self.shortfall(pm),
            occupancy,
            self.cluster.active[pm],
        ]

    def of_cluster(self, steps_left):
        machines = np.array([self.of_machine(pm) for pm in self.real_pms], float)
        free_shares = machines[:, 1:3]
        best_ranks = machines[:, 3:6]
        n_waiting = len(self.waiting)
        return [
            min(steps_left / max(n_waiting, 1) / MAX_STEPS_PER_VM, 1),
            min(n_waiting / MAX_WAITING, 1),
            min(n_waiting / len(self.real_pms), 1),
            *free_shares.mean(axis=0),
            *best_ranks.max(axis=0),
            max(self.blockers.values(), default=0),
            np.log2(len(self.real_pms)) / 10,
        ]

    def of_placement(self, vm, pm, variant):
        stays_on_machine = self.places[vm][0] == pm
        leaving = [vm] if stays_on_machine else []
        arriving = [(vm, variant)]
        free = self.free(pm, leaving, arriving)

        rank_after = self.best_rank(self.waiting, pm, leaving, arriving)
        ranks_if_another_leaves = [
            self.best_rank(self.waiting, pm, [*leaving, other], arriving)
            for other in self.vms_on(pm)
            if other != vm and may_move(self.cluster, other)
        ]
        return [
            self.share(CPU_ROW, free),
            self.share(MEMORY_ROW, free),
            min([1.0, *(self.share(row, free) for row in self.real_rows)]),
            self.best_rank(self.waiting, pm),
            rank_after,
            max([rank_after, *ranks_if_another_leaves]),
            self.best_rank(self.blockers, pm, leaving, arriving),
            self.shortfall(pm, leaving, arriving),
            stays_on_machine,
            not self.vms_on(pm),
        ]

    def vms_on(self, pm):
        return [vm for vm, (host, _) in enumerate(self.places) if host == pm]

    def legal_targets(self, vm):
        return [place for place in destinations(self.cluster, vm) if is_legal(self.cluster, self.places, vm, *place)]

    def demand(self, vm, variant=0):
        return self.cluster.demand[self.cluster.shape_of[vm], variant]

    def share(self, row, amounts):
        """Return the amount in a row as a share of an average machine, or 0 if the row is no real resource."""
        return amounts[row] / self.mean_capacity[row] if row in self.real_rows else 0.0

    def size(self, vm):
        """Return the VM's largest share of any resource."""
        demand = self.demand(vm)
        return max(self.share(row, demand) for row in range(len(demand)))

    def free(self, pm, leaving=(), arriving=()):
        released = sum(self.demand(vm, self.places[vm][1]) for vm in leaving)
        taken = sum(self.demand(vm, variant) for vm, variant in arriving)
        return np.array(free_resources(self.cluster, self.places, pm)) + released - taken

    def mean_free_after(self, vm, pm, variant):
        """Return the mean free share of the machine's resources once the VM has arrived."""
        free = np.maximum(self.free(pm, arriving=[(vm, variant)]), 0)
        return min(np.mean([self.share(row, free) for row in self.real_rows]), 1)

    def shortfall(self, pm, leaving=(), arriving=()):
        """Return the largest fraction of the next waiting VM's demand that the machine lacks, from -1 to 1."""
        if self.next_vm is None:
            return 0.0

        demand = self.demand(self.next_vm)
        free = self.free(pm, leaving, arriving)
        fractions = [(demand[row] - free[row]) / demand[row] for row in self.real_rows if demand[row] > 0]
        return min(max([-1.0, *fractions]), 1.0)

    def best_rank(self, ranks, pm, leaving=(), arriving=()):
        """Return the highest of the ranks among the VMs from elsewhere that would fit on the machine."""
        free = self.free(pm, leaving, arriving)

        def fits(vm):
            n_variants = self.cluster.n_variants[self.cluster.shape_of[vm]]
            demands = [self.demand(vm, variant) for variant in range(n_variants)]
            has_room = any(((demand == 0) | (demand <= free)).all() for demand in demands)
            return has_room and self.places[vm][0] != pm and may_run_on(self.cluster, self.places, vm, pm)

        return max((rank for vm, rank in ranks.items() if fits(vm)), default=0.0)

    def rank_if_gone(self, vm):
        """Return the rank of the best waiting VM that fits once this VM has left its machine."""
        pm, _ = self.places[vm]
        return self.best_rank(self.waiting, pm, [vm]) if pm in self.real_pms else 0.0

    def rank_if_two_gone(self, vm):
        """Return the rank of the best waiting VM that fits once this VM and at most one neighbour have left."""
        pm, _ = self.places[vm]
        if vm not in self.movable_vms or pm not in self.real_pms:
            return 0.0

        neighbours = self.movable_vms.intersection(self.vms_on(pm)) - {vm}
        return max([self.rank_if_gone(vm), *(self.best_rank(self.waiting, pm, [vm, other]) for other in neighbours)])
