"""The caching stacks that can be simulated: their settings, the commands that apply them, and their effects.

A stack has several knobs, and each knob has several options, of which the first is the stack's default. A setting is
one option for each knob.

Sources: casadm(8) and the Open CAS Linux administration guide; Linux, Documentation/admin-guide/bcache.rst;
lvmcache(7); OpenZFS, zfs(4) and zfsprops(7).
"""

from itertools import product
from typing import Any, NamedTuple

from allocenv.problems.storage.simulator.trace import PAGE_BYTES
from allocenv.tools.storage.plan.cache_admission import AdmissionRule

KIB = 1024
MIB = 1024**2
GIB = 1024**3

_FLUSH = "  # from write-back or write-only: add -f yes"  # casadm does not leave these modes without it


class Option(NamedTuple):
    """One option of a knob."""

    label: str  # not shown if empty
    commands: tuple[str, ...]  # the shell commands that apply it
    effects: tuple[tuple[str, int], ...]  # see `_option`


type Knob = tuple[Option, ...]
type Setting = tuple[Option, ...]


class Stack(NamedTuple):
    """A caching stack that can be simulated."""

    title: str
    off_commands: tuple[str, ...]  # the shell commands that switch the cache off
    knobs: tuple[Knob, ...]
    n_coupled: int  # the number of leading knobs that interact; all their combinations are tried

    @property
    def default(self) -> Setting:
        """The stack's default setting."""
        return tuple(knob[0] for knob in self.knobs)

    def coupled_settings(self) -> list[Setting]:
        """Return all combinations of the coupled knobs, with the other knobs at their defaults."""
        other_options = self.default[self.n_coupled :]
        return [(*options, *other_options) for options in product(*self.knobs[: self.n_coupled])]


def setting_label(setting: Setting) -> str:
    """Return a short label of the setting."""
    return ", ".join(option.label for option in setting if option.label)


def setting_commands(setting: Setting) -> list[str]:
    """Return the shell commands that apply the setting."""
    return [command for option in setting for command in option.commands]


