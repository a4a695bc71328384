"""Export of placement policies, `allocenv export storage`: train one, evaluate it as exported, write the files.

A policy gives each device a score that is linear in the binned features of a request, as Harmonia observes them (arXiv
2503.20507, table 1), in whole numbers: the C header, NumPy, PyTorch and the simulator choose the same device in every
state. It is found by the cross-entropy method (Rubinstein 1999; for policies Szita and Lorincz, Neural Computation
2006): draw policies, simulate each, and draw the next ones around the best. The search begins with the best rule on a
single feature, such as a limit on the size or the number of accesses. It minimises latency itself, including the cost
of moves, so no reward function is needed.

A policy is written only if, on requests that it was not trained on, it is faster than leaving all pages on the slowest
device, and about as fast as the selective LRU that is best on these very requests.
"""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import numpy as np
import typer

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import kernel
from allocenv.problems.storage.c_header import check_name, header_of
from allocenv.problems.storage.model import STAY, serve
from allocenv.problems.storage.readers import TraceOptions
from allocenv.problems.storage.simulation import Simulation, measure, measure_second_half
from allocenv.problems.storage.solvers.heuristics import FixedTarget, hindsight_tuned
from allocenv.problems.storage.solvers.learner import harmonia_levels, observe_for_harmonia, size_bin
from allocenv.problems.storage.system import System, parse_shares
from allocenv.problems.storage.trace import Trace
from allocenv.utils.checksums import read_verified, with_checksum
from allocenv.utils.console import progress_bar, report_console
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text, write_atomically

LARGEST_WEIGHT, LARGEST_BIAS = 1 << 21, 1 << 30  # a score of 7 features in up to 64 bins then fits 32 bits


class PlacementPolicy(NamedTuple):
    """Scores of devices 1.. relative to device 0. F features, D devices; ties go to the faster device."""

    weights: IntArray  # [D - 1, F] int32  of the bins
    bias: IntArray  # [D - 1] int32


def policy_of(scores: Array) -> PlacementPolicy:
    """Return a policy in whole numbers.

    Args:
        scores: [D - 1, F + 1]  weights of the features, scaled to 0..1, and the bias.
    """
    weights, bias = scores[:, :-1] / (harmonia_levels(len(scores) + 1) - 1), scores[:, -1]
    largest = [max(float(np.abs(part).max()), 1e-300) for part in (weights, bias)]
    scale = min(LARGEST_WEIGHT / largest[0], LARGEST_BIAS / largest[1])
    return PlacementPolicy(np.rint(scale * weights).astype(np.int32), np.rint(scale * bias).astype(np.int32))


def choices(policy: PlacementPolicy, bins: Array) -> LongArray:
    """Return the devices [N] that the policy chooses for bins [N, F]."""
    scores = bins.astype(np.int64) @ policy.weights.T + policy.bias
    chosen: LongArray = np.pad(scores, ((0, 0), (1, 0))).argmax(axis=1)
    return chosen


def save_policy(policy: PlacementPolicy, path: str | os.PathLike[str]) -> None:
    """Write the policy as JSON."""
    document = {name: array.tolist() for name, array in policy._asdict().items()}
    write_atomically(path, json.dumps(with_checksum(document)) + "\n")


def load_policy(path: str | os.PathLike[str]) -> PlacementPolicy:
    """Read a file written by `save_policy`.

    Raises:
        InputError: the file is unreadable, or is no policy.
    """
    source = os.fspath(path)
    text = read_text(source)
    try:
        data = json.loads(text)
        arrays = [np.array(data[name]) for name in PlacementPolicy._fields]
    except (ValueError, RecursionError, TypeError, KeyError):
        arrays = []
    shapes = [array.shape for array in arrays if array.dtype.kind == "i"]
    if not any(shapes == [(d - 1, len(harmonia_levels(d))), (d - 1,)] for d in range(2, 9)):
        raise InputError(source, "content", text[:40], "a policy that `allocenv export storage` wrote as .json")
    for name, array, largest in zip(PlacementPolicy._fields, arrays, (LARGEST_WEIGHT, LARGEST_BIAS), strict=True):
        if np.abs(array).max() > largest:
            raise InputError(source, name, int(array.flat[np.abs(array).argmax()]), f"numbers up to {largest}")
    read_verified(source)
    return PlacementPolicy(*(array.astype(np.int32) for array in arrays))


