"""The fewest VMs that must leave a machine for a waiting VM, by trying every set of victims and all their targets."""

from itertools import combinations, permutations

from allocenv.problems.vm.cluster.cluster import Cluster
from tests.reference import vm_reference as reference
from tests.reference.vm_reference import Places


def fewest_victims(cluster: Cluster, vm: int, max_victims: int) -> int | None:
    """Return the number of victims, each of which moves straight to another machine; None if more are needed."""
    home = reference.home(cluster)
    for n_victims in range(max_victims + 1):
        for pm in range(cluster.n_pms):
            residents = [other for other, (host, _) in enumerate(home) if host == pm and other != vm]
            orders = (order for victims in combinations(residents, n_victims) for order in permutations(victims))
            if reference.may_run_on(cluster, home, vm, pm) and any(
                _makes_room(cluster, home, vm, pm, order) for order in orders
            ):
                return n_victims
    return None


def _makes_room(cluster: Cluster, places: Places, vm: int, pm: int, victims: tuple[int, ...]) -> bool:
    """Return whether the victims can leave the machine in this order, so that the VM may enter it."""
    mover = victims[0] if victims else vm
    moves = [
        move for move in reference.destinations(cluster, mover) if reference.is_legal(cluster, places, mover, *move)
    ]
    if not victims:
        return any(target == pm for target, _ in moves)

    successors = (reference.with_move(places, mover, target, variant) for target, variant in moves if target != pm)
    return any(_makes_room(cluster, successor, vm, pm, victims[1:]) for successor in successors)


def greedy_targets(machines, size, cores):
    """Return the target of each move of the greedy rule for one waiting VM, given the cores of each machine's VMs."""
    free = [cores - sum(sizes) for sizes in machines]
    stuck_sizes = set()

    def tightest(room, vm, source=None):
        fitting = [pm for pm in range(len(room)) if room[pm] >= vm and pm != source]
        return min(fitting, key=room.__getitem__, default=None)

    def victims_on(pm):
        candidates = [vm for vm in machines[pm] if vm not in stuck_sizes]
        victims = []
        while candidates and (missing := size - free[pm] - sum(victims)) > 0:
            victims.append(max(candidates, key=lambda vm: (min(vm, missing), -vm)))
            candidates.remove(victims[-1])
        return victims if free[pm] + sum(victims) >= size else []

    if tightest(free, size) is not None:
        return [tightest(free, size)]

    for pm in sorted(filter(victims_on, range(len(machines))), key=lambda pm: (len(victims_on(pm)), -free[pm])):
        room, targets = list(free), []
        for victim in victims_on(pm):
            if (target := tightest(room, victim, pm)) is None:
                stuck_sizes.add(victim)
                break
            room[target] -= victim
            targets.append(target)
        else:
            if targets:
                return [*targets, pm]
    return []
