"""VM rescheduling in plain Python: the model of VMR2L (EuroSys 2025, section 3) and its extensions.

It is written from the definitions and works on the records of a snapshot. It stores only where each VM is, and
recomputes everything else on demand.
"""

from itertools import combinations

from allocenv.problems.vm.cluster.builder import build_cluster
from tests.reference import vm_fill_reference

TYPICAL_MOVE = 0.05  # the typical change of a machine's squared use in one move
SQUARE_SCALE = 1024  # the model rounds each squared load down to a multiple of 1 / SQUARE_SCALE
UNITS = {"cpu": 1000, "memory": 1024, "gpu": 1000}
ILLEGAL_REWARD = -1.0
WHOLE_MACHINE = None  # in place of a cell, for resources that belong to no cell


class ReferenceEpisode:
    """One episode. VMs and machines are named by their ids, and the cells of a machine by their index."""

    def __init__(self, pms, vms, groups, objective, max_moves, goal=None, move_price=0.0):
        self.pms = {pm.id: pm for pm in pms}
        self.vms = {vm.id: vm for vm in vms}
        self.groups = groups
        self.cluster = build_cluster("reference", pms, vms)  # only for the sizes of the VMs, which `fill` needs
        self.objective = objective
        self.goal = goal
        self.move_price = move_price
        self.price_paid = 0.0
        self.steps_left = max_moves

        # A VM that needs no resource of a cell occupies no cell.
        self.places = {vm.id: (vm.pm, tuple(sorted(vm.cells)) if any(vm.per_cell.values()) else ()) for vm in vms}

        self.active_pms = [pm.id for pm in pms if pm.active]
        self.n_cells = max(len(pm.cells) for pm in pms)
        self.cell_resources = {resource for pm in pms for cell in pm.cells for resource in cell}
        self.host_resources = {resource for pm in pms for resource in pm.per_host}
        self.n_variants = max((len(self.variants(vm)) for vm in self.vms), default=1)

    # Resources

    def capacity(self, pm, cell, resource):
        if cell is WHOLE_MACHINE:
            return self.pms[pm].per_host.get(resource, 0)

        cells = self.pms[pm].cells
        return cells[cell].get(resource, 0) if cell < len(cells) else 0

    def used(self, pm, cell, resource, without_vm=None):
        total = 0
        for vm, (host, cells) in self.places.items():
            if host != pm or vm == without_vm:
                continue
            if cell is WHOLE_MACHINE:
                total += self.vms[vm].per_host.get(resource, 0)
            elif cell in cells:
                total += self.vms[vm].per_cell.get(resource, 0)
        return total

    def free(self, pm, cell, resource):
        return self.capacity(pm, cell, resource) - self.used(pm, cell, resource)

    # The objective

    def cells_of(self, term):
        """Return the cells that hold the term's resource."""
        return range(self.n_cells) if term.resource in self.cell_resources else [WHOLE_MACHINE]

    def parts_of(self, term):
        """Return the number and the size of the equal parts of a chunk, which must lie on different cells."""
        n_parts = term.nodes if term.resource in self.cell_resources else 1
        return n_parts, round(term.chunk * UNITS.get(term.resource, 1) / n_parts)

    def count_chunks(self, term):
        """Count the chunks that fit on the active machines, by placing them one at a time."""
        n_parts, part_size = self.parts_of(term)

        n_chunks = 0
        for pm in self.active_pms:
            room = [max(self.free(pm, cell, term.resource), 0) // part_size for cell in self.cells_of(term)]
            while sum(count > 0 for count in room) >= n_parts:
                room.sort(reverse=True)
                for cell in range(n_parts):
                    room[cell] -= 1
                n_chunks += 1
        return n_chunks

    def total_free(self, term):
        return sum(self.free(pm, cell, term.resource) for pm in self.active_pms for cell in self.cells_of(term))

    def chunk_value(self, term):
        """Return by how much one more chunk lowers the objective."""
        total_free = self.total_free(term)
        n_parts, part_size = self.parts_of(term)
        return term.weight * n_parts * part_size / total_free if total_free else 0.0

    def imbalance(self):
        """Return the variance of the machines' use, weighted by capacity and averaged over cores and memory."""
        all_cells = [*range(self.n_cells), WHOLE_MACHINE]

        variances = []
        for resource in ("cpu", "memory"):
            if resource not in self.cell_resources | self.host_resources:
                continue

            capacity = {pm: sum(self.capacity(pm, cell, resource) for cell in all_cells) for pm in self.active_pms}
            used = {pm: sum(self.used(pm, cell, resource) for cell in all_cells) for pm in self.active_pms}
            total_capacity = max(sum(capacity.values()), 1)

            squares = sum(SQUARE_SCALE * used[pm] ** 2 // capacity[pm] for pm in used if capacity[pm]) / SQUARE_SCALE
            variances.append(squares / total_capacity - (sum(used.values()) / total_capacity) ** 2)
        return sum(variances) / len(variances)

    def free_rows(self):
        """Return the free amounts of each active machine, in the order of `Cluster.capacity`."""
        rows = [(cell, resource) for cell in range(self.n_cells) for resource in self.cluster.cell_resources]
        rows += [(WHOLE_MACHINE, resource) for resource in self.cluster.host_resources]
        return [[self.free(pm, *row) for row in rows] for pm in self.active_pms]

    def value(self):
        """Return the weighted fragment rates, stranded share and imbalance, minus the share of empty machines."""
        total = 0.0
        for term in self.objective.terms:
            if self.total_free(term):
                total += term.weight - self.chunk_value(term) * self.count_chunks(term)

        total += self.objective.balance * self.imbalance()
        if self.objective.fill:
            total += self.objective.fill * vm_fill_reference.stranded_share(self.cluster, self.free_rows())

        occupied_pms = {pm for pm, _ in self.places.values()}
        n_empty = sum(pm not in occupied_pms for pm in self.active_pms)
        return total - self.objective.empty * n_empty / max(len(self.active_pms), 1)

    def reward_unit(self):
        """Return the drop in the objective that earns a reward of 1."""
        n_active = max(len(self.active_pms), 1)
        gains = [self.chunk_value(term) for term in self.objective.terms]
        gains += [self.objective.empty / n_active, TYPICAL_MOVE * self.objective.balance / n_active]
        if self.objective.fill:
            gains.append(self.objective.fill * vm_fill_reference.gpu_value(self.cluster, self.free_rows()))
        return max(gains) or 1.0

    # Legal moves

    def is_legal(self, vm, pm, cells):
        """Return whether the VM may migrate to these cells of the machine now."""
        record = self.vms[vm]
        source, _ = self.places[vm]

        if (pm, cells) == self.places[vm]:
            return False
        if not (record.movable and self.pms[source].active and self.pms[pm].active):
            return False
        if record.may_run_on is not None and pm not in record.may_run_on:
            return False
        return self.has_room(vm, pm, cells) and self.satisfies_anti_affinity(vm, pm)

    def has_room(self, vm, pm, cells):
        record = self.vms[vm]
        demands = dict.fromkeys(cells, record.per_cell) | {WHOLE_MACHINE: record.per_host}
        return all(
            self.used(pm, cell, resource, without_vm=vm) + amount <= self.capacity(pm, cell, resource)
            for cell, demand in demands.items()
            for resource, amount in demand.items()
            if amount > 0
        )

    def satisfies_anti_affinity(self, vm, pm):
        for group in self.groups:
            if vm in group.members:
                domains = [self.domain(self.places[other][0], group) for other in set(group.members) - {vm}]
                if domains.count(self.domain(pm, group)) >= group.limit:
                    return False
        return True

    def domain(self, pm, group):
        return pm if group.scope == "host" else self.pms[pm].rack

    # Actions. Each VM has a slot, and the last slot stops the episode.

    def variants(self, vm):
        """Return every choice of as many cells as the VM occupies."""
        _, cells = self.places[vm]
        return list(combinations(range(self.n_cells), len(cells)))

    def placements(self, vm):
        """Return the (machine, cells) of each placement of the VM, by its index."""
        return {
            pm_index * self.n_variants + variant: (pm, cells)
            for pm_index, pm in enumerate(self.pms)
            for variant, cells in enumerate(self.variants(vm))
        }

    def placement_mask(self, slot):
        mask = [False] * (len(self.pms) * self.n_variants)
        if slot == len(self.vms):
            mask[0] = True
            return mask

        vm = list(self.vms)[slot]
        for index, (pm, cells) in self.placements(vm).items():
            mask[index] = self.is_legal(vm, pm, cells)
        return mask

    def slot_mask(self):
        return [any(self.placement_mask(slot)) for slot in range(len(self.vms) + 1)]

    def step(self, slot, placement):
        """Carry out one action, and return (reward, terminated, illegal)."""
        self.steps_left -= 1
        is_last_step = self.steps_left <= 0

        is_in_range = 0 <= slot <= len(self.vms) and 0 <= placement < len(self.pms) * self.n_variants
        if not is_in_range or not self.placement_mask(slot)[placement]:
            return ILLEGAL_REWARD, is_last_step, True
        if slot == len(self.vms):
            return 0.0, True, False

        value_before = self.value()
        reward_unit = self.reward_unit()
        vm = list(self.vms)[slot]
        self.places[vm] = self.placements(vm)[placement]

        reward = (value_before - self.value()) / reward_unit - self.move_price * self.vms[vm].cost
        self.price_paid += reward_unit * self.move_price * self.vms[vm].cost
        has_reached_goal = self.goal is not None and self.value() <= self.goal + 1e-12
        return reward, is_last_step or has_reached_goal, False
