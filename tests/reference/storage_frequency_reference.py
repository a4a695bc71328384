"""The rule `frequency`, the slow and obvious way, on a `storage_reference.SlowStorage`."""

from statistics import fmean

MAX_RUN_PAGES = 32


def pages_of(storage, request):
    _, first_page, n_pages, _ = storage.requests[request]
    return range(first_page, first_page + n_pages)


def count(storage, page, half_life):
    """Sum the earlier accesses of a page, each discounted by the page accesses since."""
    total = 0.0
    since = 0
    for request in reversed(range(storage.next_request)):
        if page in pages_of(storage, request):
            total += 0.5 ** (since / (half_life * storage.devices[0].capacity))
        since += len(pages_of(storage, request))
    return total


def admits(storage, settings):
    fast = storage.devices[0]
    pages = pages_of(storage, storage.next_request)
    missing = [page for page in pages if page not in fast.pages]
    if not missing or len(pages) > fast.capacity:
        return False

    *_, is_write = storage.requests[storage.next_request]
    frequency = fmean(count(storage, page, settings.half_life) for page in missing) + is_write
    if len(fast.pages) + len(missing) <= fast.capacity:
        return frequency >= settings.threshold
    return frequency >= count(storage, fast.pages[-1], settings.half_life) + settings.margin


def choose_victims(storage):
    """Put the pages that leave last in the LRU list; return them as `SlowStorage.make_room` takes them."""
    fast = storage.devices[0]
    pages = pages_of(storage, storage.next_request)
    n_free = fast.capacity - len({*fast.pages, *pages})
    ages = {page: storage.next_request - storage.last_access[page] for page in fast.pages if page not in pages}

    n_victims = 0
    while n_free + n_victims < 0:
        victim = list(ages)[-1]
        run = [victim]
        for step in (1, -1):
            page = victim + step
            while (
                len(run) < MAX_RUN_PAGES
                and ages.get(page, -1) >= ages[victim] / 4
                and storage.address[page] - storage.address[victim] == page - victim
            ):
                run.append(page)
                page += step

        for page in sorted(run, reverse=True):
            del ages[page]
            fast.pages.remove(page)
            fast.pages.append(page)
        n_victims += len(run)

    return {0: (n_victims, 1)}
