"""The tables of SmolLM2, from the stored runs."""

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.statistics import Interval, difference_interval
from allocenv.evaluation.tables.text import markdown_grid
from benchmarks.smollm.runs import (
    MAIN_METHODS,
    MAIN_RATE,
    METHODS_BY_RATE,
    MODEL,
    N_STEPS,
    ROLLOUTS_PER_STEP,
    STORED_RUNS,
    Outcome,
    Run,
    read_runs,
    untrained,
)

REFERENCE = "equal_3"
PAIRS = (("retry", REFERENCE), ("rounds", REFERENCE), ("rounds", "retry"))

ACCURACIES: dict[str, Callable[[Outcome], float]] = {
    "final greedy": lambda outcome: outcome.greedy[-1],
    "mean greedy": lambda outcome: float(np.mean(outcome.greedy)),
    "pass@8": lambda outcome: outcome.pass_at_8[-1],
}
RETRY_MEASURES: dict[str, Callable[[Outcome], float | None]] = {
    "mean greedy": ACCURACIES["mean greedy"],
    "final greedy": ACCURACIES["final greedy"],
    "sampled": lambda outcome: outcome.sampled,
    "pass@8": ACCURACIES["pass@8"],
    "pass@8 at the best temperature": lambda outcome: outcome.tempered_pass_at_8,
    "effective gradients": lambda outcome: outcome.effective_gradients,
}


class Comparison:
    """Methods at one learning rate, by default all, on the seeds that all of them have finished."""

    def __init__(self, outcomes: Mapping[Run, Outcome], rate: float, methods: Sequence[str] = ()) -> None:
        self.outcomes = outcomes
        self.rate = rate
        self.methods = methods or METHODS_BY_RATE[rate]
        self.seeds = [
            seed
            for seed in sorted({run.seed for run in outcomes})
            if all(Run(method, rate, seed) in outcomes for method in self.methods)
        ]

    def values(self, method: str, measure: Callable[[Outcome], float | None]) -> Array:
        """Return a measure of the method's run with each seed; NaN where it was not measured."""
        return np.array([measure(self.outcomes[Run(method, self.rate, seed)]) for seed in self.seeds], float)

    def difference(self, method: str, reference: str, measure: Callable[[Outcome], float | None]) -> str:
        """Return the paired difference in accuracy, with its interval; nothing for the reference itself."""
        if method == reference:
            return ""

        accuracies = self.values(reference, measure)
        return format_difference(difference_interval(accuracies - self.values(method, measure)), accuracies.mean())

    def gain(self, method: str) -> Interval:
        """Return the points of mean greedy accuracy by which a method leads `REFERENCE`."""
        measure = ACCURACIES["mean greedy"]
        return difference_interval(100 * (self.values(method, measure) - self.values(REFERENCE, measure)))

    def summary(self, method: str) -> str:
        """Return a line that compares a method with `REFERENCE`."""
        subject = f"{method} at the rate {self.rate:g}"
        if len(self.seeds) < 2:
            return f"{subject}: a comparison needs at least two seeds on which {REFERENCE} has run too."

        gain = self.gain(method)
        points = f"{gain.mean:+.1f} ± {gain.margin:.1f} points of mean greedy accuracy"
        return f"{subject}: {points} over {REFERENCE}, on {len(self.seeds)} seeds."

    def footer(self) -> str:
        """Return the command, the seeds and the meaning of the intervals."""
        methods = "" if self.methods == METHODS_BY_RATE[self.rate] else f" --methods {' '.join(self.methods)}"
        options = f"{methods} --rates {self.rate:g} --seeds {{{self.seeds[0]}..{self.seeds[-1]}}}"
        return (
            f"`python -m benchmarks.smollm.run out/smollm{options}`; {N_STEPS * ROLLOUTS_PER_STEP:,} rollouts for "
            f"each run of {MODEL}."
        )


def retry_comparison() -> Comparison:
    """Return the main methods at the main rate, on the seeds for which all of them have the `RETRY_MEASURES`."""
    outcomes = {run: outcome for run, outcome in read_runs(STORED_RUNS).items() if outcome.best_temperature}
    return Comparison(outcomes, MAIN_RATE, MAIN_METHODS)


def retry_table() -> str:
    """Return the Markdown table of `retry` and the agent `rounds` against `equal_3`, with its footer."""
    comparison = retry_comparison()

    rows = []
    for name, measure in RETRY_MEASURES.items():
        percentages = {method: 100 * comparison.values(method, measure) for method in MAIN_METHODS}
        differences = [difference_interval(percentages[method] - percentages[other]) for method, other in PAIRS]
        means = [f"{values.mean():.1f}" for values in percentages.values()]
        rows.append([name, *means, *(f"{points.mean:+.1f} ± {points.margin:.1f}" for points in differences)])

    legend = "Differences are in points. Each run's best temperature is chosen on its training questions."
    headers = ["in percent", *MAIN_METHODS, *(f"{method} vs. {other}" for method, other in PAIRS)]
    return f"{markdown_grid(headers, rows)}\n\n{comparison.footer()} {legend}\n"


def table(rate: float = MAIN_RATE) -> str:
    """Return the Markdown table of the accuracies at a learning rate, with its footer."""
    comparison = Comparison(read_runs(STORED_RUNS), rate)
    headers = ["method", *(header for name in ACCURACIES for header in (name, f"vs. {REFERENCE}"))]

    rows = []
    for method in comparison.methods:
        cells = [method]
        for measure in ACCURACIES.values():
            cells.append(f"{100 * comparison.values(method, measure).mean():.1f}")
            cells.append(comparison.difference(method, REFERENCE, measure))
        rows.append(cells)

    starts = [comparison.outcomes[untrained(seed)] for seed in comparison.seeds]
    greedy, pass_at_8 = 100 * np.mean([(start.greedy[-1], start.pass_at_8[-1]) for start in starts], axis=0)
    legend = (
        f"Accuracies are in percent. Before training, greedy accuracy is {greedy:.1f} and pass@8 is {pass_at_8:.1f}."
    )
    return f"{markdown_grid(headers, rows)}\n\n{comparison.footer()} {legend}\n"
