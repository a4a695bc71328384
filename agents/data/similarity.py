"""Recognising an instance that is nearly a copy of a training instance, such as the next night's snapshot of a cluster.

A run keeps the smallest hashes of each training instance's parts. They are a random sample of those parts, from which
we estimate how much of one instance the other contains.

Source: Broder, "On the resemblance and containment of documents", 1997.
"""

from collections.abc import Iterable, Iterator, Sequence

from allocenv.utils.hashing import checksum

HASH_DIGITS = 10
MIN_SAMPLE = 5  # fewer of an instance's parts may well be among those of a larger one by chance


def sketch_of(parts: Iterable[object], size: int | None) -> str:
    """Return the sample of an instance's parts that a run stores; empty if it has none."""
    return " ".join(sorted(_hashes(parts))[:size])


def largest_share(parts: Iterable[object], sketches: Sequence[str]) -> float:
    """Return the largest share of a sketched instance that is among these parts, or the other way round."""
    hashes = _hashes(parts)
    return max((share for sketch in sketches for share in _shares(hashes, sketch.split())), default=0.0)


def _shares(hashes: set[str], sample: Sequence[str]) -> Iterator[float]:
    n_shared = len(hashes.intersection(sample))
    if n_shared == 0:
        return
    yield n_shared / len(sample)

    # The sample says nothing about hashes above its last one.
    n_comparable = sum(part_hash <= sample[-1] for part_hash in hashes)
    if n_comparable >= MIN_SAMPLE:
        yield n_shared / n_comparable


def _hashes(parts: Iterable[object]) -> set[str]:
    return {checksum(repr(part))[:HASH_DIGITS] for part in parts}
