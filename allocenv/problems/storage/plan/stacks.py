"""Settings of storage stacks, with their commands and the admission rule that results.

A stack is a row of knobs and a knob a row of options, with the stack's default first. Sources: casadm(8) and the Open
CAS Linux administration guide; Linux, Documentation/admin-guide/bcache.rst; lvmcache(7); OpenZFS, zfs(4) and
zfsprops(7).
"""

from itertools import product
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.model import STAY, serve
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.trace import PAGE_BYTES

RUNS = 128  # sequential runs tracked at a time by bcache, and by Open CAS for each core device
FULL_MARGIN = 512  # Open CAS treats a cache as full if it has no more free pages than these plus the request's
NOWHERE = -1


class Admission(NamedTuple):
    """Conditions for admitting a request to the cache; all must hold."""

    reads: bool = True
    writes: bool = True
    largest: int = 1 << 30  # maximum pages of a request
    hits: int = 0  # Open CAS nhit: required requests for each page, including this one; 0: no condition
    filled: float = 0.0  # share of the cache in use from which `hits` applies
    cutoff: int = 0  # pages: a sequential run of at least this length bypasses the cache; 0: none does
    by_task: bool = False  # bcache: a run's first request may bypass too, and so do all of a task with long runs
    when_full: bool = False  # Open CAS: the cut-off applies only while the cache is full


class Memory(NamedTuple):
    """State of the admission rules. M pages, C pages of the cache, R runs in order of recency."""

    seen: IntArray  # [M]  requests that touched the page while it was in `ring`
    place: IntArray  # [M]  position in `ring`
    ring: IntArray  # [2 C]  pages counted most recently, or NOWHERE
    run_at: IntArray  # [2 M]  the run that ends there (page, write), if `end` agrees
    end: IntArray  # [R]
    length: LongArray  # [R]  pages
    newer: IntArray  # [R + 1]  ring through all runs; the last entry lies between the newest and the oldest
    older: IntArray  # [R + 1]
    next_place: LongArray  # [1]  next position in `ring`
    task: Array  # [2]  pages of the task's current run, and the moving average of its runs


def empty_memory(pages: int, capacity: int) -> Memory:
    """Return the initial state of the admission rules."""
    return Memory(
        seen=np.zeros(pages, np.int32),
        place=np.zeros(pages, np.int32),
        ring=np.full(2 * capacity, NOWHERE, np.int32),
        run_at=np.zeros(2 * pages, np.int32),
        end=np.full(RUNS, NOWHERE, np.int32),
        length=np.zeros(RUNS, np.int64),
        newer=np.roll(np.arange(RUNS + 1, dtype=np.int32), -1),
        older=np.roll(np.arange(RUNS + 1, dtype=np.int32), 1),
        next_place=np.zeros(1, np.int64),
        task=np.zeros(2),
    )


@inlined
def passes_as_run(x, m, t, rule, full):
    """Return whether the request belongs to a sequential run long enough to bypass the cache; updates the run."""
    first, n = x.first_page[t], x.n_pages[t]
    write = 1 if x.is_write[t] and not rule.by_task else 0  # bcache tracks reads and writes together
    run, known = m.newer[RUNS], False  # the oldest run, to be replaced
    if first > 0 and x.address[first - 1] + 1 == x.address[first]:
        before = 2 * (first - 1) + write
        if m.end[m.run_at[before]] == before:
            run, known = m.run_at[before], True
    if not known:
        m.length[run] = 0
        m.task[1] = (7 * m.task[1] + m.task[0]) / 8
    end = 2 * (first + n - 1) + write
    m.end[run], m.run_at[end] = end, run
    m.length[run] += n
    m.newer[m.older[run]], m.older[m.newer[run]] = m.newer[run], m.older[run]
    newest = m.older[RUNS]
    m.older[run], m.newer[run] = newest, RUNS
    m.newer[newest] = m.older[RUNS] = run
    m.task[0] = m.length[run]
    if rule.by_task:
        return max(m.task[0], m.task[1]) >= rule.cutoff
    return known and m.length[run] >= rule.cutoff and (full or not rule.when_full)