def admission_rule(setting: Setting, page_bytes: int = PAGE_BYTES) -> tuple[AdmissionRule, bool]:
    """Return the setting's admission rule, and whether the cache is write-through."""
    effects: dict[str, Any] = {}
    for option in setting:
        effects.update(option.effects)

    write_through = effects.pop("write_through", False)
    if "max_bytes" in effects:
        effects["max_pages"] = effects.pop("max_bytes") // page_bytes
    if "cutoff_bytes" in effects:
        effects["cutoff"] = max(effects.pop("cutoff_bytes") // page_bytes, 1)
    return AdmissionRule(**effects), write_through


def delays_writes(setting: Setting | None) -> bool:
    """Return whether written data may be stored only on the cache device for a while, as with write-back."""
    if setting is None:
        return False

    rule, write_through = admission_rule(setting)
    return bool(rule.writes) and not write_through


def format_size(n_bytes: int) -> str:
    """Return a size as text, such as `16 KiB`."""
    if n_bytes >= GIB:
        return f"{n_bytes / GIB:,.1f} GiB"
    if n_bytes >= MIB:
        return f"{n_bytes // MIB} MiB"
    return f"{n_bytes // KIB} KiB"


def _option(label: str, *commands: str, **effects: int) -> Option:
    """Return an option. Its effects are fields of `AdmissionRule`, `write_through`, `max_bytes` or `cutoff_bytes`."""
    return Option(label, commands, tuple(effects.items()))


def _open_cas() -> Stack:
    cache_mode = (
        _option("write-through", f"casadm -Q -i 1 -c wt{_FLUSH}", write_through=True),
        _option("write-back", "casadm -Q -i 1 -c wb"),
        _option("write-only", "casadm -Q -i 1 -c wo", reads=False),
        _option("write-around", f"casadm -Q -i 1 -c wa{_FLUSH}", writes=False),
    )

    promotion = [_option("", "casadm -X -n promotion -i 1 -p always")]
    for hits in (2, 3, 4, 6, 8, 16):
        set_threshold = f"casadm -X -n promotion-nhit -i 1 -t {hits} -o 0"
        promotion.append(_option(f"nhit {hits}", "casadm -X -n promotion -i 1 -p nhit", set_threshold, hits=hits))

    size_limit = [_option("")]
    for size in (8 * KIB, 16 * KIB, 32 * KIB, 64 * KIB, 128 * KIB):
        size_limit.append(_option(f"up to {format_size(size)}", _io_class_command(size), max_bytes=size))

    cutoff = [_option("", "casadm -X -n seq-cutoff -i 1 -p full -t 1024", cutoff_bytes=MIB, when_full=True)]
    for size in (256 * KIB, 64 * KIB, 16 * KIB):
        command = f"casadm -X -n seq-cutoff -i 1 -p always -t {size // KIB}"
        cutoff.append(_option(f"seq-cutoff {format_size(size)}", command, cutoff_bytes=size))

    return Stack(
        title="Open CAS",
        off_commands=(f"casadm -Q -i 1 -c pt{_FLUSH}",),
        knobs=(cache_mode, tuple(promotion), tuple(size_limit), tuple(cutoff)),
        n_coupled=2,
    )


def _io_class_command(max_bytes: int) -> str:
    """Return the command that makes Open CAS bypass requests above this size."""
    lines = (
        "IO class id,IO class name,Eviction priority,Allocation",
        "0,unclassified,22,1.00",
        f"1,request_size:gt:{max_bytes}&done,1,0.00",
    )
    table = "\\n".join(lines)
    return f"printf '{table}\\n' > classes.csv; casadm -C -C -i 1 -f classes.csv"


def _bcache() -> Stack:
    sysfs = "/sys/block/bcache0/bcache"
    cache_mode = (
        _option("writethrough", f"echo writethrough > {sysfs}/cache_mode", write_through=True),
        _option("writeback", f"echo writeback > {sysfs}/cache_mode"),
        _option("writearound", f"echo writearound > {sysfs}/cache_mode", writes=False),
    )

    # bcache also bypasses a congested cache. That is not simulated, so the commands of a tuned cut-off switch it off.
    ignore_congestion = [f"echo 0 > {sysfs}/cache/congested_{op}_threshold_us" for op in ("read", "write")]
    cutoff = [
        _option(
            "sequential_cutoff 4 MiB", f"echo {4 * MIB} > {sysfs}/sequential_cutoff", cutoff_bytes=4 * MIB, by_task=True
        ),
        _option("sequential_cutoff off", f"echo 0 > {sysfs}/sequential_cutoff", *ignore_congestion),
    ]
    for size in (MIB, 256 * KIB, 128 * KIB, 64 * KIB, 48 * KIB, 32 * KIB, 16 * KIB):
        label = f"sequential_cutoff {format_size(size)}"
        command = f"echo {size} > {sysfs}/sequential_cutoff"
        cutoff.append(_option(label, command, *ignore_congestion, cutoff_bytes=size, by_task=True))

    return Stack(
        title="bcache",
        off_commands=(f"echo none > {sysfs}/cache_mode",),
        knobs=(cache_mode, tuple(cutoff)),
        n_coupled=2,
    )


def _lvm_writecache() -> Stack:
    cache_mode = (_option("as created", "lvconvert --type writecache --cachevol fast vg/main", reads=False),)
    return Stack(
        title="LVM writecache",
        off_commands=("lvconvert --splitcache vg/main",),
        knobs=(cache_mode,),
        n_coupled=1,
    )


STACKS = {"opencas": _open_cas(), "bcache": _bcache(), "lvm": _lvm_writecache()}

# The caches that cannot be simulated, and why, by `--stack` name
NOT_SIMULATED = {
    "lvm": {
        "LVM cache (dm-cache)": "its smq policy admits blocks through an internal hot-spot queue that cannot be tuned; "
        "the older mq policy's settings are accepted but ignored",
    },
    "zfs": {
        "ZFS L2ARC": "it is fed with what the ARC in memory is about to drop, which a block trace does not show",
        "ZFS special vdev": "it selects blocks by size when they are written and never moves them",
    },
}

STACK_NAMES = tuple(dict.fromkeys([*STACKS, *NOT_SIMULATED]))
