"""Compare the runs of `run.py`: how many rollouts each allocator needs to reach the final pass rate of `uniform`.

    python benchmarks/tiny_grpo/compare.py out/tiny_grpo --steps 120 240 360 480

One evaluation has a standard error of about half a point, so the curves are means of three consecutive evaluations. The
speed-up is uniform's rollouts divided by those at which the other curve first reaches uniform's last value. Above 1,
the allocator needs fewer rollouts. The column `of the mean curve` is the speed-up of the curve averaged over seeds.
"""

import argparse
import csv
import json
import shlex
import sys
from pathlib import Path
from typing import TypedDict

import numpy as np
from scipy import stats

from allocenv.utils.io import write_atomically

BASELINE = "uniform"
SMOOTHING_WINDOW = 3  # evaluations
CURVE_COLUMNS = ("rollouts", "pool", "unseen")

HEADERS = ("allocator", "rollouts", "seeds", "pool", "unseen", "fewer rollouts, times", "of the mean curve")
TERMINAL_ROW = "{:12}{:>10}{:>6}{:>18}{:>18}{:>24}{:>20}  {}"
MARKS = "tiny_grpo"  # the README's table lies between <!-- tiny_grpo:start --> and <!-- tiny_grpo:end -->

Curve = dict[str, np.ndarray]  # each of CURVE_COLUMNS, by evaluation
Runs = dict[str, dict[int, Curve]]  # allocator -> seed -> curve


class Summary(TypedDict):
    """The results of one allocator, as written to JSON. The first five fields have one entry per seed."""

    seeds: list[int]
    start: list[float]  # the first pass rate on the pool
    pool: list[float]  # the last one
    unseen: list[float]  # the last pass rate on unseen questions
    fewer: list[float]  # the speed-up
    fewer_of_mean_curve: float
    curve: dict[str, list[float]]  # the mean over seeds


def read_curve(path: Path, max_steps: float = np.inf) -> Curve:
    """Return the smoothed curve of a run, up to `max_steps` steps."""
    with open(path, newline="") as file:
        rows = [row for row in csv.DictReader(file) if float(row["step"]) <= max_steps]
    if len(rows) < SMOOTHING_WINDOW:
        sys.exit(f"{path}: expected at least {SMOOTHING_WINDOW} evaluations, found {len(rows)}.")

    kernel = np.ones(SMOOTHING_WINDOW) / SMOOTHING_WINDOW
    curve = {}
    for column in CURVE_COLUMNS:
        values = [float(row[column]) for row in rows]
        curve[column] = np.convolve(values, kernel, "valid")
    return curve


def read_runs(folder: Path, max_steps: float = np.inf) -> Runs:
    """Return the curves of all runs in a folder. Exits if the baseline has none or their lengths differ."""
    runs: Runs = {}
    lengths = set()
    for path in sorted(folder.glob("*-*.csv")):
        allocator, _, seed = path.stem.rpartition("-")
        curve = read_curve(path, max_steps)
        runs.setdefault(allocator, {})[int(seed)] = curve
        lengths.add(len(curve["pool"]))

    if BASELINE not in runs:
        sys.exit(f"Expected {BASELINE}-SEED.csv in {folder}, found none.")
    if len(lengths) > 1:
        sys.exit(f"Expected runs of one length in {folder}, found {sorted(lengths)} evaluations: are some unfinished?")
    return runs


def rollouts_to_reach(curve: Curve, pass_rate: float) -> float:
    """Return the rollouts at which the pass rate on the pool is first reached, interpolated; infinity if never."""
    reached = np.flatnonzero(curve["pool"] >= pass_rate)
    if len(reached) == 0:
        return np.inf

    i = int(reached[0])
    if i == 0:
        return float(curve["rollouts"][0])

    rate_before, rate_after = curve["pool"][i - 1 : i + 1]
    rollouts_before, rollouts_after = curve["rollouts"][i - 1 : i + 1]
    fraction = (pass_rate - rate_before) / (rate_after - rate_before)
    return float(rollouts_before + fraction * (rollouts_after - rollouts_before))


