"""A drain by its definition in `observation/drains/`: recursive, and with every amount counted afresh."""

from functools import cache

import numpy as np

from allocenv.problems.vm.observation.drains.state import MAX_BLOCKERS
from allocenv.problems.vm.observation.drains.trial import HOMELESS_MOVES, SPARED
from tests.reference.vm_reference import free_resources, home, may_run_on


class StuckError(Exception):
    """A VM finds no room."""


class ReferenceDrain:
    """The attempt to empty one machine.

    Args:
        start: the cluster at the start of the episode.
        cluster: the same cluster now.
        is_spared: the machines that should receive no VMs if others can, [N].
        drained: the machine to empty.
    """

    def __init__(self, start, cluster, is_spared, drained):
        self.cluster, self.is_spared, self.drained = cluster, is_spared, drained
        self.places = home(cluster)
        self.unmoved = [vm for vm in np.flatnonzero(cluster.can_move) if self.places[vm] == home(start)[vm]]
        self.n_held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)

        totals = cluster.capacity.sum(axis=1)
        self.weight = np.array([cluster.n_pms / total if total else 0.0 for total in totals])
        self.first_free = np.array([free_resources(cluster, self.places, pm) for pm in range(cluster.n_pms)])
        self.free = self.first_free.copy()
        self.moving = set()
        self.n_homes = cache(self.n_homes)

    def moves(self):
        """Return the moves (VM, machine, variant) in order, or None if the drain fails."""
        vms = sorted(np.flatnonzero(self.cluster.bin_of == self.drained), key=lambda vm: (-self.size(vm), vm))
        try:
            return [move for vm in vms for move in self.place(vm)] if set(vms) <= set(self.unmoved) else None
        except StuckError:
            return None

    def place(self, vm):
        """Return the moves of the VM's blockers, and then its own."""
        fits = [(self.slack(vm, *place), *place) for place in self.destinations(vm) if self.fits(vm, *place, self.free)]
        others = [place for place in self.destinations(vm) if place[0] != self.places[vm][0]]
        if fits:
            blockers, (_, pm, variant) = [], min(fits)
        elif rooms := [(*room, *place) for place in others if (room := self.room(vm, *place))]:
            _, blockers, pm, variant = min(rooms, key=lambda room: room[0])
        else:
            raise StuckError

        self.moving |= {vm, *blockers}
        self.free[pm] -= self.demand(vm, variant)
        moves = [move for blocker in blockers for move in self.place(blocker)]
        self.free[self.places[vm][0]] += self.demand(vm, self.places[vm][1])
        return [*moves, (vm, pm, variant)]

    def room(self, vm, pm, variant):
        """Return the key of a placement, lowest first, with the blockers that make room for it; or None."""
        need = self.demand(vm, variant)
        deficit = np.where(need > 0, need - self.free[pm], 0)
        blockers, n_moves = [], 0

        while (deficit > 0).any():
            offers = []
            for other in set(self.unmoved) - self.moving - set(blockers):
                if self.places[other][0] != pm:
                    continue
                cost = 1 if self.n_homes(other) > len(blockers) else HOMELESS_MOVES
                covered = sum(np.minimum(self.demand(other, self.places[other][1]), deficit.clip(0)) * self.weight)
                if covered > 0 and (cost == 1 or self.size(other) < self.size(vm)):
                    offers.append((-covered / cost, self.size(other), other, cost))
            if not offers or len(blockers) == min(MAX_BLOCKERS, self.n_held[pm] - 1):
                return None

            *_, blocker, cost = min(offers)
            blockers.append(blocker)
            n_moves += cost
            deficit -= self.demand(blocker, self.places[blocker][1])

        size = sum(map(self.size, blockers))
        return n_moves + (self.is_spared[pm] + size / (1 + size)) / 2, blockers

    def destinations(self, vm):
        return [
            (pm, variant)
            for pm in np.flatnonzero(self.n_held)
            for variant in self.variants(vm)
            if pm != self.drained and (pm, variant) != self.places[vm] and may_run_on(self.cluster, self.places, vm, pm)
        ]

    def n_homes(self, vm):
        """Return how many other machines in use had room for the VM before the drain, whatever its groups."""
        cluster = self.cluster
        is_open = (self.n_held > 0) & cluster.active & cluster.allowed[cluster.class_of[vm]]
        pms = set(np.flatnonzero(is_open)) - {self.places[vm][0]}
        return sum(any(self.fits(vm, pm, variant, self.first_free) for variant in self.variants(vm)) for pm in pms)

    def fits(self, vm, pm, variant, free):
        need = self.demand(vm, variant)
        return ((need <= free[pm]) | (need == 0)).all()

    def slack(self, vm, pm, variant):
        return sum((self.free[pm] * self.weight)[self.demand(vm, variant) > 0], SPARED * self.is_spared[pm])

    def variants(self, vm):
        return range(self.cluster.n_variants[self.cluster.shape_of[vm]])

    def demand(self, vm, variant):
        return self.cluster.demand[self.cluster.shape_of[vm], variant].astype(np.int64)

    def size(self, vm):
        return sum(self.demand(vm, 0) * self.weight)
