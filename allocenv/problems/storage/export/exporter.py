"""`allocenv export storage`: train a placement policy, evaluate it as exported, and write it as a C header.

A policy is written only if it performs well on held-out requests. It must be faster than leaving all pages on the
slowest device, and about as fast as selective LRU tuned on those same requests.
"""

from pathlib import Path
from typing import NamedTuple

import typer

from allocenv.problems.storage.export.c_header import render_header, validate_name
from allocenv.problems.storage.export.policy import ExportedReplayer, PlacementPolicy, load_policy, save_policy
from allocenv.problems.storage.export.training import train_placement
from allocenv.problems.storage.model import STAY
from allocenv.problems.storage.readers import TraceOptions
from allocenv.problems.storage.simulation import measure_second_half
from allocenv.problems.storage.solvers.heuristics import FixedTarget, lru_tuned_in_hindsight
from allocenv.problems.storage.system import System, parse_capacities
from allocenv.problems.storage.trace import Trace
from allocenv.utils.console import progress_bar, report_console
from allocenv.utils.io import write_atomically

TIE_TOLERANCE = 0.01  # smaller relative differences may be noise
HINDSIGHT_ALLOWANCE = 0.05  # the advantage allowed to LRU for being tuned on the evaluation requests


class ExportOptions(NamedTuple):
    """The options of `allocenv export storage`; see the command's help."""

    source: TraceOptions | None
    weights: Path | None
    devices: str
    fast: str | None
    out: Path
    name: str
    seed: int
    force: bool


class ExportEvaluation(NamedTuple):
    """Mean latencies on the second half of a trace, in microseconds."""

    exported_us: float
    slow_only_us: float
    lru_us: float
    lru_description: str

    @property
    def is_good(self) -> bool:
        """Whether the policy is worth exporting."""
        beats_slow_only = self.exported_us < (1 - TIE_TOLERANCE) * self.slow_only_us
        matches_lru = self.exported_us <= (1 + HINDSIGHT_ALLOWANCE) * self.lru_us
        return beats_slow_only and matches_lru


def run_export(options: ExportOptions) -> None:
    """Train or read a policy, print its latency if there is a trace, and write its files.

    Raises:
        ValueError: an option is invalid, or a simpler rule is faster and `force` is not set. No files are written.
    """
    validate_name(options.name)

    if options.weights is not None:
        _export_saved_policy(options.weights, options)
    elif options.source is not None:
        _export_new_policy(options.source, options)
    else:
        raise ValueError("Expected either --trace to train on or --weights to read.")


def evaluate_export(policy: PlacementPolicy, trace: Trace, system: System, seed: int = 0) -> ExportEvaluation:
    """Return the latencies of the policy and of two baselines on the second half of the trace."""
    lru = lru_tuned_in_hindsight(trace, system, seed)
    return ExportEvaluation(
        exported_us=measure_second_half(trace, system, ExportedReplayer(policy, system), seed).mean,
        slow_only_us=measure_second_half(trace, system, FixedTarget(STAY), seed).mean,
        lru_us=measure_second_half(trace, system, lru, seed).mean,
        lru_description=lru.rule.describe(trace.page_bytes),
    )


def _export_new_policy(source: TraceOptions, options: ExportOptions) -> None:
    system = System.from_names(options.devices, parse_capacities(options.fast))
    trace = source.read().trace
    first_half, _ = trace.halves()

    with progress_bar(report_console()) as show:
        policy = train_placement(
            first_half, system, options.seed, lambda fraction: show("searching for a policy", fraction)
        )
    _report_and_validate(policy, trace, system, options)

    weights_path = options.out / f"{options.name}.json"
    save_policy(policy, weights_path)
    typer.echo(f"Written: {weights_path} (the weights, for --weights and `evaluate storage --policies`)")

    training_data = f"the first half of {trace.name}, {len(trace)} requests"
    origin = f"{training_data}; {system.label}; {_describe_capacities(trace, system)}; seed {options.seed}"
    _write_header(policy, origin, options)


def _export_saved_policy(weights: Path, options: ExportOptions) -> None:
    policy = load_policy(weights)

    if options.source is None:
        typer.echo("Not evaluated: to see the policy's latency, pass the --trace and --devices it was trained for.")
    else:
        system = System.from_names(options.devices, parse_capacities(options.fast))
        _report_and_validate(policy, options.source.read().trace, system, options)

    _write_header(policy, f"the training data of {weights.name}", options)


def _report_and_validate(policy: PlacementPolicy, trace: Trace, system: System, options: ExportOptions) -> None:
    """Print the policy's latency. Raises ValueError if a simpler rule is faster and `force` is not set."""
    result = evaluate_export(policy, trace, system, options.seed)

    typer.echo(f"Capacities: {_describe_capacities(trace, system)} (--fast). {system.describe_seeks(trace)}".rstrip())
    typer.echo(
        f"Mean latency on the second half: {result.exported_us:.1f} us as exported; {result.slow_only_us:.1f} with all "
        f"pages on the slowest device; {result.lru_us:.1f} under the best simple rule there, {result.lru_description}."
    )

    if not result.is_good and not options.force:
        raise ValueError(
            "Nothing was written: a simpler rule does better on this trace. Use that rule, or write the policy anyway "
            "with --force."
        )


def _describe_capacities(trace: Trace, system: System) -> str:
    """Return the capacity of each device but the last, such as `H 512 MiB`."""
    capacities_mib = system.rules(trace).capacity[:-1] * trace.page_bytes / 2**20
    pairs = zip(system.devices[:-1], capacities_mib, strict=True)
    return ", ".join(f"{device.name} {capacity:,.4g} MiB" for device, capacity in pairs)


def _write_header(policy: PlacementPolicy, origin: str, options: ExportOptions) -> None:
    path = options.out / f"{options.name}.h"
    content = render_header(policy, options.name, origin).encode()
    write_atomically(path, content)
    typer.echo(f"Written: {path} ({len(content):,} bytes)")