def speed_up(curve: Curve, baseline: Curve) -> float:
    """Return how many times fewer rollouts a curve needs for the baseline's last pass rate; 0 if it falls short."""
    return float(baseline["rollouts"][-1]) / rollouts_to_reach(curve, float(baseline["pool"][-1]))


def mean_curve(curves: list[Curve]) -> Curve:
    """Return the mean of curves of equal length."""
    return {column: np.mean([curve[column] for curve in curves], axis=0) for column in CURVE_COLUMNS}


def summarise(runs: Runs) -> dict[str, Summary]:
    """Return the results of each allocator on the seeds that it shares with the baseline."""
    summaries = {}
    for allocator, curve_of_seed in runs.items():
        seeds = sorted(curve_of_seed.keys() & runs[BASELINE].keys())
        if not seeds:
            continue

        curves = [curve_of_seed[seed] for seed in seeds]
        baselines = [runs[BASELINE][seed] for seed in seeds]
        average = mean_curve(curves)
        summaries[allocator] = Summary(
            seeds=seeds,
            start=[float(curve["pool"][0]) for curve in curves],
            pool=[float(curve["pool"][-1]) for curve in curves],
            unseen=[float(curve["unseen"][-1]) for curve in curves],
            fewer=[speed_up(curve, baseline) for curve, baseline in zip(curves, baselines, strict=True)],
            fewer_of_mean_curve=speed_up(average, mean_curve(baselines)),
            curve={column: values.tolist() for column, values in average.items()},
        )
    return summaries


def format_mean(values: list[float], digits: int) -> str:
    """Return the mean over seeds, with half its 95 % interval if there is one."""
    mean = f"{np.mean(values):.{digits}f}"
    if len(values) < 2 or not np.isfinite(values).all():
        return mean

    half_width = stats.t.ppf(0.975, len(values) - 1) * np.std(values, ddof=1) / np.sqrt(len(values))
    return f"{mean} ± {half_width:.{digits}f}"


def table_row(allocator: str, summary: Summary) -> list[str]:
    """Return one cell for each of the HEADERS."""
    return [
        allocator,
        f"{summary['curve']['rollouts'][-1]:,.0f}",
        str(len(summary["seeds"])),
        format_mean(summary["pool"], digits=3),
        format_mean(summary["unseen"], digits=3),
        format_mean(summary["fewer"], digits=2),
        f"{summary['fewer_of_mean_curve']:.2f}",
    ]


def write_table(readme: Path, rows: list[list[str]], command: str) -> None:
    """Replace the table between the marks of a README."""
    alignments = ["---"] + ["---:"] * (len(HEADERS) - 1)
    table = "".join(f"| {' | '.join(cells)} |\n" for cells in (HEADERS, alignments, *rows))
    note = f"`{command}`; 95 % intervals over seeds."

    start = f"<!-- {MARKS}:start -->\n"
    end = f"<!-- {MARKS}:end -->"
    before, rest = readme.read_text(encoding="utf-8").split(start)
    _, after = rest.split(end)
    write_atomically(readme, f"{before}{start}{table}\n{note}\n{end}{after}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--steps", type=float, nargs="+", default=[np.inf], help="compare after each of these steps")
    parser.add_argument("--results", type=Path, help="write all results to this JSON file")
    parser.add_argument("--readme", type=Path, help=f"write the table between this file's {MARKS} marks")
    args = parser.parse_args()

    after_steps = {f"{steps:g}": summarise(read_runs(args.folder, steps)) for steps in args.steps}

    rows = []
    print(TERMINAL_ROW.format(*HEADERS, "by seed"))
    for summaries in after_steps.values():
        for allocator, summary in summaries.items():
            row = table_row(allocator, summary)
            by_seed = " ".join(f"{ratio:.2f}" if ratio else "never" for ratio in summary["fewer"])
            print(TERMINAL_ROW.format(*row, by_seed))
            rows.append(row)

    command = shlex.join(["python", *sys.argv])
    if args.results:
        write_atomically(args.results, json.dumps({"command": command, "after_steps": after_steps}, indent=1) + "\n")
    if args.readme:
        write_table(args.readme, rows, command)


if __name__ == "__main__":
    main()
