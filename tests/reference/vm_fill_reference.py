"""The objective `fill` and FGD's measure by their definitions. For `fill`, pods are placed one at a time."""

from collections import Counter

DEFAULT_CHUNK_CORES = 16


def counted_resources(cluster):
    """Return the stored amount of one GPU for each kind of GPU, or that of 16 cores if there are none."""
    gpus = {"gpu": 1000, "nvidia.com/gpu": 1, "amd.com/gpu": 1}
    return {name: gpus[name] for name in cluster.row_names if name in gpus} or {"cpu": 1000 * DEFAULT_CHUNK_CORES}


def gpus_in(cluster, amounts):
    """Return the GPUs among amounts of all rows, [R]."""
    counted = counted_resources(cluster)
    pairs = zip(cluster.row_names, amounts, strict=True)
    return sum(int(amount) / counted[name] for name, amount in pairs if name in counted)


def typical_shapes(cluster):
    """Return the share of each of the commonest shapes that cover 95% of the pods with GPUs."""
    counts = Counter(shape for shape in cluster.shape_of.tolist() if gpus_in(cluster, cluster.demand[shape, 0]))

    def commonest_then_smallest(shape):
        return -counts[shape], cluster.shape_nodes[shape], cluster.shape_demand[shape].tolist()

    typical = Counter()
    for shape in sorted(counts, key=commonest_then_smallest):
        if typical.total() < 0.95 * counts.total():
            typical[shape] = counts[shape]
    return {shape: count / typical.total() for shape, count in typical.items()}


def count_pods(cluster, shape, free):
    """Return how many pods of the shape fit into the free amounts, [R], by trying every choice of cells."""
    demands = cluster.demand[shape, : cluster.n_variants[shape]].tolist()

    n_pods = 0
    states = {tuple(free)}
    while True:
        rests = {
            tuple(have - need for have, need in zip(state, demand, strict=True))
            for state in states
            for demand in demands
        }
        states = {rest for rest in rests if min(rest) >= 0}
        if not states:
            return n_pods
        n_pods += 1


def usable_gpus(cluster, free):
    """Return the GPUs that pods of one typical size get on a machine with these free amounts, on average."""
    return sum(
        share * count_pods(cluster, shape, free) * gpus_in(cluster, cluster.demand[shape, 0])
        for shape, share in typical_shapes(cluster).items()
    )


def gpu_value(cluster, free_by_machine):
    """Return by how much one more usable GPU lowers the objective; 0 if there are no free GPUs or no typical pods."""
    free_gpus = sum(gpus_in(cluster, free) for free in free_by_machine)
    return 1 / free_gpus if free_gpus and typical_shapes(cluster) else 0.0


def stranded_share(cluster, free_by_machine):
    """Return the objective, given the free amounts of each active machine."""
    value = gpu_value(cluster, free_by_machine)
    return 1 - value * sum(usable_gpus(cluster, free) for free in free_by_machine) if value else 0.0


def fgd_fragments(cluster):
    """Return FGD's measure for machines whose cells are GPUs, after `NodeGpuShareFragAmount` in the authors' code."""
    sizes = [(int(cluster.shape_nodes[shape]), *cluster.shape_demand[shape, :2].tolist()) for shape in cluster.shape_of]
    counts = Counter(sizes)  # by (GPUs, milli-GPUs on each, millicores)

    typical = Counter()
    for size in sorted(counts, key=lambda size: (-counts[size], size)):
        if typical.total() < 0.95 * counts.total():
            typical[size] = counts[size]

    fragments = 0.0
    for free in (cluster.capacity - cluster.used).T.tolist():
        free_gpus = free[: cluster.n_cells]
        for (n_gpus, per_gpu, cpu), count in typical.items():
            too_small = [amount for amount in free_gpus if amount < per_gpu]
            fits = 0 < n_gpus <= len(free_gpus) - len(too_small) and cpu <= free[cluster.row_of("cpu")]
            fragments += count / typical.total() * sum(too_small if fits else free_gpus) / 1000
    return fragments
