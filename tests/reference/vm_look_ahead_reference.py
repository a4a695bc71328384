"""The gains of `look_ahead.py`, computed from their definitions by evaluating each hypothetical machine afresh."""

from functools import cache

import numpy as np

from allocenv.problems.vm.observation.look_ahead import MAX_BUNDLE_SIZE, MIN_PARTNER_PRICE
from allocenv.problems.vm.reward.objective import chunks_of, coefficients_of, loads_of, machine_fills, machine_gains
from tests.reference.vm_reference import home, may_run_on

IMPOSSIBLE = -np.inf
TOLERANCE = 1e-9


class ReferenceOutlook:
    """The gains after some moves.

    Args:
        start: the cluster at the start of the episode.
        cluster: the same cluster now.
        compiled_objective: the objective.
        kind_of: the kind of each VM, which only breaks ties between partners.
    """

    def __init__(self, start, cluster, objective, kind_of):
        self.cluster = cluster
        self.compiled_objective = objective
        self.kind_of = kind_of
        self.coefficients = coefficients_of(start, objective)
        self.places = home(cluster)
        self.unmoved_vms = [vm for vm in np.flatnonzero(cluster.can_move) if self.places[vm] == home(start)[vm]]

        for name in ("value", "price", "offer", "room_made"):
            setattr(self, name, cache(getattr(self, name)))

    def value(self, pm, leaving=(), arriving=None):
        """Return the machine's value once some VMs have left and a (VM, variant) has arrived, or IMPOSSIBLE."""
        cluster = self.cluster
        residents = [
            (vm, variant) for vm, (host, variant) in enumerate(self.places) if host == pm and vm not in leaving
        ]
        residents += [arriving] if arriving else []

        capacity = cluster.capacity[:, [pm]].astype(np.int64)
        used = np.zeros_like(capacity)
        for vm, variant in residents:
            used[:, 0] += cluster.demand[cluster.shape_of[vm], variant]
        if (used > capacity).any():
            return IMPOSSIBLE

        coefficients = self.coefficients
        value = machine_gains(
            coefficients, chunks_of(self.compiled_objective, capacity - used), np.array([len(residents)])
        )
        value -= coefficients.load_loss @ loads_of(self.compiled_objective, capacity, used)
        value += coefficients.fill_gain * machine_fills(self.compiled_objective, coefficients.typical, capacity - used)
        return round(float(value[0]), 10)

    def arrival_gain(self, vm, pm, leaving=(), excluded_variant=None):
        """Return the gain of a VM like this one on the machine, once some VMs have left it."""
        cluster = self.cluster
        if not (cluster.can_move[vm] and cluster.active[pm] and cluster.allowed[cluster.class_of[vm], pm]):
            return IMPOSSIBLE

        variants = set(range(cluster.n_variants[cluster.shape_of[vm]])) - {excluded_variant}
        best_value = max((self.value(pm, leaving, (vm, variant)) for variant in variants), default=IMPOSSIBLE)
        return round(best_value - self.value(pm, leaving), 9)

    def leave_gain(self, vm):
        pm, _ = self.places[vm]
        return self.value(pm, (vm,)) - self.value(pm) if self.cluster.active[pm] else 0.0

    def switch_gain(self, vm):
        pm, variant = self.places[vm]
        return self.leave_gain(vm) + self.arrival_gain(vm, pm, (vm,), excluded_variant=variant)

    def price(self, vm):
        gains = [self.arrival_gain(vm, pm) for pm in range(self.cluster.n_pms)]
        best_pm = int(np.argmax(gains))
        excluded_pm = self.places[vm][0] if may_run_on(self.cluster, self.places, vm, best_pm) else best_pm
        return max((gain for pm, gain in enumerate(gains) if pm != excluded_pm), default=IMPOSSIBLE)

    def bundle_gain(self, vm, with_prices=True):
        if not self.cluster.can_move[vm]:
            return IMPOSSIBLE
        pm, _ = self.places[vm]

        def is_on_same_cell(other):
            return not self._cells(other).isdisjoint(self._cells(vm))

        def price_of(other):
            if not with_prices:
                return 0.0
            if other == vm or is_on_same_cell(other):
                return max(self.price(other), self.switch_gain(other) - self.leave_gain(other))
            return self.price(other)

        def rank(other):
            size = self.cluster.demand[self.cluster.shape_of[other], 0, self.compiled_objective.term_resource[0]]
            return is_on_same_cell(other), size, self.kind_of[other], self.places[other][1]

        neighbours = [other for other in self.unmoved_vms if other != vm and self.places[other][0] == pm]
        partners = sorted((other for other in neighbours if price_of(other) >= MIN_PARTNER_PRICE), key=rank)[::-1]

        best_gain = self.leave_gain(vm) + price_of(vm)
        for n_partners in range(1, min(len(partners) + 1, MAX_BUNDLE_SIZE)):
            followers = tuple(partners[:n_partners])
            value = self.value(pm, (vm, *followers))
            total_gain = value - self.value(pm) + sum(map(price_of, followers))
            own_gain = value - self.value(pm, followers)

            gain = (min(total_gain, own_gain) + price_of(vm)) / (n_partners + 1)
            if gain > 2 * TOLERANCE:
                best_gain = max(best_gain, gain)
        return best_gain

    def offer(self, vm):
        return self.bundle_gain(vm, with_prices=False)

    def room_made(self, vm):
        return self._best_in_vacancy(vm, self.offer)

    def room_for_blocker(self, vm):
        def blocker_offer(other):
            return (self.leave_gain(other) + self.room_made(other)) / 2 if self.room_made(other) > 0 else 0.0

        return self._best_in_vacancy(vm, blocker_offer)

    def _best_in_vacancy(self, vm, offer_of):
        pm, _ = self.places[vm]

        gains = [0.0]
        for other in self.unmoved_vms:
            bid = min(offer_of(other), -self.price(other))
            if self.places[other][0] != pm and bid > 2 * TOLERANCE:
                gains.append(bid + self.arrival_gain(other, pm, (vm,)))
        return max(gains) if max(gains) > 2 * TOLERANCE else 0.0

    def _cells(self, vm):
        return set(self.cluster.cells_of(vm, self.places[vm][1]))
