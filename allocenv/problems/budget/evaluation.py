"""Comparison of allocation rules on a replayed GRPO run, for `allocenv evaluate budget`.

The run gives success rates; new outcomes are drawn from them, the same for all rules. A pass visits every prompt once,
in batches of equal size. After a warm-up with equal groups, each rule allocates the rollouts of each batch; it sees
outcomes, never rates. The allocation has no effect on the learner: rates are those of the run.

Figures are expectations at the true rates given the allocation. For rules with several rounds, whose counts depend
on outcomes, they are the observed values, which have the same mean and more variance. A rule that replaces prompts
may generate more rollouts than the others: its gap is based on its value for as many rollouts as theirs.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.charts import add_legend, panels, plot_lines
from allocenv.core.comparison import Comparison, Picture, Progress, Run, leaders
from allocenv.core.results import Column, Results, Row
from allocenv.problems.budget.readers import (
    ABSENT,
    RealRun,
    read_history,
    read_real_run,
    true_rates,
    tuning_half,
)
from allocenv.problems.budget.solvers.rules import RULES, Played, Rule, make_rule, play
from allocenv.problems.budget.values import VALUES, known, worth
from allocenv.utils.errors import InputError
from allocenv.utils.hashing import fingerprint
from allocenv.utils.io import read_text

if TYPE_CHECKING:
    from matplotlib.figure import Figure

HARD = 0.1  # a prompt is hard below this rate
BLOCK = 64  # rollouts of each prompt drawn at once
MOST_REFILLS = 10  # as in DAPO's recipe (max_num_gen_batches)


class Setting(NamedTuple):
    """Settings of the replay."""

    group: int = 8  # average rollouts per prompt
    batch: int = 256  # maximum prompts per step
    warm_up: int = 2  # passes of equal groups for all rules, not counted


USUAL = Setting()


class Step(NamedTuple):
    """One step of a replay, as passed to `watch`."""

    visit: int
    rates: Array  # [M]  true rates of its prompts
    rollouts: LongArray  # [M]


class Figures(NamedTuple):
    """Results of one rule with one seed."""

    value: float  # published value of a prompt's group, mean over prompts
    rollouts: float  # share of rollouts in groups with both outcomes
    prompts: float  # share of prompts whose group had both
    hard_solved: float  # hard prompts solved at least once in a pass
    trained: float  # share of groups with both outcomes among those the update uses
    spent: float  # share of the rollouts that the rule used
    most: float  # largest group

    @property
    def comparable_value(self) -> float:
        """The value of a prompt's group, scaled to no more rollouts than other rules have."""
        return self.value / max(self.spent, 1.0)


class _Outcomes:
    """Outcomes of the rollouts of one step: rollout j of a prompt has the same outcome under every rule."""

    def __init__(self, p: Array, rng: np.random.Generator) -> None:
        self.p, self.rng = p, rng
        self.solved = np.zeros((len(p), 1), np.int64)  # [M, j]  successes of the first j rollouts
        self.used = np.zeros(len(p), np.int64)

    def draw(self, counts: LongArray) -> LongArray:
        """Return the successes [M] of the next `counts` rollouts."""
        after = self.used + counts
        while after.max(initial=0) >= self.solved.shape[1]:
            hits = (self.rng.random((len(self.p), BLOCK)) < self.p[:, None]).cumsum(axis=1)
            self.solved = np.hstack([self.solved, self.solved[:, -1:] + hits])
        row = np.arange(len(self.p))
        correct: LongArray = self.solved[row, after] - self.solved[row, self.used]
        self.used = after
        return correct