@kernel
def replay_exported(x, rules, s, b, weights, bias, bins, latency, n):
    """Serve the next n requests; write the latency of each [n]. `bins` [F] is a buffer."""
    for i in range(n):
        t, target, most = s.next_request[b], 0, np.int64(0)
        first = x.first_page[t]
        observe_for_harmonia(rules, s, b, first, x.is_write[t], size_bin(x.n_pages[t]), bins)
        for d in range(bias.size):
            score = np.int64(bias[d])
            for f in range(bins.size):
                score += np.int64(weights[d, f]) * bins[f]
            if score > most:
                target, most = d + 1, score
        if not x.is_write[t] and target >= s.alloc.bin_of[b, first]:
            target = STAY  # reads only move pages to a faster device
        latency[i] = serve(x, rules, s, b, target)


class Exported:
    """Exported policy as a Replayer, as it would act in a driver.

    Raises:
        ValueError: the policy is for another number of devices.
    """

    def __init__(self, policy: PlacementPolicy, system: System) -> None:
        devices = len(policy.bias) + 1
        if devices != len(system.devices):
            raise ValueError(f"Expected a policy for {len(system.devices)} devices, got one for {devices}.")
        self.policy, self._bins = policy, np.zeros(policy.weights.shape[1], np.uint8)

    def __call__(self, run: Simulation, n: int) -> None:
        latency = run.next_latencies(n)
        replay_exported(run.trace.requests, run.rules, run.state, 0, *self.policy, self._bins, latency, n)


THRESHOLDS = np.arange(0.07, 1, 0.15)  # thresholds on one feature, from 0 to 1, of the initial rules
STEEP = 10.0  # their slope
ROUNDS, DRAWN, KEPT = 10, 20, 5
TRIED = 2 * 7 * len(THRESHOLDS) + ROUNDS * DRAWN
SPREAD, LEAST_SPREAD = 2.0, 0.1  # standard deviation of the first round, and the one added in later rounds
REQUESTS = 50_000  # the last requests of the trace are enough
FEWEST = 1000  # minimum requests for training