@inlined
def seen_often(m, first, n, held, hits):
    """Return whether every page was seen `hits` times. Requests that are partly cached are always admitted."""
    if held == n:
        for page in range(first, first + n):
            m.seen[page] = 0
        return True
    often = True
    for page in range(first, first + n):
        if m.ring[m.place[page]] == page:
            m.seen[page] += 1
            often &= m.seen[page] >= hits
        else:
            m.place[page] = m.next_place[0]
            m.ring[m.next_place[0]] = page
            m.next_place[0] = (m.next_place[0] + 1) % m.ring.size
            m.seen[page] = 1
            often = False
    return often or held > 0


@inlined
def admits(x, rules, s, b, m, rule):
    """Return whether the next request is admitted to the cache."""
    t = s.next_request[b]
    first, n = x.first_page[t], x.n_pages[t]
    used, capacity = s.alloc.used[b, 0, 0], rules.capacity[0]
    if rule.cutoff > 0 and passes_as_run(x, m, t, rule, capacity - used <= FULL_MARGIN + n):
        return False
    if n > rule.largest or not (rule.writes if x.is_write[t] else rule.reads):
        return False
    if rule.hits == 0 or used < rule.filled * capacity:
        return True
    held = 0
    for page in range(first, first + n):
        held += s.alloc.bin_of[b, page] == 0
    return seen_often(m, first, n, held, rule.hits)


@kernel
def replay_admission(x, rules, s, b, m, rule, latency, n):
    """Serve the next n requests; write the latency of each [n]."""
    for i in range(n):
        target = 0 if admits(x, rules, s, b, m, rule) else STAY
        latency[i] = serve(x, rules, s, b, target)


class Admitting:
    """Cache with an admission rule, as a Replayer."""

    def __init__(self, rule: Admission) -> None:
        self.rule = rule
        self._memory: Memory | None = None

    def __call__(self, run: Simulation, n: int) -> None:
        if self._memory is None:
            self._memory = empty_memory(run.trace.n_pages, int(run.rules.capacity[0]))
        replay_admission(run.trace.requests, run.rules, run.state, 0, self._memory, self.rule, run.next_latencies(n), n)


KIB = 1024


class Option(NamedTuple):
    """Option of a knob."""

    label: str  # empty: not shown
    commands: tuple[str, ...]
    rule: tuple[tuple[str, Any], ...]  # fields of `Admission`; `through`: whether writes go to both devices


class Stack(NamedTuple):
    """Storage stack that can be simulated."""

    title: str
    off: tuple[str, ...]  # the commands that switch the cache off
    knobs: tuple[tuple[Option, ...], ...]
    together: int  # number of leading knobs that depend on each other: all their combinations are tried


Setting = tuple[Option, ...]  # one option for each knob


def default_of(stack: Stack) -> Setting:
    """Return the default setting of a stack."""
    return tuple(knob[0] for knob in stack.knobs)


def combinations(stack: Stack) -> list[Setting]:
    """Return all combinations of the knobs that depend on each other, with the others at their default."""
    rest = default_of(stack)[stack.together :]
    return [(*some, *rest) for some in product(*stack.knobs[: stack.together])]


def label_of(setting: Setting) -> str:
    """Return a short label of the setting."""
    return ", ".join(option.label for option in setting if option.label)


def commands_of(setting: Setting) -> list[str]:
    """Return the shell commands that apply the setting."""
    return [command for option in setting for command in option.commands]


