"""The resource state in plain Python. It stores only which bin holds each item, and recomputes everything else."""


class SlowResourceState:
    """One row. `demands[shape][variant]` and `capacities[bin]` are lists with one amount for each resource."""

    def __init__(self, capacities, demands, shapes):
        self.capacities = capacities
        self.demands = demands
        self.shapes = shapes
        self.held = {}  # item -> (bin, variant), least recently placed or touched first

    def demand(self, item, variant):
        return self.demands[self.shapes[item]][variant]

    def used(self, bin_index, ignored_item=None):
        demands = [self.demand(item, self.held[item][1]) for item in self.items_of(bin_index) if item != ignored_item]
        n_resources = len(self.capacities[bin_index])
        return [sum(demand[resource] for demand in demands) for resource in range(n_resources)]

    def fits(self, item, bin_index, variant):
        """Return whether the item fits. Its own use of the bin does not count, and a demand of 0 always fits."""
        if variant >= len(self.demands[self.shapes[item]]):
            return False

        amounts = zip(self.demand(item, variant), self.used(bin_index, item), self.capacities[bin_index], strict=True)
        return all(demand == 0 or used + demand <= capacity for demand, used, capacity in amounts)

    def items_of(self, bin_index):
        """Return the items of a bin, most recently placed or touched first."""
        return [item for item, (holder, _) in reversed(self.held.items()) if holder == bin_index]

    def place(self, item, bin_index, variant):
        self.held.pop(item, None)
        self.held[item] = (bin_index, variant)

    def remove(self, item):
        del self.held[item]

    def touch(self, item):
        self.place(item, *self.held[item])

    def touch_last(self, item):
        self.held = {item: self.held.pop(item), **self.held}
