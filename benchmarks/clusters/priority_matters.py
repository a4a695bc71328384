"""The benchmark of "Priority Matters" (arXiv 2511.08373): its instances seed for seed, and the default scheduler.

A cell of the benchmark is a number of nodes, pods a node, priorities and a share of use. All nodes are alike. Replica
sets arrive one after the other, and the default scheduler places their pods, evicting less important ones if it must.
Pods that still wait are the question: which moves let them run?
"""

import hashlib
import math
import random
from collections import Counter
from typing import Any, NamedTuple

from benchmarks.clusters.kubernetes_objects import cluster, node, pod

Json = dict[str, Any]


class Cell(NamedTuple):
    """A cell of the benchmark."""

    nodes: int
    pods_a_node: int
    priorities: int
    use: float


class ReplicaSet(NamedTuple):
    """Equal pods that arrive together. A higher priority is more important."""

    priority: int
    needs: tuple[int, int]  # millicores, bytes
    replicas: int


class Scheduled(NamedTuple):
    """An instance after the default scheduler has done what it can."""

    sets: list[ReplicaSet]
    room: tuple[int, int]  # of each node: millicores, bytes
    held: list[list[int]]  # of each node: the replica set of each of its pods
    waiting: list[int]  # replica sets of the pods that no node takes


def stream(seed: int, *labels: str) -> random.Random:
    """Return the generator that the authors use for one purpose."""
    digest = hashlib.blake2b(seed.to_bytes(16, "big"), digest_size=16)
    for label in labels:
        digest.update(b"\0" + label.encode())
    return random.Random(int.from_bytes(digest.digest(), "big"))


def drawn(cell: Cell, seed: int) -> tuple[list[ReplicaSet], tuple[int, int]]:
    """Return the replica sets in order of arrival, and what each node offers."""
    sizes, left = [], cell.nodes * cell.pods_a_node
    counts, cpu, memory, base = (stream(seed, label) for label in ("rs-sizes", "rs-cpu", "rs-mem", "base"))
    while left:
        sizes.append(counts.randint(1, min(4, left)))
        left -= sizes[-1]
    needs = [(cpu.randint(100, 1000), memory.randint(10**8, 10**9)) for _ in sizes]
    sets = [ReplicaSet(base.randint(1, cell.priorities), need, n) for need, n in zip(needs, sizes, strict=True)]
    room = []
    for resource in (0, 1):
        asked = sum(one.needs[resource] * one.replicas for one in sets)
        largest = max(one.needs[resource] for one in sets)
        room.append(max(largest, math.ceil(math.ceil(asked / cell.use) / cell.nodes)))
    return sets, (room[0], room[1])


class DefaultScheduler:
    """The default profile's scores (fit 1, balance 1, spread 2) and its preemption on one node at a time."""

    def __init__(self, sets: list[ReplicaSet], room: tuple[int, int], nodes: int, seed: int) -> None:
        self.sets, self.room, self.ties = sets, room, random.Random(seed)
        self.held: list[list[int]] = [[] for _ in range(nodes)]
        self.used = [[0, 0] for _ in range(nodes)]

    def change(self, kind: int, at: int, sign: int) -> None:
        (self.held[at].append if sign > 0 else self.held[at].remove)(kind)
        for resource in (0, 1):
            self.used[at][resource] += sign * self.sets[kind].needs[resource]

    def fits(self, kind: int, at: int) -> bool:
        return all(self.used[at][r] + self.sets[kind].needs[r] <= self.room[r] for r in (0, 1))

    def best_node(self, kind: int, nodes: list[int]) -> int:
        spread = {at: self.held[at].count(kind) * math.log(len(nodes) + 2) + 2 for at in nodes}
        high, low = max(spread.values()), min(spread.values())
        scores = {}
        for at in nodes:
            shares = [(self.used[at][r] + self.sets[kind].needs[r]) / self.room[r] for r in (0, 1)]
            least_allocated = sum(int(100 * (1 - share)) for share in shares) // 2
            balanced = int(100 * (1 - abs(shares[0] - shares[1]) / 2))
            scores[at] = least_allocated + balanced + 2 * int(100 * (high + low - spread[at]) / high)
        return self.ties.choice([at for at in nodes if scores[at] == max(scores.values())])

    def victims(self, kind: int, at: int) -> list[int] | None:
        """Return the less important pods that would have to go; the important ones stay while there is room."""
        lower = sorted(
            (one for one in self.held[at] if self.sets[one].priority < self.sets[kind].priority),
            key=lambda one: -self.sets[one].priority,
        )
        free = [
            self.room[r] - self.used[at][r] - self.sets[kind].needs[r] + sum(self.sets[one].needs[r] for one in lower)
            for r in (0, 1)
        ]
        if min(free) < 0 or not lower:
            return None
        gone = []
        for one in lower:
            if all(self.sets[one].needs[r] <= free[r] for r in (0, 1)):
                free = [free[r] - self.sets[one].needs[r] for r in (0, 1)]
            else:
                gone.append(one)
        return gone

    def place(self, queue: list[int]) -> list[int]:
        """Place the pods, the important ones first; return those that wait."""
        queue, tried = list(queue), []
        while queue:
            queue.sort(key=lambda one: -self.sets[one].priority)
            kind = queue.pop(0)
            if nodes := [at for at in range(len(self.held)) if self.fits(kind, at)]:
                self.change(kind, self.best_node(kind, nodes), 1)
                continue
            choices = []
            for at in range(len(self.held)):
                if gone := self.victims(kind, at):
                    ranks = [self.sets[one].priority for one in gone]
                    choices.append((max(ranks), sum(rank + 2**31 for rank in ranks), len(gone), at, gone))
            if not choices:
                tried.append(kind)
                continue
            *_, at, gone = min(choices)
            for one in gone:
                self.change(one, at, -1)
            self.change(kind, at, 1)
            queue, tried = queue + gone + tried, []
        return tried


def scheduled(cell: Cell, index: int) -> Scheduled:
    """Return an instance of the cell as the default scheduler leaves it. The same index gives the same instance."""
    seed = stream(index, "seeds").getrandbits(63) or 1
    sets, room = drawn(cell, seed)
    scheduler = DefaultScheduler(sets, room, cell.nodes, index)
    waiting: list[int] = []
    for kind, one in enumerate(sets):
        waiting = scheduler.place([kind] * one.replicas) + waiting
    return Scheduled(sets, room, scheduler.held, scheduler.place(waiting))


def snapshot(found: Scheduled) -> Json:
    """Return the instance as `kubectl get -o json` prints it."""
    cpu, memory = found.room
    nodes = [node(f"node-{at}", f"{cpu}m", str(memory)) for at in range(len(found.held))]
    places: list[tuple[int, str | None]] = [(kind, f"node-{at}") for at, held in enumerate(found.held) for kind in held]
    pods, count = [], Counter[int]()
    for kind, at in [*places, *((kind, None) for kind in found.waiting)]:
        count[kind] += 1
        one = found.sets[kind]
        name, need = f"set{kind}-{count[kind]}", (f"{one.needs[0]}m", str(one.needs[1]))
        pods.append(pod(name, at, *need, spec={"priority": one.priority}))
    return cluster(*nodes, *pods)