def train_placement(
    trace: Trace, system: System, seed: int = 0, progress: Callable[[int], None] = lambda done: None
) -> PlacementPolicy:
    """Return the policy with the lowest mean latency on the trace.

    Args:
        trace: training trace; pass `trace.halves()[0]` to evaluate on the second half.
        system: the devices and their accounting.
        seed: seed of the search.
        progress: called with the number of policies tried so far, of `TRIED`.

    Raises:
        ValueError: the trace is too short.
    """
    if len(trace) < FEWEST:
        raise ValueError(f"Expected a trace of at least {FEWEST} requests to learn from, got {len(trace)}.")
    trace = trace.part(max(0, len(trace) - REQUESTS), len(trace))
    rng, tried = np.random.default_rng(seed), 0

    def latencies(policies: Array) -> Array:
        nonlocal tried
        means = np.empty(len(policies))
        for k, scores in enumerate(policies):
            policy = Exported(policy_of(scores), system)
            means[k] = measure(trace, system, policy, len(trace) // 3).mean  # as in use, the fast device is full
            tried += 1
            progress(tried)
        return means

    drawn = _rules_of_one_feature(len(system.devices))
    means = latencies(drawn)
    best, least = drawn[means.argmin()], means.min()
    centre, spread = best, np.full(best.shape, SPREAD)
    for _ in range(ROUNDS):
        drawn = rng.normal(centre, spread, (DRAWN, *best.shape))
        means = latencies(drawn)
        if means.min() < least:
            best, least = drawn[means.argmin()], means.min()
        kept = drawn[means.argsort()[:KEPT]]
        centre, spread = kept.mean(axis=0), kept.std(axis=0) + LEAST_SPREAD
    return policy_of(best)


def _rules_of_one_feature(devices: int) -> Array:
    """Return scores [N, D - 1, F + 1] of rules with a threshold on one feature.

    Such a rule admits, for example, only small requests or only frequently used pages; others go to the last device.
    """
    features, found = len(harmonia_levels(devices)), []
    for f in range(features):
        for slope in (STEEP, -STEEP):
            for threshold in THRESHOLDS:
                scores = np.zeros((devices - 1, features + 1))
                scores[:-1, -1] = -1.0
                scores[-1, f], scores[-1, -1] = slope, -slope * threshold
                found.append(scores)
    return np.array(found)


TIE = 0.01  # relative differences below this may be noise
HINDSIGHT = 0.05  # what a rule may gain because it is chosen on the requests that it is judged on


class Judgement(NamedTuple):
    """Mean latencies on the second half of a trace, microseconds."""

    exported: float
    slow_only: float
    selective: float
    rule: str  # of the selective LRU, the best on this half

    @property
    def good(self) -> bool:
        return self.exported < (1 - TIE) * self.slow_only and self.exported <= (1 + HINDSIGHT) * self.selective


def judge_export(policy: PlacementPolicy, trace: Trace, system: System, seed: int = 0) -> Judgement:
    """Evaluate the exported policy and the two baseline rules on the trace."""
    selective = hindsight_tuned(trace, system, seed)
    policies = Exported(policy, system), FixedTarget(STAY), selective
    exported, slow_only, simple = (measure_second_half(trace, system, each, seed).mean for each in policies)
    return Judgement(exported, slow_only, simple, selective.rule.described(trace.page_bytes))


def run_export(
    source: TraceOptions | None,
    devices: str,
    fast: str | None,
    out: Path,
    weights: Path | None,
    name: str,
    seed: int,
    force: bool,
) -> None:
    """Write the files and print their latency and sizes. If one of the styles cannot be made, nothing is written.

    Raises:
        ValueError: the policy loses and `force` is not set, or an option is wrong.
    """
    if source is None and weights is None:
        raise ValueError("Expected either --trace to train on or --weights to read.")
    check_name(name)
    policy = None if weights is None else load_policy(weights)
    origin, judgement = "" if weights is None else f"what {weights.name} was trained on", None
    if source is not None:
        system, read = System.from_names(devices, parse_shares(fast)), source.read()
        pages = system.rules(read.trace).capacity[:-1] * read.trace.page_bytes
        sizes = ", ".join(f"{d.name} {size / 2**20:,.4g} MiB" for d, size in zip(system.devices, pages, strict=False))
        if policy is None:
            with progress_bar(report_console()) as show:
                policy = train_placement(
                    read.trace.halves()[0], system, seed, lambda done: show("searching for a policy", done / TRIED)
                )
            origin = (
                f"the first half of {read.trace.name}, {len(read.trace)} requests; {system.label}; {sizes}; seed {seed}"
            )
        judgement = judge_export(policy, read.trace, system, seed)
    assert policy is not None
    made = {out / f"{name}.h": header_of(policy, name, origin).encode()}
    if judgement is None or judgement.good or force:
        if weights is None:
            save_policy(policy, out / f"{name}.json")
        for path, content in made.items():
            write_atomically(path, content)
    if judgement is not None:
        typer.echo(
            f"Capacities: {sizes} (--fast).{system.describe_seeks(read.trace) and ' ' + system.describe_seeks(read.trace)}"
        )
    _tell_latency(judgement, force)
    if weights is None:
        typer.echo(f"Written: {out / name}.json (the weights, for --weights and `evaluate storage --policies`)")
    for path, content in made.items():
        typer.echo(f"Written: {path} ({len(content):,} bytes)")


def _tell_latency(judgement: Judgement | None, force: bool) -> None:
    """Print the latency of the policy. Raises ValueError if it loses and `force` is not set."""
    if judgement is None:
        typer.echo("Not judged: name the --trace and --devices that it is for, to see its latency.")
        return
    typer.echo(
        f"Mean latency on the second half: {judgement.exported:.1f} us as exported; {judgement.slow_only:.1f} with all "
        f"pages on the slowest device; {judgement.selective:.1f} under the best simple rule there, {judgement.rule}."
    )
    if not judgement.good and not force:
        raise ValueError(
            "Nothing is written: a simpler rule does better on this trace. Use that rule, or write the policy "
            "all the same with --force."
        )
