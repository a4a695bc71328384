"""The features of `observation_pending.py` by their descriptions, slow and obvious: every pair of VMs is tried."""

import numpy as np

from allocenv.problems.vm.pending import placeholder_mask
from tests.reference.vm_reference import destinations, free, groups, is_legal, may_move, others


class Features:
    """A cluster with its VMs at `places` (machine, variant), after an episode that began at `start`."""

    def __init__(self, cluster, rules, places, start):
        self.cluster, self.places, self.start = cluster, places, start
        self.counts_who_waits = set(rules.term_resource.tolist())
        self.place = placeholder_mask(cluster)
        self.real = [pm for pm in range(cluster.n_pms) if cluster.active[pm] and not self.place[pm]]
        self.average = cluster.capacity[:, self.real].mean(1)
        self.rows = [r for r in range(len(self.average)) if r not in self.counts_who_waits and self.average[r]]
        weight = {}
        for vm, (pm, _) in enumerate(places):
            if self.place[pm]:
                takes = cluster.demand[cluster.shape_of[vm], 0][rules.term_resource] > 0
                weight[vm] = float(rules.term_weight[takes].sum())
        self.waiting = {vm: np.mean([other <= own for other in weight.values()]) for vm, own in weight.items()}
        first = sorted(weight, key=lambda vm: (-weight[vm], min(self.largest(vm), 1), vm))
        self.first = first[0] if first else None
        self.able = {vm for vm in range(cluster.n_vms) if self.ways(vm)}
        self.blockers = {}
        for vm, (pm, _) in enumerate(places):
            value = self.best(self.waiting, pm, [vm]) if pm in self.real else 0
            if may_move(cluster, vm) and vm not in self.able and value:
                self.blockers[vm] = value

    def share(self, r, amount):
        """An amount as a share of an average machine; nothing for what only counts who waits."""
        return amount / self.average[r] if r in self.rows else 0.0

    def need(self, vm, variant=0):
        return self.cluster.demand[self.cluster.shape_of[vm], variant]

    def largest(self, vm):
        return max(self.share(r, amount) for r, amount in enumerate(self.need(vm)))

    def ways(self, vm):
        return [to for to in destinations(self.cluster, vm) if is_legal(self.cluster, self.places, vm, *to)]

    def spare(self, vm, pm, variant):
        """The mean free amount of a resource if the VM came to the machine, too."""
        left = np.maximum(self.room(pm, come=[(vm, variant)]), 0)
        return min(np.mean([self.share(r, left[r]) for r in self.rows]), 1)

    def room(self, pm, gone=(), come=()):
        """What the machine has free once VMs have left and others (VM, variant) have come."""
        left = np.array(free(self.cluster, self.places, pm))
        return left + sum(self.need(vm, self.places[vm][1]) for vm in gone) - sum(self.need(*one) for one in come)

    def may_run(self, vm, pm):
        """Whether the rules let the VM run on the machine, with all others where they are."""
        cluster = self.cluster
        return (
            cluster.allowed[cluster.class_of[vm], pm]
            and cluster.active[pm]
            and all(
                others(cluster, self.places, vm, group, pm) < cluster.group_limit[group]
                for group in groups(cluster, vm)
            )
        )

    def best(self, values, pm, gone=(), come=()):
        """The highest value of a VM from elsewhere that fits on the machine after the change."""
        room = self.room(pm, gone, come)
        return max(
            (
                value
                for vm, value in values.items()
                if self.places[vm][0] != pm
                and self.may_run(vm, pm)
                and any(
                    all(need == 0 or need <= left for need, left in zip(self.need(vm, variant), room, strict=True))
                    for variant in range(self.cluster.n_variants[self.cluster.shape_of[vm]])
                )
            ),
            default=0.0,
        )

    def lack(self, pm, gone=(), come=()):
        if self.first is None:
            return 0.0
        need, room = self.need(self.first), self.room(pm, gone, come)
        return min(max([-1.0, *((need[r] - room[r]) / need[r] for r in self.rows if need[r] > 0)]), 1.0)

    def on(self, pm):
        return [vm for vm, (at, _) in enumerate(self.places) if at == pm]

    def of_vm(self, vm):
        pm, _ = self.places[vm]
        need, real = self.need(vm), pm in self.real
        two = 0.0
        if vm in self.able and real:
            others = [other for other in self.on(pm) if other != vm and other in self.able]
            two = max(self.best(self.waiting, pm, [vm]), *(self.best(self.waiting, pm, [vm, one]) for one in others), 0)
        return [
            self.place[pm],
            self.waiting.get(vm, 0.0),
            self.share(0, need[0]),
            self.share(1, need[1]),
            self.largest(vm),
            self.best(self.waiting, pm, [vm]) if real else 0.0,
            two,
            0.0 if self.place[pm] else self.best(self.blockers, pm, [vm]),
            self.lack(pm, [vm]) if real else 0.0,
            min(len(self.ways(vm)), 8) / 8,
            min((self.spare(vm, *to) for to in self.ways(vm)[:8]), default=1.0),
            self.places[vm] != self.start[vm],
            False,
        ]

    def of_machine(self, pm):
        held, active = self.on(pm), self.cluster.active[pm]
        if pm not in self.real:
            return [self.place[pm], 0, 0, 0, 0, 0, 0, min(len(held) / 16, 2), active]
        room, vms = self.room(pm), [vm for vm in held if vm in self.able]
        return [
            False,
            self.share(0, room[0]),
            self.share(1, room[1]),
            self.best(self.waiting, pm),
            max((self.of_vm(vm)[5] for vm in vms), default=0),
            max((self.of_vm(vm)[6] for vm in vms), default=0),
            self.lack(pm),
            min(len(held) / 16, 2),
            active,
        ]

    def of_cluster(self, steps_left):
        machines = np.array([self.of_machine(pm) for pm in self.real], float)
        return [
            min(steps_left / max(len(self.waiting), 1) / 8, 1),
            min(len(self.waiting) / 16, 1),
            min(len(self.waiting) / len(self.real), 1),
            *machines[:, 1:3].mean(0),
            *machines[:, 3:6].max(0),
            max(self.blockers.values(), default=0),
            np.log2(len(self.real)) / 10,
        ]

    def of_placement(self, vm, pm, variant):
        gone = [vm] if self.places[vm][0] == pm else []
        come = [(vm, variant)]
        room, after = self.room(pm, gone, come), self.best(self.waiting, pm, gone, come)
        others = [other for other in self.on(pm) if other != vm and may_move(self.cluster, other)]
        return [
            self.share(0, room[0]),
            self.share(1, room[1]),
            min([1.0, *(self.share(r, room[r]) for r in self.rows)]),
            self.best(self.waiting, pm),
            after,
            max([after, *(self.best(self.waiting, pm, [*gone, other], come) for other in others)]),
            self.best(self.blockers, pm, gone, come),
            self.lack(pm, gone, come),
            bool(gone),
            not self.on(pm),
        ]
