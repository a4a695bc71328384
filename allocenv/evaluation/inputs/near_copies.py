"""Instances in a user's files that are nearly equal. They are no independent evidence, so they count as one."""

from collections.abc import Mapping, Sequence

from allocenv.agents.data.similarity import largest_share, sketch_of
from allocenv.core import Instance
from allocenv.core.instances.own_data import OwnData
from allocenv.utils.notes import Note, Weight


def find_near_copies(instances: Sequence[tuple[str, Instance]], own_data: OwnData) -> dict[str, str]:
    """Return the label of the first instance of its group, for each later one.

    A chain of near copies is one group, such as the nightly snapshots of a cluster that changes slowly.
    """
    first_by_label: dict[str, str] = {}
    sketches: dict[str, str] = {}
    for label, instance in instances:
        parts = list(own_data.parts(instance))

        similar = []
        if largest_share(parts, list(sketches.values())) >= own_data.near_copy_share:  # most instances need no more
            similar = [
                other for other in sketches if largest_share(parts, [sketches[other]]) >= own_data.near_copy_share
            ]

        groups = {first_by_label[other] for other in similar}
        first = next((other for other in sketches if other in groups), label)
        first_by_label |= {other: first for other, group in first_by_label.items() if group in groups} | {label: first}
        sketches[label] = sketch_of(parts, own_data.sketch_size)

    return {label: first for label, first in first_by_label.items() if label != first}


def near_copy_cautions(originals: Mapping[str, str], n_instances: int, own_data: OwnData) -> list[Note]:
    """Return a caution if `find_near_copies` has found any."""
    if not originals:
        return []

    copy, original = next(iter(originals.items()))
    text = (
        f"{len(originals)} of these {n_instances} instances, such as {copy}, share many of their {own_data.parts_name} "
        f"with an earlier one, such as {original}. Such instances count as one, with their mean."
    )
    return [Note(text, Weight.CAUTION)]


def with_near_copies(sources: Mapping[str, str], originals: Mapping[str, str]) -> dict[str, str]:
    """Return the recording of each instance that has one, where those of near copies are merged into one."""
    merged = dict(sources)
    for copy, original in originals.items():
        old, new = merged.get(copy, copy), merged.get(original, original)
        merged = {label: new if source == old else source for label, source in merged.items()}
        merged |= {copy: new, original: new}
    return merged
