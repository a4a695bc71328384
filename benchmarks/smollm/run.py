"""Train SmolLM2-135M with GRPO under several ways of choosing prompts, on one CPU core.

    pip install -e '.[smollm]'
    python -m benchmarks.smollm.run out/smollm                                  # all runs, in about 120 CPU minutes
    python -m benchmarks.smollm.run out/smollm --methods equal_3 --seeds 0      # one method, at both learning rates

The model is downloaded by name (270 MB), and reading the prompts takes three minutes. Each finished run adds a line to
FOLDER/runs.jsonl, and writes a log that `allocenv evaluate budget --instances` reads. Runs that are there already are
skipped. To publish them, copy that file to this folder and run `python -m benchmarks.smollm.report`.
"""

import argparse
from collections.abc import Sequence
from pathlib import Path

import torch

from allocenv.utils.code.provenance import provenance
from allocenv.utils.files.io import write_atomically
from benchmarks.leaderboard.cells import fresh_seeds
from benchmarks.smollm import grpo
from benchmarks.smollm.model import Policy
from benchmarks.smollm.questions import make_questions
from benchmarks.smollm.runs import (
    MAIN_METHODS,
    MAIN_RATE,
    METHODS_BY_RATE,
    STORED_RUNS,
    Run,
    read_runs,
    untrained,
    write_runs,
)

N_SEEDS = 6


def runs_of_seed(seed: int, methods: Sequence[str], rates: Sequence[float]) -> list[Run]:
    """Return the untrained model, and the runs of these methods at those of the learning rates that they have."""
    runs = [Run(method, rate, seed) for rate in rates for method in METHODS_BY_RATE[rate]]
    return [untrained(seed), *(run for run in runs if run.method in methods)]


def default_runs(commit: str | None, methods: Sequence[str], rates: Sequence[float]) -> list[Run]:
    """Return the runs on the seeds that a commit determines. The second half of those is only for the main methods."""
    seeds = fresh_seeds(commit, 2 * N_SEEDS)
    runs = [run for seed in seeds[:N_SEEDS] for run in runs_of_seed(seed, methods, rates)]
    further_runs = [Run(method, MAIN_RATE, seed) for seed in seeds[N_SEEDS:] for method in MAIN_METHODS]
    return runs + [run for run in further_runs if run.method in methods and run.learning_rate in rates]


def train_missing(runs: Sequence[Run], folder: Path, commit: str | None) -> None:
    """Carry out those of the runs that are not in the folder yet."""
    path = folder / STORED_RUNS.name
    outcomes = read_runs(path)
    missing = [run for run in runs if run not in outcomes]
    if not missing:
        return

    questions = make_questions()
    policy = Policy(questions.prompts)

    for run in missing:
        if run == untrained(run.seed):
            outcome = grpo.measure_untrained(policy, questions, run.seed)
        else:
            outcome, log = grpo.train(policy, questions, run)
            write_log(folder / f"{run.method}-{run.learning_rate:g}-{run.seed}.csv", log)

        outcomes[run] = outcome._replace(commit=commit)
        write_runs(path, outcomes)
        print(*run, f"greedy {outcome.greedy[-1]:.1%}, pass@8 {outcome.pass_at_8[-1]:.1%}", flush=True)


def write_log(path: Path, log: Sequence[grpo.Group]) -> None:
    """Write the groups of a run as CSV."""
    write_atomically(path, "".join(",".join(map(str, fields)) + "\n" for fields in (grpo.Group._fields, *log)))


def main() -> None:
    all_methods = METHODS_BY_RATE[MAIN_RATE]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="for the results and the logs")
    parser.add_argument("--methods", nargs="+", choices=all_methods, default=all_methods)
    parser.add_argument("--rates", nargs="+", type=float, choices=list(METHODS_BY_RATE), default=list(METHODS_BY_RATE))
    parser.add_argument("--seeds", nargs="+", type=int, help="default: those that the commit's hash determines")
    args = parser.parse_args()

    torch.set_num_threads(1)
    torch.set_flush_denormal(True)  # a model that is sure of its answers has tiny gradients, which are slow

    commit = provenance()["commit"]
    if args.seeds:
        runs = [run for seed in args.seeds for run in runs_of_seed(seed, args.methods, args.rates)]
    else:
        runs = default_runs(commit, args.methods, args.rates)
    train_missing(runs, args.folder, commit)


if __name__ == "__main__":
    main()
