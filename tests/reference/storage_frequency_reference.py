"""The rule `frequency`, the slow and obvious way, on a `storage_reference.SlowStorage`."""

from statistics import fmean


def pages_of(storage, request):
    _, first, n, _ = storage.requests[request]
    return range(first, first + n)


def count(storage, page, half_life):
    """Sum the earlier accesses of a page, each discounted by the page accesses since."""
    total = 0.0
    since = 0
    for request in reversed(range(storage.at)):
        if page in pages_of(storage, request):
            total += 0.5 ** (since / (half_life * storage.devices[0].capacity))
        since += len(pages_of(storage, request))
    return total


def admits(storage, settings):
    fast = storage.devices[0]
    pages = pages_of(storage, storage.at)
    missing = [page for page in pages if page not in fast.pages]
    if not missing or len(pages) > fast.capacity:
        return False

    *_, write = storage.requests[storage.at]
    frequency = fmean(count(storage, page, settings.half_life) for page in missing) + write
    if len(fast.pages) + len(missing) <= fast.capacity:
        return frequency >= settings.threshold
    return frequency >= count(storage, fast.pages[-1], settings.half_life) + settings.margin


def choose_victims(storage):
    """Put the pages that leave last in the LRU list; return the places left free after the request."""
    fast = storage.devices[0]
    pages = pages_of(storage, storage.at)
    free = fast.capacity - len({*fast.pages, *pages})
    ages = {page: storage.at - storage.last_access[page] for page in fast.pages if page not in pages}

    while free < 0:
        victim = list(ages)[-1]
        run = [victim]
        for step in (1, -1):
            page = victim + step
            while (
                len(run) < 32
                and ages.get(page, -1) >= ages[victim] / 4
                and storage.address[page] - storage.address[victim] == page - victim
            ):
                run.append(page)
                page += step

        for page in sorted(run, reverse=True):
            del ages[page]
            fast.pages.remove(page)
            fast.pages.append(page)
        free += len(run)

    return free
