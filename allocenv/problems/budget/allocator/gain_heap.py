"""A binary max-heap of prompts, ordered by the gain from their next rollout, for greedy allocation in kernels.

The heap is the first `size` entries of two parallel arrays, `gains` and `prompts`. Ties go to the prompt with fewer
rollouts (`counts`, indexed by prompt), then to the one with the lower index.
"""

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import inlined, merged


@merged
def heapify(gains: Array, prompts: IntArray, counts: LongArray, size: int) -> None:
    """Arrange the first `size` entries as a heap."""
    for position in range(size // 2 - 1, -1, -1):
        sift_down(gains, prompts, counts, position, size)


@inlined
def sift_down(gains: Array, prompts: IntArray, counts: LongArray, position: int, size: int) -> None:
    """Move the entry at `position` down until it comes before both of its children."""
    gain = gains[position]
    prompt = prompts[position]

    while True:
        child = 2 * position + 1
        if child >= size:
            break

        right = child + 1
        if right < size:
            if gains[right] == gains[child]:
                child += int(_wins_tie(counts, prompts[right], prompts[child]))
            else:
                child += int(gains[right] > gains[child])  # branch-free, because this comparison is unpredictable

        if gain > gains[child] or (gain == gains[child] and _wins_tie(counts, prompt, prompts[child])):
            break

        gains[position] = gains[child]
        prompts[position] = prompts[child]
        position = child

    gains[position] = gain
    prompts[position] = prompt


@inlined
def _wins_tie(counts: LongArray, prompt: int, other: int) -> bool:
    return bool(counts[prompt] < counts[other] or (counts[prompt] == counts[other] and prompt < other))
