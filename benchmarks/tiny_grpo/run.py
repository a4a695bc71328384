"""Train a tiny transformer with GRPO under several ways of spending rollouts, on one CPU core.

    python -m benchmarks.tiny_grpo.run pool allocator --steps 400 --learning-rates 7e-4 --seeds 0 1 2 3 4
    python -m benchmarks.tiny_grpo.run --repeat --runs out/tiny_grpo/runs.jsonl     # all the runs behind the page

A step has 512 rollouts, and 400 steps take about half a minute. Each budget is a run of its own, with its own decay of
the learning rate. Seeds from 100 on are for choosing learning rates, and are scored on the validation questions; the
others on the test questions. Each finished run adds a line to `--runs`, and runs that are there already are skipped.
`report.py` turns that file into the tables and the figure of the page.
"""

import argparse
import json
from itertools import product
from pathlib import Path

import numpy as np
import torch

from allocenv.utils.io import write_atomically
from benchmarks.tiny_grpo import grpo
from benchmarks.tiny_grpo.arithmetic import make_splits
from benchmarks.tiny_grpo.grpo import ONE_EPOCH, POOL, Outcome, Run

STORED_RUNS = Path(__file__).with_name("runs.jsonl")
FIRST_TUNING_SEED = 100


def read_runs(path: Path) -> dict[Run, Outcome]:
    """Return the finished runs in a file, which need not exist."""
    lines = map(json.loads, path.read_text().splitlines() if path.exists() else [])
    return {Run._make(line.pop(field) for field in Run._fields): line for line in lines}


def write_runs(path: Path, outcomes: dict[Run, Outcome]) -> None:
    """Write one line per run."""
    lines = [json.dumps(run._asdict() | outcomes[run], separators=(",", ":")) for run in sorted(outcomes)]
    write_atomically(path, "\n".join(lines) + "\n")


def train_missing(runs: list[Run], path: Path, start_path: Path) -> None:
    """Carry out those of the runs that are not in the file yet, and add each to it."""
    splits = make_splits()
    start = grpo.supervised_start(start_path, splits)
    outcomes = read_runs(path)

    for run in runs:
        if run not in outcomes:
            held_out = splits.validation if run.seed >= FIRST_TUNING_SEED else splits.test
            outcomes[run] = grpo.train(run, start, grpo.training_data(run.setting, splits.train), held_out)
            write_runs(path, outcomes)
        print(*run, f"{np.mean(outcomes[run]['accuracy']):.2%}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("setting", nargs="?", choices=(POOL, ONE_EPOCH), default=POOL)
    parser.add_argument("methods", nargs="*", default=["allocator"], help="allocator, agent, knapsack_rl or equal_N")
    parser.add_argument("--steps", nargs="+", type=int, default=[400], help="0 scores the supervised start")
    parser.add_argument("--learning-rates", nargs="+", type=float, default=[7e-4])
    parser.add_argument("--seeds", nargs="+", type=int, default=[0])
    parser.add_argument("--repeat", action="store_true", help="repeat the stored runs instead")
    parser.add_argument("--runs", type=Path, default=STORED_RUNS, help="the file of finished runs")
    parser.add_argument("--start", type=Path, default=Path("out/tiny_grpo/start.pt"), help="trained if missing")
    args = parser.parse_args()

    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    grid = product([args.setting], args.methods, args.steps, args.learning_rates, args.seeds)
    train_missing(list(read_runs(STORED_RUNS) if args.repeat else map(Run._make, grid)), args.runs, args.start)


if __name__ == "__main__":
    main()
