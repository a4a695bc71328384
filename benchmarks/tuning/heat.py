"""Tune the storage rule `heat` by coordinate search, and print its settings. It needs the real data.

    python -m benchmarks.tuning.heat migration   # with background moves, including the prefetching
    python -m benchmarks.tuning.heat placement   # with moves charged

The search starts from the present settings. It sees first halves of the real traces, and synthetic validation traces.
"""

import argparse
from itertools import islice, product
from statistics import geometric_mean

from allocenv.problems.storage.instances.synthetic import synthetic_traces
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.prefetch import with_room_to_prefetch
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.solvers.heat import HeatReplayer

REAL_TRACES = "P2,P3,cloudphysics,financial1,hplajw"
MAX_REQUESTS = 40_000  # of each first half
STEPS = (0.6, 0.4, 0.25)  # of each sweep: a term grows by this much, and any other setting by this fraction

TERMS = ("read_margin", "write_margin", "bias", "behind_bias", "successor_bias", "rank_bias")
# Large bursts are too rare to tune their reserve on. A search halves it, and the next burst overflows.
FIXED = {
    "migration": ("max_run_pages", "burst_reserve"),
    "placement": ("max_run_pages", "queue_weight", "wear_weight", "min_reserve", "burst_reserve"),  # without effect
}


def cases_of(mode):
    """Return a trace, a system and the rule for each case."""
    real_traces = Storage(source=REAL_TRACES, assumed_interval_ms=5.0).windows.traces
    traces = [trace.head(min(len(trace) // 2, MAX_REQUESTS)) for trace in real_traces]
    traces += islice(synthetic_traces("workstations_validation"), 2)
    if mode == "placement":
        traces += islice(synthetic_traces("validation"), 2)
    else:
        traces = [with_room_to_prefetch(trace) for trace in traces]

    systems = [Storage(mode=mode, devices=devices).system for devices in ("H,M", "H,L_SSD")]
    return [(trace, system, HeatReplayer(trace, system)) for trace, system in product(traces, systems)]


def mean_cost_us(cases, settings):
    costs = []
    for trace, system, rule in cases:
        rule.settings = settings["settings"]
        rule.prefetch_settings = settings["prefetch_settings"]
        summary = measure_second_half(trace, system, rule)
        costs.append(summary.mean + system.wear_price * summary.written_gb[0] * 1e9 / 1024 / summary.requests)
    return geometric_mean(costs)


def changed(settings, name, index, step):
    """Return the settings with one number changed. `index` selects it within a tuple."""
    value = getattr(settings, name)
    if name in TERMS:
        value = round(value + step, 2)
    elif index is None:
        value = scaled(value, step)
    else:
        value = (*value[:index], scaled(value[index], step), *value[index + 1 :])
    return settings._replace(**{name: value})


def scaled(value, step):
    factor = 1 + step if step > 0 else 1 / (1 - step)
    return float(f"{value * factor:.3g}")


def tune(mode):
    cases = cases_of(mode)
    _, _, rule = cases[0]
    best = {"settings": rule.settings, "prefetch_settings": rule.prefetch_settings}
    best_cost = mean_cost_us(cases, best)
    print(f"{best_cost:.3f} µs at the start", flush=True)

    coordinates = [
        (part, name, index)
        for part in (best if mode == "migration" else ["settings"])
        for name, value in best[part]._asdict().items()
        if name not in FIXED[mode]
        for index in (range(len(value)) if isinstance(value, tuple) else [None])
    ]

    for step in STEPS:
        for part, name, index in coordinates:
            for signed_step in (step, -step):
                trial = best | {part: changed(best[part], name, index, signed_step)}
                cost = mean_cost_us(cases, trial)
                if cost < best_cost:
                    best = trial
                    best_cost = cost
                    break
        print(f"{best_cost:.3f} µs", *best.values(), sep="\n  ", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mode", choices=FIXED)
    tune(parser.parse_args().mode)
