"""Train SmolLM2-135M with GRPO under several ways of choosing prompts, on one CPU core.

    pip install -e '.[smollm]'
    python -m benchmarks.smollm.run out/smollm                                  # all runs, in about 120 CPU minutes
    python -m benchmarks.smollm.run out/smollm --methods equal_3 --seeds 0      # one method, at both learning rates
    python -m benchmarks.smollm.run out/smollm --methods mine:Mine --seeds 0    # your own subclass of PromptSampler

The model is downloaded by name (270 MB), and reading the prompts takes three minutes. Each finished run adds a line to
FOLDER/runs.jsonl, and writes a log that `allocenv evaluate budget --instances` reads. Runs that are there already are
skipped, so use a new folder after editing your method. In the end, each method is compared with `equal_3`, whose stored
runs are used if they have the same seeds. To publish runs, add them to this folder's runs.jsonl, and run
`python -m benchmarks.smollm.report`.
"""

import argparse
from collections.abc import Sequence
from pathlib import Path

import torch

from allocenv.utils.code.provenance import provenance
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import write_atomically
from benchmarks.leaderboard.cells import fresh_seeds
from benchmarks.smollm import grpo
from benchmarks.smollm.model import Policy
from benchmarks.smollm.questions import make_questions
from benchmarks.smollm.report import REFERENCE, Comparison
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
from benchmarks.smollm.samplers import METHODS, find_method

N_SEEDS = 6


def runs_of_seed(seed: int, methods: Sequence[str], rates: Sequence[float]) -> list[Run]:
    """Return the untrained model, and the runs of these methods at those of the learning rates that they have."""
    runs = [Run(method, rate, seed) for rate in rates for method in methods]
    return [untrained(seed), *(run for run in runs if run.learning_rate in rates_of(run.method))]


def rates_of(method: str) -> list[float]:
    """Return the learning rates at which a method runs. A user's own has only the main one."""
    return [rate for rate, methods in METHODS_BY_RATE.items() if method in methods] or [MAIN_RATE]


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
            write_log(folder / f"{run.method.replace(':', '.')}-{run.learning_rate:g}-{run.seed}.csv", log)

        outcomes[run] = outcome._replace(commit=commit)
        write_runs(path, outcomes)
        print(*run, f"greedy {outcome.greedy[-1]:.1%}, pass@8 {outcome.pass_at_8[-1]:.1%}", flush=True)


def write_log(path: Path, log: Sequence[grpo.Group]) -> None:
    """Write the groups of a run as CSV."""
    write_atomically(path, "".join(",".join(map(str, fields)) + "\n" for fields in (grpo.Group._fields, *log)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="for the results and the logs")
    parser.add_argument("--methods", nargs="+", default=list(METHODS), help=f"{', '.join(METHODS)} or module:Class")
    parser.add_argument("--rates", nargs="+", type=float, choices=list(METHODS_BY_RATE), default=list(METHODS_BY_RATE))
    parser.add_argument("--seeds", nargs="+", type=int, help="default: those that the commit's hash determines")
    args = parser.parse_args()

    try:
        for method in args.methods:
            find_method(method)
    except UserError as error:
        parser.error(str(error))

    torch.set_num_threads(1)
    torch.set_flush_denormal(True)  # a model that is sure of its answers has tiny gradients, which are slow

    commit = provenance()["commit"]
    if args.seeds:
        runs = [run for seed in args.seeds for run in runs_of_seed(seed, args.methods, args.rates)]
    else:
        runs = default_runs(commit, args.methods, args.rates)
    train_missing(runs, args.folder, commit)

    outcomes = {run: outcome for run, outcome in read_runs(STORED_RUNS).items() if run.method == REFERENCE}
    outcomes |= read_runs(args.folder / STORED_RUNS.name)
    for method, rate in dict.fromkeys((run.method, run.learning_rate) for run in runs):
        if method != REFERENCE and rate in args.rates:
            print(Comparison(outcomes, rate, (method, REFERENCE)).summary(method))


if __name__ == "__main__":
    main()
