"""The half-moves of a cluster and their follow-ups, found by trying each on a copy of its machine's free amounts."""

import math
from collections import Counter

import numpy as np

from allocenv.problems.vm.observation.graph.schema import GAIN_COLUMNS, REMAINDER_STEPS

LEAVES = 1
ARRIVES = -1


def half_moves(start, cluster, scale, slots):
    """Return (machine, sign, remainder after it, wraps, follow-ups, other room, gains) for each external half-move.

    A follow-up is (sign, whether it needs the room, its wraps, the step of the remainder after it).
    `slots` has the observed features of the VMs.
    """
    may_move = cluster.can_move & (cluster.bin_of == start.bin_of) & (cluster.variant_of == start.variant_of)
    forms = [(shape, v) for shape in set(cluster.shape_of[may_move]) for v in range(cluster.n_variants[shape])]
    main_resources = scale.resource + scale.stride * np.arange(scale.n_cells)

    def cells_of(form):
        return [resource for resource in main_resources if cluster.demand[form][resource] > 0]

    def size_class(shape):
        return 32 * max(cluster.demand[shape, 0][main_resources]) % (32 * scale.chunk) // scale.chunk

    counts = Counter(sorted(cluster.shape_of[may_move]))
    commonest = {size_class(shape): shape for shape, _ in counts.most_common()[::-1]}
    followers = [form for form in forms if len(counts) <= 100 or form[0] in commonest.values()]

    def fits(form, free):
        return all(need <= max(room, 0) for need, room in zip(cluster.demand[form], free, strict=True))

    def outcome(form, sign, free):
        """Return the remainder of the first cell in chunks, and the number of remainders that wrap."""
        demand = cluster.demand[form]
        ends = [free[cell] % scale.chunk + sign * (demand[cell] % scale.chunk) for cell in cells_of(form)]
        remainder = ends[0] % scale.chunk / scale.chunk if ends else 0.0
        return remainder, sum(not 0 <= end < scale.chunk for end in ends)

    def follow_ups(form, sign, free, held):
        after = free + sign * cluster.demand[form]
        still_held = held - Counter([form] * (sign == LEAVES))
        possible = [(other, LEAVES) for other in still_held] + [
            (other, ARRIVES) for other in followers if fits(other, after)
        ]

        for other, other_sign in possible:
            remainder, wraps = outcome(other, other_sign, after)
            needs_room = other_sign == ARRIVES and not fits(other, free)
            is_related = needs_room or set(cells_of(form)) & set(cells_of(other))
            is_pointless = (other, other_sign) == (form, -sign) or (other_sign == ARRIVES and wraps > 0)
            if is_related and not is_pointless:
                yield other_sign, needs_room, wraps, math.ceil(round(REMAINDER_STEPS * remainder, 9))

    def other_room(form, sign, free):
        """Return the largest odd size that comes to fit into the remainder of other cells, or ceases to."""
        after = free + sign * cluster.demand[form]
        sizes = [0]
        for other in followers:
            is_apart = not set(cells_of(form)) & set(cells_of(other))
            if is_apart and fits(other, free) != fits(other, after) and outcome(other, ARRIVES, after)[1] == 0:
                sizes += [cluster.demand[other][cell] % scale.chunk for cell in cells_of(other)]
        return max(sizes)

    found = []
    for pm in np.flatnonzero(cluster.active):
        free = cluster.capacity[:, pm] - cluster.used[:, pm]
        vms = np.flatnonzero(may_move & (cluster.bin_of == pm))
        held = Counter((cluster.shape_of[vm], cluster.variant_of[vm]) for vm in vms)

        for form, sign in [(form, LEAVES) for form in held] + [(form, ARRIVES) for form in forms if fits(form, free)]:
            remainder, wraps = outcome(form, sign, free)
            leavers = [vm for vm in vms if sign == LEAVES and (cluster.shape_of[vm], cluster.variant_of[vm]) == form]
            gains = [max(slots[leavers, column].tolist(), default=0.0) for column in GAIN_COLUMNS]
            next_moves = sorted(follow_ups(form, sign, free, held))
            room = other_room(form, sign, free)
            found.append((pm, sign, round(remainder * scale.chunk), wraps, next_moves, room, gains))
    return sorted(found)
