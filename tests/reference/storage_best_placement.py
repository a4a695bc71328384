"""The least total latency of single-page requests on two devices, found by trying every admission and eviction."""

from functools import cache


def least_latency(requests, capacity, fast, slow, are_moves_charged):
    """Return the least total latency of (page, is_write) requests, if the fast device holds `capacity` pages."""
    eviction_us = fast.read_us + slow.write_us if are_moves_charged else 0
    promotion_us = fast.write_us if are_moves_charged else 0  # of a page that has just been read

    @cache
    def least_from(index, held):
        if index == len(requests):
            return 0

        page, is_write = requests[index]
        if page in held:
            return (fast.write_us if is_write else fast.read_us) + least_from(index + 1, held)

        if len(held) < capacity:
            after_admission = least_from(index + 1, held | {page})
        else:
            after_admission = eviction_us + min(least_from(index + 1, held - {victim} | {page}) for victim in held)

        if_admitted = (fast.write_us if is_write else slow.read_us + promotion_us) + after_admission
        if_bypassed = (slow.write_us if is_write else slow.read_us) + least_from(index + 1, held)
        return min(if_admitted, if_bypassed)

    return least_from(0, frozenset())
