"""Tune the defaults of the storage rule `heat`, and print the settings that change. It needs the real data.

    python -m benchmarks.tuning.heat migration   # with background moves, including the prefetching
    python -m benchmarks.tuning.heat placement   # with moves charged

The search starts from the present settings. It sees first halves of the real traces, and synthetic validation traces.
"""

import argparse
from itertools import islice

from allocenv.problems.storage.instances.synthetic import synthetic_traces
from allocenv.problems.storage.problem import MODES, Storage
from allocenv.problems.storage.solvers.heat_tuning import tune_heat

REAL_TRACES = "P2,P3,cloudphysics,financial1,hplajw"
MAX_REQUESTS = 40_000  # of each first half
STEPS = (0.6, 0.4, 0.25)


def traces_for(mode):
    real_traces = Storage(source=REAL_TRACES, assumed_interval_ms=5.0).windows.traces
    traces = [trace.head(min(len(trace) // 2, MAX_REQUESTS)) for trace in real_traces]
    traces += islice(synthetic_traces("workstations_validation"), 2)
    if mode == "placement":
        traces += islice(synthetic_traces("validation"), 2)
    return traces


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mode", choices=MODES)
    mode = parser.parse_args().mode

    systems = [Storage(mode=mode, devices=devices).system for devices in ("H,M", "H,L_SSD")]
    tuned = tune_heat(traces_for(mode), systems, STEPS)
    print(f"These settings save {tuned.gain:.1%}: {tuned.settings}")


if __name__ == "__main__":
    main()
