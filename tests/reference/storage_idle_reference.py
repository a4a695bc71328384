"""Migration in idle time the slow and obvious way, on `storage_reference.SlowStorage`; SSDs only, and no guard.

Written from the docstrings of `problems/storage/simulator/idle.py` and `modes/joint.py`. Times are in microseconds.
"""

from tests.reference.storage_reference import STAY, WRITE, split_into_runs

DEMOTE_FIRST, SHORT_READ_AHEAD, LONG_READ_AHEAD, WAIT = range(4)  # the variants of mode `joint`
MARGINS = {SHORT_READ_AHEAD: 4, LONG_READ_AHEAD: 16}

MAX_READ_AHEAD_PAGES = 64
MAX_SEQUENTIAL_GAP = 64  # in requests
DEMOTION_DELAY_US = 1000.0
MAX_DEMOTED_RUN_PAGES = 8


def serve_and_migrate(storage, settings, wear_us):
    """Serve the next request, use the idle time after it, and return the request's latency."""
    _, first, n_pages, is_write = storage.requests[storage.next_request]
    pages = range(first, first + n_pages)
    is_sequential = not is_write and follows_recent_page(storage, first)

    target = write_target(storage, pages, settings, wear_us) if is_write else read_target(storage, pages, settings)
    latency = storage.serve(target)

    use_idle_time(storage, pages, settings.read_ahead if is_sequential else 0, settings.reserve)
    return latency


def joint_actions(storage):
    """Return the legal pairs of device and variant for the next request."""
    _, first, n_pages, is_write = storage.requests[storage.next_request]
    pages = range(first, first + n_pages)
    slowest = len(storage.devices) - 1
    devices = [index for index in range(slowest) if may_place(storage, pages, is_write, index)]

    variants = [WAIT]
    if 0 in devices:
        variants.append(DEMOTE_FIRST)
    if not is_write and follows_recent_page(storage, first):
        variants += MARGINS
    return {(device, variant) for device in [*devices, slowest] for variant in variants}


def joint_step(storage, device, variant, reserve):
    """Serve the next request, and the following ones while they leave no choice. Return their total latency."""
    slowest = len(storage.devices) - 1

    latency = serve_jointly(storage, device, variant, reserve)
    while storage.next_request < len(storage.requests) and len(joint_actions(storage)) == 1:
        latency += serve_jointly(storage, slowest, WAIT, reserve)
    return latency


def serve_jointly(storage, device, variant, reserve):
    _, first, n_pages, is_write = storage.requests[storage.next_request]
    pages = range(first, first + n_pages)
    latency = storage.serve(STAY if device == len(storage.devices) - 1 and not is_write else device)

    if variant == DEMOTE_FIRST:
        for page in reversed(pages):
            held = storage.devices[storage.device_of(page)].pages
            held.remove(page)
            held.append(page)

    use_idle_time(storage, pages, MARGINS.get(variant, 0), reserve)
    return latency


def use_idle_time(storage, pages, margin, reserve):
    if storage.next_request < len(storage.requests):
        if margin > 0:
            read_ahead(storage, range(pages.stop, pages.stop + min(len(pages) + margin, MAX_READ_AHEAD_PAGES)))
        demote(storage, reserve)


def follows_recent_page(storage, page):
    is_adjacent = page > 0 and storage.address[page - 1] == storage.address[page] - 1
    return is_adjacent and storage.next_request - storage.last_access.get(page - 1, -1000) <= MAX_SEQUENTIAL_GAP


def arrival(storage):
    return storage.requests[storage.next_request][0] * 1e-3


def idle_from(storage):
    return max(device.free_at for device in storage.devices)


def has_room(device, pages):
    return sum(page not in device.pages for page in pages) <= device.n_free


def may_place(storage, pages, is_write, index):
    """A write needs only room. A read must move some pages up, and none down."""
    holders = [storage.device_of(page) for page in pages]
    moves_up = min(holders) >= index and max(holders) > index
    return (is_write or moves_up) and has_room(storage.devices[index], pages)


def read_target(storage, pages, settings):
    if storage.accesses.get(pages[0], 0) + 1 < settings.min_read_uses:
        return STAY
    return next((index for index in range(len(storage.devices) - 1) if may_place(storage, pages, False, index)), STAY)


def write_target(storage, pages, settings, wear_us):
    def cost(index):
        device = storage.devices[index]
        latency = max(device.free_at - arrival(storage), 0.0)
        latency += device.transfer_time(WRITE, len(pages))
        return latency + (settings.wear_weight * wear_us * len(pages) if index == 0 else 0.0)

    slowest = len(storage.devices) - 1
    return min([slowest, *(index for index in range(slowest) if has_room(storage.devices[index], pages))], key=cost)


def read_ahead(storage, pages):
    fastest = storage.devices[0]
    for source, run in split_into_runs(pages, storage.device_of):
        if source == 0:
            continue
        if idle_from(storage) >= arrival(storage) or len(run) > fastest.n_free:
            return

        storage.move_run(source, 0, run, idle_from(storage))
        for page in run:
            storage.relocate(page, 0)
        fastest.written += len(run)


def demote(storage, reserve):
    start = idle_from(storage) + DEMOTION_DELAY_US
    for index, device in enumerate(storage.devices[:-1]):
        while device.n_free < int(reserve * device.capacity) and start < arrival(storage):
            oldest = [storage.address[page] for page in device.pages[::-1][:MAX_DEMOTED_RUN_PAGES]]
            n_pages = 1
            while n_pages < len(oldest) and oldest[n_pages] == oldest[0] + n_pages:
                n_pages += 1

            storage.make_room(index, device.n_free + n_pages, start)
            start = max(start, idle_from(storage))
