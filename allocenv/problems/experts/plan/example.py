"""`allocenv data generate experts`: example input for `allocenv plan experts`."""

import json
from pathlib import Path

import numpy as np

from allocenv.problems.experts.instance_sets import DRIFT_CORRELATIONS, sample_layer
from allocenv.problems.experts.readers.placement import PLACEMENT_KEY
from allocenv.utils.console import report_console
from allocenv.utils.io import write_atomically

# The dimensions of DeepSeek-V3.
N_EXPERTS = 256
N_SLOTS = 288
N_GPUS = 32
MEDIAN_TOKENS = 1000


def run_generate(out: Path, n_layers: int, drift: str, seed: int) -> None:
    """Write loads.csv and placement.json into the folder `out`. Raises ValueError for an unknown drift."""
    if drift not in DRIFT_CORRELATIONS:
        raise ValueError(f"--drift: expected one of {', '.join(DRIFT_CORRELATIONS)}, got {drift!r}.")

    rng = np.random.default_rng(seed)
    layers = [sample_layer(rng, N_EXPERTS, N_SLOTS, N_GPUS, DRIFT_CORRELATIONS[drift]) for _ in range(n_layers)]

    loads_path = out / "loads.csv"
    lines = [",".join(f"{tokens:.0f}" for tokens in MEDIAN_TOKENS * layer.loads) for layer in layers]
    write_atomically(loads_path, "\n".join(lines) + "\n")

    placement_path = out / "placement.json"
    placements = [layer.current.tolist() for layer in layers]
    write_atomically(placement_path, json.dumps({PLACEMENT_KEY: placements}) + "\n")

    command = f"allocenv plan experts --input {loads_path} --current {placement_path} --gpus {N_GPUS}"
    report_console().print(f"Written. Try: {command}", soft_wrap=True)