def rule_of(setting: Setting, page_bytes: int = PAGE_BYTES) -> tuple[Admission, bool]:
    """Return the admission rule of the setting, and whether writes go to both devices."""
    fields: dict[str, Any] = {}
    for option in setting:
        fields.update(option.rule)
    through = bool(fields.pop("through", False))
    for name, least in (("largest", 0), ("cutoff", 1)):  # convert bytes to pages of the trace
        if name in fields:
            fields[name] = max(fields[name] // page_bytes, least)
    return Admission(**fields), through


def size_text(n: int) -> str:
    """Return a number of bytes as text, such as `16 KiB`."""
    if n >= KIB**3:
        return f"{n / KIB**3:,.1f} GiB"
    return f"{n // KIB**2} MiB" if n >= KIB**2 else f"{n // KIB} KiB"


def _casadm_classes(n: int) -> str:
    lines = (
        "IO class id,IO class name,Eviction priority,Allocation",
        "0,unclassified,22,1.00",
        f"1,request_size:gt:{n}&done,1,0.00",
    )
    text = "\\n".join(lines)
    return f"printf '{text}\\n' > classes.csv; casadm -C -C -i 1 -f classes.csv"


_BCACHE = "/sys/block/bcache0/bcache"
_NEVER_BYPASS = tuple(f"echo 0 > {_BCACHE}/cache/congested_{way}_threshold_us" for way in ("read", "write"))
_CUTOFFS = (4 * KIB**2, 0, KIB**2, 256 * KIB, 128 * KIB, 64 * KIB, 48 * KIB, 32 * KIB, 16 * KIB)

STACKS = {
    "opencas": Stack(
        "Open CAS",
        ("casadm -Q -i 1 -c pt  # from write-back: add -f yes",),
        (
            (
                Option("write-through", ("casadm -Q -i 1 -c wt",), (("through", True),)),
                Option("write-back", ("casadm -Q -i 1 -c wb",), ()),
                Option("write-only", ("casadm -Q -i 1 -c wo",), (("reads", False),)),
                Option("write-around", ("casadm -Q -i 1 -c wa",), (("writes", False),)),
            ),
            (
                Option("", ("casadm -X -n promotion -i 1 -p always",), ()),
                *(
                    Option(
                        f"nhit {hits}",
                        (
                            "casadm -X -n promotion -i 1 -p nhit",
                            f"casadm -X -n promotion-nhit -i 1 -t {hits} -o 0",
                        ),
                        (("hits", hits),),
                    )
                    for hits in (2, 3, 4, 6, 8, 16)
                ),
            ),
            (
                Option("", (), ()),
                *(
                    Option(f"up to {size_text(n)}", (_casadm_classes(n),), (("largest", n),))
                    for n in (8 * KIB, 16 * KIB, 32 * KIB, 64 * KIB, 128 * KIB)
                ),
            ),
            (
                Option(
                    "", ("casadm -X -n seq-cutoff -i 1 -p full -t 1024",), (("cutoff", KIB**2), ("when_full", True))
                ),
                *(
                    Option(
                        f"seq-cutoff {size_text(n)}",
                        (f"casadm -X -n seq-cutoff -i 1 -p always -t {n // KIB}",),
                        (("cutoff", n),),
                    )
                    for n in (256 * KIB, 64 * KIB, 16 * KIB)
                ),
            ),
        ),
        together=2,
    ),
    "bcache": Stack(
        "bcache",
        (f"echo none > {_BCACHE}/cache_mode",),
        (
            (
                Option("writethrough", (f"echo writethrough > {_BCACHE}/cache_mode",), (("through", True),)),
                Option("writeback", (f"echo writeback > {_BCACHE}/cache_mode",), ()),
                Option("writearound", (f"echo writearound > {_BCACHE}/cache_mode",), (("writes", False),)),
            ),
            tuple(
                Option(
                    f"sequential_cutoff {size_text(n) if n else 'off'}",
                    (f"echo {n} > {_BCACHE}/sequential_cutoff", *(() if n == _CUTOFFS[0] else _NEVER_BYPASS)),
                    (("cutoff", n), ("by_task", True)) if n else (),
                )
                for n in _CUTOFFS
            ),
        ),
        together=2,
    ),
    "lvm": Stack(
        "LVM writecache",
        ("lvconvert --splitcache vg/main",),
        ((Option("as created", ("lvconvert --type writecache --cachevol fast vg/main",), (("reads", False),)),),),
        together=1,
    ),
}
NOT_SIMULATED = {
    "lvm": {
        "LVM cache (dm-cache)": "its policy smq admits by a hot-spot queue of its own that has no setting; the "
        "settings of the older mq are accepted and ignored",
    },
    "zfs": {
        "ZFS L2ARC": "it is fed with what the ARC in memory is about to drop, which a block trace does not show",
        "ZFS special vdev": "it takes blocks by their size when they are written and never moves them",
    },
}
NAMES = tuple(dict.fromkeys([*STACKS, *NOT_SIMULATED]))
