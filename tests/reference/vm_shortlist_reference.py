"""The VMs that `shortlist.py` leaves out, from the definition and the records of a snapshot."""

from tests.reference.vm_episode_reference import UNITS, ReferenceEpisode
from tests.reference.vm_look_ahead_reference import TOLERANCE, ReferenceOutlook


def shortlist(episode: ReferenceEpisode, outlook: ReferenceOutlook) -> list[bool]:
    """Return whether each slot may be chosen. The last one stops the episode."""
    is_listed = episode.slot_mask()
    for slot, vm in enumerate(episode.vms.values()):
        if slot not in outlook.unmoved_vms:
            is_listed[slot] = False
        elif is_listed[slot] and _is_whole_chunks(vm, episode.objective):
            room_gain = max(outlook.room_made(slot), outlook.room_for_blocker(slot))
            is_listed[slot] = outlook.leave_gain(slot) + outlook.price(slot) + room_gain > TOLERANCE
    return is_listed


def plain_shortlist(episode: ReferenceEpisode, has_moved: list[bool]) -> list[bool]:
    """Return whether each slot may be chosen under the plain observation, given whether each VM has moved."""
    return [is_legal and not moved for is_legal, moved in zip(episode.slot_mask(), [*has_moved, False], strict=True)]


def _is_whole_chunks(vm, objective) -> bool:
    if objective.description != "fragment rate":
        return False

    (term,) = objective.terms
    size = (vm.per_cell | vm.per_host).get(term.resource, 0)
    return size > 0 and size % (term.chunk * UNITS[term.resource]) == 0
