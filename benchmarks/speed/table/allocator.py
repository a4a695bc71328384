"""The `Allocator` in a trainer's loop."""

from collections.abc import Iterator

import numpy as np

import allocenv
from allocenv.core import Array
from benchmarks.speed.table.measuring import Rival, Timing, calling, races, timings

N_PROMPTS = (10_000, 100_000)
RULES = ("shuffle", "retry", "knapsack_rl")
ROLLOUTS_PER_STEP = 256


def allocator() -> Iterator[Timing]:
    steps, creations, saves = zip(*map(_rivals, N_PROMPTS), strict=True)
    yield from timings("Allocator", races(steps), "a step of shuffle")
    yield from timings("Allocator", races(creations), "np.unique of its ids")
    yield from timings("Allocator", races(saves), "np.savez of its arrays")


def _rivals(n_prompts: int) -> list[dict[str, Rival]]:
    rng = np.random.default_rng(0)
    success_rates = rng.beta(0.6, 0.6, n_prompts)
    ids = [f"q{row}" for row in range(n_prompts)]
    sources = rng.choice(list("abcde"), n_prompts)

    def create(rule: str = "retry") -> allocenv.Allocator:
        return allocenv.Allocator(n_prompts, sources, ids=ids, rule=rule)

    def rewards_of(rows: Array) -> Array:
        return (rng.random(len(rows)) < success_rates[rows]).astype(float)

    def step(allocator: allocenv.Allocator) -> None:
        rows = allocator.choose(ROLLOUTS_PER_STEP)
        rewards = rewards_of(rows)
        more_rows = allocator.retry(rows, rewards)
        allocator.observe(np.append(rows, more_rows), np.append(rewards, rewards_of(more_rows)))

    allocators = {rule: create(rule) for rule in RULES}
    saved = allocators["retry"]
    write_arrays = calling(lambda: np.savez("arrays.npz", **saved.arrays()))
    return [
        {f"a step of {rule}": calling(step, allocator) for rule, allocator in allocators.items()},
        {"np.unique of its ids": calling(np.unique, ids), "creation": calling(create)},
        {"np.savez of its arrays": write_arrays, "save": calling(saved.save, "allocator.npz")},
    ]