def replay(
    rates: Array, name: str, seed: int = 0, how: Setting = USUAL, watch: Callable[[Step], None] | None = None
) -> Figures:
    """Replay one rule on the rates [P, V] of P prompts at V visits; `watch` is called with every step."""
    n, visits = rates.shape
    now = rates[:, 0]
    rule = make_rule(name, n, lambda prompts: now[prompts])
    sums, most, step, allowed = np.zeros(7), 0.0, 0, 0
    for visit in range(visits):
        now = rates[:, visit]
        order = np.random.default_rng([seed, visit]).permutation(n)
        for prompts in np.array_split(order, -(-n // how.batch)):
            drawn = _Outcomes(now[prompts], np.random.default_rng([seed, visit, step]))
            step += 1
            if visit < how.warm_up:
                counts = np.full(len(prompts), how.group)
                rule.observe(prompts, drawn.draw(counts), counts)
                continue
            own = np.random.default_rng([seed, visit, step, 1])
            budget = how.group * len(prompts)
            for _ in range(1 + MOST_REFILLS):
                played = play(rule, prompts, how.group * len(prompts), drawn.draw, own)
                sums += _judge(rule, played, now[prompts])
                most = max(most, float(played.rollouts.max()))
                if watch is not None:
                    watch(Step(visit, now[prompts], played.rollouts))
                dropped = int((~rule.trains_on(played.correct, played.rollouts)).sum())
                if not rule.refills or not dropped:
                    break
                prompts = own.choice(n, dropped, replace=False)
                drawn = _Outcomes(now[prompts], own)
            allowed += budget
    value, seen, both, hard, trained, trained_both, used = sums
    prompts_played = n * (visits - how.warm_up)
    return Figures(
        value=float(value / prompts_played),
        rollouts=float(both / used),
        prompts=float(seen / prompts_played),
        hard_solved=float(hard / (visits - how.warm_up)),
        trained=float(trained_both / max(trained, 1)),
        spent=float(used / allowed),
        most=most,
    )


def _judge(rule: Rule, played: Played, p: Array) -> Array:
    """Return the sums of the figures over the prompts of one step."""
    counts, correct = played.rollouts, played.correct
    if played.first.sum() == counts.sum():
        seen = worth(VALUES["gradient"], known(p), counts)
        solved = worth(VALUES["hit"], known(p), counts)
    else:
        seen = ((correct > 0) & (correct < counts)).astype(np.float64)
        solved = (correct > 0).astype(np.float64)
    uses = rule.trains_on(correct, counts)
    mixed = (correct > 0) & (correct < counts)
    use = p * (1 - p) ** 2
    return np.array(
        [
            (use * seen).sum(),
            seen.sum(),
            (counts * seen).sum(),
            solved[p < HARD].sum(),
            uses.sum(),
            (uses & mixed).sum(),
            counts.sum(),
        ],
        np.float64,
    )


PARTS = ("held-out", "tuning", "all")
LOWEST, BEST = "uniform", "oracle_exact"  # always compared; the gap is between them
EDGES = np.linspace(0, 1, 21)  # of true rates
MOST_SEEN = 0.998  # minimum share of the prompts that have a visit, else it is left out: 46 of the real run are used
COLUMNS = (
    Column("gap closed %", "gap", 1, scale=100),
    Column("value a prompt", "value", 5),
    Column("effective prompts", "prompts", 3),
    Column("effective rollouts", "rollouts", 3, brief=False),
    Column("hard solved", "hard_solved", 1),
    Column("largest group", "most", 0, interval=False, brief=False),
    Column("used %", "spent", 1, scale=100, interval=False),
)


def compare_rules(
    rates: Array, rules: Iterable[str] = tuple(RULES), how: Setting = USUAL, data: str = "made-up run"
) -> Comparison:
    """Return the comparison of rules on the success rates [P, V] of P prompts at V visits; `data` is their name.

    Raises:
        ValueError: no prompt, or no visit beyond the warm-up.
    """
    if rates.ndim != 2 or not len(rates) or rates.shape[1] <= how.warm_up:
        raise ValueError(
            f"Expected rates [P, V] with V > {how.warm_up} visits of every prompt (--warm-up), got {rates.shape}."
        )
    prompts, visits = rates.shape

    def run(name: str, seed: int, progress: Progress) -> Run:
        curves = {f"{what}_by_rate": np.zeros(len(EDGES) - 1) for what in ("prompts", "rollouts")}
        curves |= {f"{what}_by_visit": np.zeros(visits) for what in ("rollouts", "effective", "hard")}

        def watch(step: Step) -> None:
            progress(step.visit / visits)
            which = np.clip(np.digitize(step.rates, EDGES) - 1, 0, len(EDGES) - 2)
            np.add.at(curves["prompts_by_rate"], which, 1)
            np.add.at(curves["rollouts_by_rate"], which, step.rollouts)
            both = worth(VALUES["gradient"], known(step.rates), step.rollouts)
            curves["rollouts_by_visit"][step.visit] += step.rollouts.sum()
            curves["effective_by_visit"][step.visit] += (step.rollouts * both).sum()
            curves["hard_by_visit"][step.visit] += step.rollouts[step.rates < HARD].sum()

        found = replay(rates, name, seed, how, watch)
        decisions = (visits - how.warm_up) * prompts
        lists = {what: values.tolist() for what, values in curves.items()}
        return Run(-found.comparable_value, decisions, found._asdict(), lists)

    def draw(results: Results) -> dict[str, Picture]:
        curves = {row.method: {k: np.array(v) for k, v in row.curves.items()} for row in results.rows if row.curves}
        shown = {name: curves[name] for name in leaders(results, (LOWEST, BEST, "knapsack_rl"))}
        return {
            "rollouts_by_rate.png": Picture("Where the rollouts went by success rate", _by_rate(shown, results)),
            "rollouts_over_time.png": Picture(
                "What the rollouts were worth over time", _over_time(shown, how.warm_up, results)
            ),
        }

    passes = f"{visits - how.warm_up} passes after {how.warm_up} of equal groups"
    results = Results(
        problem="budget",
        instances=f"{data}: {prompts} prompts, {passes}, {how.group} rollouts a prompt",
        objective="published value of a prompt's group for equally many rollouts, negative, lower is better",
        rows=(),
        kinds={name: RULES[name].kind(name) for name in (LOWEST, BEST, *rules)},
        fingerprints={data: fingerprint(rates)},
        details={"prompts": prompts, "visits": visits, "setting": how._asdict()},
        columns=COLUMNS,
        note=(
            "Gap: between uniform and the oracle, in published value. Hard: p < 0.1, solved at least once in a pass. "
            "Used: share of the rollouts; above 100 % the gap is that of the value for 100 %."
        ),
    )
    return Comparison(results, run, draw, complete=_with_gaps)


def _with_gaps(rows: Sequence[Row]) -> list[Row]:
    """Add the share of the gap between uniform and the oracle that each rule closes."""
    cost = {(row.method, row.seed): row.objective for row in rows}

    def gap(row: Row) -> float:
        lowest, best = cost[LOWEST, row.seed], cost[BEST, row.seed]
        return (lowest - row.objective) / (lowest - best)

    return [replace(row, metrics={**row.metrics, "gap": gap(row)}) for row in rows]


Curves = Mapping[str, Mapping[str, Array]]  # rule -> name -> values


def _by_rate(curves: Curves, results: Results) -> "Figure":
    """Plot the mean rollouts of a prompt by its true success rate."""
    figure, (axes,) = panels(results.instances)
    means = {
        name: np.where(of["prompts_by_rate"] > 0, of["rollouts_by_rate"] / np.maximum(of["prompts_by_rate"], 1), np.nan)
        for name, of in curves.items()
    }
    plot_lines(axes, (EDGES[:-1] + EDGES[1:]) / 2, means, LOWEST)
    axes.set_xlabel("true success rate")
    axes.set_ylabel("rollouts of a prompt, mean of the first seed")
    axes.set_ylim(bottom=0)
    add_legend(axes)
    return figure


def _over_time(curves: Curves, warm_up: int, results: Results) -> "Figure":
    """Plot shares of the rollouts by pass over the prompts: those in effective groups, and those on hard prompts."""
    figure, charts = panels(results.instances, 2)
    titles = {"effective_by_visit": "in effective groups", "hard_by_visit": "on hard prompts (p < 0.1)"}
    for axes, (what, title) in zip(charts, titles.items(), strict=True):
        shares = {name: (of[what] / np.maximum(of["rollouts_by_visit"], 1))[warm_up:] for name, of in curves.items()}
        plot_lines(axes, np.arange(warm_up, warm_up + len(shares[LOWEST])), shares, LOWEST)
        axes.set_xlabel("pass over the prompts")
        axes.set_ylabel(f"share of rollouts {title}")
        axes.set_ylim(bottom=0)
        axes.xaxis.set_major_formatter("{x:.0f}")
    add_legend(charts[-1])
    return figure


def rates_of(path: Path | None, part: str) -> Array:
    """Return smoothed success rates [P, V] of the real run, or of your own, at the visits that most prompts have.

    Your own is a rollout history, or in the format of the real run: columns problem_id, k0, k1 ...

    Raises:
        ValueError: an unknown part, no prompt in it, or an InputError of the file.
        FileNotFoundError: there is no data folder.
    """
    if part not in PARTS:
        raise ValueError(f"--part: expected one of {', '.join(PARTS)}, got {part!r}.")
    run = read_real_run(path) if path is None or "problem_id" in read_text(path).split("\n", 1)[0] else _own_run(path)
    tuning = tuning_half(run)
    which = np.ones(len(tuning), bool) if part == "all" else tuning if part == "tuning" else ~tuning
    if not which.any():
        raise ValueError(f"--part: expected prompts in part {part}, found none.")
    seen = (run.correct != ABSENT).mean(axis=0) >= MOST_SEEN
    visits = int(np.argmin(seen)) if not seen.all() else len(seen)
    return true_rates(run.correct, run.rollouts)[which][:, :visits]


def _own_run(path: Path) -> RealRun:
    """Return the visits of a rollout history; prompts are numbered. Raises InputError for graded rewards."""
    history = read_history(path)
    if (history.correct % 1).any():
        expected = "rollouts that are right or wrong: outcomes are drawn anew from success rates"
        raise InputError(str(path), "rewards", "graded ones", expected)
    there = history.rollouts > 0
    prompt, n = history.prompt[there], len(history.ids)
    order = np.argsort(prompt, kind="stable")
    visits = np.bincount(prompt, minlength=n)
    nth = np.empty(len(prompt), np.int64)  # number of each visit among those of its prompt
    nth[order] = np.arange(len(prompt)) - np.repeat(np.cumsum(visits) - visits, visits)
    correct, rollouts = np.full((n, visits.max()), ABSENT, np.int32), np.zeros((n, visits.max()), np.int64)
    correct[prompt, nth], rollouts[prompt, nth] = history.correct[there], history.rollouts[there]
    return RealRun(np.arange(n), correct, rollouts)
