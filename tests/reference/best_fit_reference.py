"""Best fit by a scan of all places for every arrival."""

from allocenv.problems.vm.instances import best_fit


def fill(machines, pool, target_free, rng):
    """Return the shape, machine and variant of each VM that arrives and finds room."""
    free = machines.free.copy()
    placed = []
    n_failures = 0

    while True:
        shapes = pool[rng.integers(len(pool), size=best_fit.ARRIVALS_PER_BATCH)]
        for shape, tie_breaker in zip(shapes, rng.random(len(shapes)), strict=True):
            if free[:, machines.cpu_rows].sum() <= target_free or n_failures >= best_fit.MAX_FAILURES:
                return placed

            places = tightest_places(machines, free, shape)
            n_failures = 0 if places else n_failures + 1
            if places:
                pm, variant = places[int(tie_breaker * len(places))]
                free[pm] -= machines.demand[shape, variant]
                placed.append((shape, pm, variant))


def tightest_places(machines, free, shape):
    free_cores = {}
    for pm in range(len(free)):
        for variant in range(machines.n_variants[shape]):
            demand = machines.demand[shape, variant]
            if machines.is_open[pm] and (demand <= free[pm]).all():
                free_cores[pm, variant] = sum(free[pm, row] for row in machines.cpu_rows if demand[row] > 0)
    return [place for place, cores in free_cores.items() if cores == min(free_cores.values())]
