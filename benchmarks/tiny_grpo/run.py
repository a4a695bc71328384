"""Train a tiny transformer with GRPO under several ways of spending rollouts, on one CPU core.

    python -m benchmarks.tiny_grpo.run pool allocator --steps 400 --learning-rates 7e-4 --seeds 0 1 2 --starts 0 1
    python -m benchmarks.tiny_grpo.run --repeat --runs out/tiny_grpo/runs.jsonl     # all the runs behind the page
    python -m benchmarks.tiny_grpo.run --repeat     # only those that lack greedy accuracy and pass@8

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

from allocenv.utils.files.io import write_atomically
from benchmarks.tiny_grpo import grpo
from benchmarks.tiny_grpo.arithmetic import make_splits
from benchmarks.tiny_grpo.grpo import ONE_EPOCH, POOL, SMALL_POOL, Outcome, Run

STORED_RUNS = Path(__file__).with_name("runs.jsonl")
FIRST_TUNING_SEED = 100

#: The fields of an outcome that measure the model, and their names in tables.
MEASURES = {"accuracy": "sampled", "greedy": "greedy", "pass_at_8": "pass@8"}


def read_runs(path: Path) -> dict[Run, Outcome]:
    """Return the finished runs in a file, which need not exist."""
    lines = map(json.loads, path.read_text().splitlines() if path.exists() else [])
    return {Run._make(line.pop(field) for field in Run._fields): line for line in lines}


def write_runs(path: Path, outcomes: dict[Run, Outcome]) -> None:
    """Write one line per run."""
    lines = [json.dumps(run._asdict() | outcomes[run], separators=(",", ":")) for run in sorted(outcomes)]
    write_atomically(path, "\n".join(lines) + "\n")


def has_all_measures(outcome: Outcome) -> bool:
    """Return whether a run has measured greedy accuracy and pass@8 too."""
    return MEASURES.keys() <= outcome.keys()


def train_missing(runs: list[Run], path: Path, weights_folder: Path) -> None:
    """Carry out those of the runs that are not in the file with all measures yet, and add each to it."""
    splits = make_splits()
    outcomes = read_runs(path)

    for run in runs:
        if run not in outcomes or not has_all_measures(outcomes[run]):
            weights = grpo.supervised_start(weights_folder / f"start{run.start}.pt", splits, run.start)
            data = grpo.training_data(run.setting, splits.train, run.start)
            held_out = splits.validation if run.seed >= FIRST_TUNING_SEED else splits.test
            outcomes[run] = grpo.train(run, weights, data, held_out)
            write_runs(path, outcomes)

        print(*run, *(f"{name} {np.mean(outcomes[run][field]):.2%}" for field, name in MEASURES.items()), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("setting", nargs="?", choices=(POOL, SMALL_POOL, ONE_EPOCH), default=POOL)
    parser.add_argument("methods", nargs="*", default=["allocator"], help="see make_sampler in grpo.py")
    parser.add_argument("--steps", nargs="+", type=int, default=[400], help="0 scores the supervised start")
    parser.add_argument("--learning-rates", nargs="+", type=float, default=[7e-4])
    parser.add_argument("--seeds", nargs="+", type=int, default=[0])
    parser.add_argument("--starts", nargs="+", type=int, default=[0], help="the supervised starts, each with its data")
    parser.add_argument("--repeat", action="store_true", help="repeat the stored runs instead")
    parser.add_argument("--runs", type=Path, default=STORED_RUNS, help="the file of finished runs")
    parser.add_argument("--weights", type=Path, default=Path("out/tiny_grpo"), help="the folder of supervised starts")
    args = parser.parse_args()

    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    grid = product([args.setting], args.methods, args.steps, args.learning_rates, args.seeds, args.starts)
    train_missing(list(read_runs(STORED_RUNS) if args.repeat else map(Run._make, grid)), args.runs, args.weights)


if __name__ == "__main__":
    main()
