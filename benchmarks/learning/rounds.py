"""Train agents on `budget/rounds`, and print the table of its page.

    python -m benchmarks.learning.rounds FOLDER

The runs are kept in FOLDER, and finished ones are reused. Together, they take about twenty minutes on one core.
"""

import argparse
from pathlib import Path
from typing import Any

import numpy as np

import allocenv
from allocenv.agents.base import build_for_acting
from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.core import Array
from allocenv.core.reporting.statistics import difference_interval
from allocenv.evaluation.tables.text import markdown_grid

PROBLEM = "budget/rounds"
SEEDS = (11226, 11227, 11228)  # counted up from 0x2bda, the start of the hash of the commit that fixed the recipe
N_INSTANCES = 128
BASELINES = ("tuned_retry", "retry", "equal_3", "equal_8", "random")
REFERENCES = ("equal_3", "untrained", "retry")

#: The config, the overrides and the seed of each run.
TRAININGS: dict[str, tuple[str, dict[str, Any], int]] = {
    **{f"two_stage, seed {seed}": (PROBLEM, {}, seed) for seed in SEEDS},
    **{f"without the reserve, seed {seed}": (PROBLEM, {"params.reserve": 0.0}, seed) for seed in SEEDS},
    "with the tree network": (PROBLEM, {"agent_params.network": "tree"}, SEEDS[0]),
    "cma_es": (f"{PROBLEM}/cma_es", {}, SEEDS[0]),
    "maskable_ppo": (f"{PROBLEM}/maskable_ppo", {}, SEEDS[0]),
}


def untrained() -> TrainedAgent:
    """Return the linear network with its first weights, which are zeros. With the reserve, it gives groups of 3."""
    config = RunConfig.load(PROBLEM)
    return TrainedAgent(config, build_for_acting(config, config.make_problem()).weights(), "untrained")


def measure_gains(folder: Path) -> dict[str, Array]:
    """Return each method's objective on each test instance, in points."""
    agents: dict[str, object] = {"untrained": untrained()}
    for index, (name, (config, overrides, seed)) in enumerate(TRAININGS.items()):
        agents[name] = Path(allocenv.train(config, seed=seed, overrides=overrides, out=folder / str(index)))

    rows = allocenv.evaluate(PROBLEM, agents, against=BASELINES, limit=N_INSTANCES).rows
    return {name: np.array([-row.objective for row in rows if row.method == name]) for name in (*agents, *BASELINES)}


def difference_text(gains: Array, reference: Array) -> str:
    if gains is reference:
        return ""
    interval = difference_interval(gains - reference)
    return f"{interval.mean:+.2f} ± {interval.margin:.2f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="the folder for the runs")
    gains = measure_gains(parser.parse_args().folder)

    rows = [
        [name, f"{values.mean():.2f}", *(difference_text(values, gains[reference]) for reference in REFERENCES)]
        for name, values in sorted(gains.items(), key=lambda item: -item[1].mean())
    ]
    print(markdown_grid(["method", "points gained", *(f"vs. {name}" for name in REFERENCES)], rows))


if __name__ == "__main__":
    main()
