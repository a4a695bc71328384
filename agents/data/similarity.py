"""Recognising an instance that is nearly a copy of a training instance, such as the next night's snapshot of a cluster.

A run keeps the smallest hashes of each training instance's parts. They are a random sample of those parts, so the
share of them that another instance has estimates how much of the training instance it contains.

Source: Broder, "On the resemblance and containment of documents", 1997.
"""

from collections.abc import Iterable, Sequence

from allocenv.utils.hashing import checksum

SKETCH_SIZE = 64
HASH_DIGITS = 10
NEAR_COPY_SHARE = 0.8


def sketch_of(parts: Iterable[object]) -> str:
    """Return the sample of an instance's parts that a run stores; empty if it has none."""
    return " ".join(sorted(_hashes(parts))[:SKETCH_SIZE])


def largest_share(parts: Iterable[object], sketches: Sequence[str]) -> float:
    """Return the largest share of a sketched instance that is among these parts, from 0 to 1."""
    hashes = _hashes(parts) if sketches else set()
    samples = (sketch.split() for sketch in sketches)
    return max((len(hashes.intersection(sample)) / len(sample) for sample in samples if sample), default=0.0)


def _hashes(parts: Iterable[object]) -> set[str]:
    return {checksum(repr(part))[:HASH_DIGITS] for part in parts}
