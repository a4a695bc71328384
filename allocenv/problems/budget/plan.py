"""Plan of the next rollouts from a history, with estimates for each prompt and the expected gain.

`allocenv plan budget` runs `run_plan`, which reads the history, allocates, writes the files and prints the tables.
"""

import csv
import io
import json
import math
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn
from rich.table import Table
from scipy.special import betainc

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.charts import COLOURS, GREY, panels
from allocenv.problems.budget.allocator import Allocator
from allocenv.problems.budget.knapsack import allocate
from allocenv.problems.budget.readers import History, read_history
from allocenv.problems.budget.solvers.rules import spread_evenly
from allocenv.problems.budget.values import VALUES, Belief, mean, worth
from allocenv.utils.console import report_console
from allocenv.utils.errors import one_line
from allocenv.utils.io import write_atomically
from allocenv.utils.plotting import to_png

if TYPE_CHECKING:
    from matplotlib.figure import Figure

SURE = 0.9  # minimum probability for a verdict
HOPELESS, SOLVED = 0.05, 0.95  # rates
LEVELS = (0.05, 0.95)  # of the credible interval
HALVINGS = 40
MUCH = 0.1  # share of the rollouts that go to prompts without a signal, above which the plan says why
ENOUGH = 0.95  # share of the value that a smaller total keeps
ESTIMATORS = {"posterior": "beta", "rasch": "rasch"}


@dataclass(frozen=True)
class PlanOptions:
    """Options of `allocenv plan budget`."""

    total: int
    rule: str = "posterior"
    value: str = "grpo"
    low: int = 2
    up: int = 128
    costs: bool = False
    forget: float | None = None

    def allocator(self, n_prompts: int) -> Allocator:
        """Return a new allocator. Raises ValueError for an invalid option."""
        if self.rule not in ESTIMATORS:
            raise ValueError(f"--rule: expected one of {', '.join(ESTIMATORS)}, got {self.rule!r}.")
        return Allocator(self.low, self.up, self.value, ESTIMATORS[self.rule], self.forget, n_prompts)

    def check(self, n: int) -> None:
        """Raise ValueError if no allocation to n prompts has this total."""
        if not self.low * n <= self.total <= self.up * n:
            fewer = "; --low 0 lets prompts be left out" if self.total < self.low * n else ""
            raise ValueError(
                f"--total: expected {self.low * n} to {self.up * n} rollouts for {n} prompts "
                f"with {self.low} to {self.up} each, got {self.total}{fewer}."
            )


class Expected(NamedTuple):
    """Expected result of an allocation."""

    value: float  # per prompt
    effective_prompts: float  # share whose group has both outcomes
    effective_rollouts: float  # share of rollouts in such groups
    rollouts: int
    tokens: float  # NaN: unknown


class Plan(NamedTuple):
    """Allocation for P prompts, with estimates and expected results."""

    ids: list[str]  # [P]
    visits: LongArray  # [P]
    correct: Array  # [P]
    tried: LongArray  # [P]
    rate: Array  # [P]  expected
    low: Array  # [P]  credible interval of 90 %
    high: Array  # [P]
    rollouts: LongArray  # [P]
    effective: Array  # [P]  probability that the group has both outcomes
    hopeless: BoolArray  # [P]
    solved: BoolArray  # [P]
    tokens: Array | None  # [P]  of one rollout
    expected: Expected
    uniform: Expected
    allocator: Allocator  # trained on the history

    @property
    def gain(self) -> dict[str, float | None]:
        """Gain over equal groups: relative for the value (None if theirs is 0), differences for the shares."""
        e, u = self.expected, self.uniform
        return {
            "value": e.value / u.value - 1 if u.value > 0 else None,
            "effective_prompts": e.effective_prompts - u.effective_prompts,
            "effective_rollouts": e.effective_rollouts - u.effective_rollouts,
        }


def run_plan(path: Path, options: PlanOptions, out: Path, columns: str | None = None) -> None:
    """Plan for the history, write the files into `out` and print the tables; `columns` as for `read_history`."""
    options.allocator(1)  # rejects invalid options before the history is read
    console = report_console()
    bar = (SpinnerColumn(), TextColumn("{task.description}", markup=False), TimeElapsedColumn())
    with Progress(*bar, console=console, transient=True, disable=not console.is_terminal) as progress:
        task = progress.add_task(f"reading {path}")
        history = read_history(path, columns)
        options.check(len(history.ids))
        progress.update(task, description=f"learning {len(history.prompt):,} visits")
        plan = make_plan(history, options.allocator(len(history.ids)), options.total, options.costs)
    settings = {"history": str(path), "rewards": rewards_text(history), "notes": history.notes, **asdict(options)}
    files: dict[str, str | bytes] = {
        "allocation.csv": plan_csv(plan),
        "allocation.json": plan_json(plan, settings),
        "rollouts_by_rate.png": to_png(figure_of_plan(plan)),
    }
    for name, content in files.items():
        write_atomically(out / name, content)
    plan.allocator.save(out / "allocator.npz")
    spent = f"the tokens of {options.total:,} equal rollouts" if options.costs else f"{options.total:,} rollouts"
    title = (
        f"{path.name}: {len(history.ids):,} prompts, {len(history.prompt):,} visits, "
        f"{int(history.rollouts.sum()):,} rollouts; {spent}, {options.low} to {options.up} a prompt; {options.rule}"
    )
    for note in history.notes:
        console.print(note, soft_wrap=True, highlight=False)
    console.print(summary_table(plan, title))
    console.print(rates_table(plan))
    surplus = surplus_text(plan, options.costs)
    for line in filter(
        None,
        (
            *gaps(history),
            rewards_text(history),
            *verdicts(plan),
            surplus,
            f"Gain over equal groups: {gain_text(plan)}.",
        ),
    ):
        console.print(line, soft_wrap=True, highlight=False)
    console.print(f"Written: {', '.join(str(out / name) for name in (*files, 'allocator.npz'))}", soft_wrap=True)


def make_plan(history: History, allocator: Allocator, total: int, costs: bool) -> Plan:
    """Learn from the history and allocate `total` rollouts or, with `costs`, the tokens that equal groups would take.

    Raises:
        ValueError: a total that the bounds do not allow, or costs without tokens in the history.
    """
    for visits in batches(history):
        tokens = history.tokens[visits]
        known = tokens > 0
        for some, spent in ((visits[known], tokens[known]), (visits[~known], None)):
            ids = [history.ids[prompt] for prompt in history.prompt[some].tolist()]
            allocator.observe(ids, history.correct[some], history.rollouts[some], spent, allow_new=True)
    ids, n = history.ids, len(history.ids)
    even = spread_evenly(total, np.ones(n, bool))
    lengths = allocator.expected_tokens(ids) if (history.tokens > 0).any() else None
    if costs and lengths is None:
        raise ValueError("--costs: expected a column tokens in the history, found none.")
    if costs and lengths is not None:
        rollouts = allocator.allocate(ids, float(even @ lengths), lengths)
    else:
        rollouts = allocator.allocate(ids, total)
    belief = allocator.posterior(ids)
    return Plan(
        ids=ids,
        visits=np.bincount(history.prompt, minlength=n),
        correct=np.bincount(history.prompt, history.correct, n),
        tried=np.bincount(history.prompt, history.rollouts, n).astype(np.int64),
        rate=mean(belief),
        low=quantile(belief, LEVELS[0]),
        high=quantile(belief, LEVELS[1]),
        rollouts=rollouts,
        effective=worth(VALUES["gradient"], belief, rollouts),
        hopeless=below(belief, np.full(n, HOPELESS)) >= SURE,
        solved=below(belief, np.full(n, SOLVED)) <= 1 - SURE,
        tokens=lengths,
        expected=_expected(allocator, belief, rollouts, lengths),
        uniform=_expected(allocator, belief, even, lengths),
        allocator=allocator,
    )


def batches(history: History) -> Iterator[LongArray]:
    """Yield the visits in chronological order, in batches of one step without duplicate prompts."""
    begin, seen, steps = 0, set[int](), history.step.tolist()
    for i, prompt in enumerate(history.prompt.tolist()):
        if prompt in seen or steps[i] != steps[begin]:
            yield np.arange(begin, i)
            begin, seen = i, set()
        seen.add(prompt)
    yield np.arange(begin, len(history.prompt))


def below(belief: Belief, x: Array) -> Array:
    """Return the probability [M] that a rate is at most x [M]."""
    at = x[:, None]
    parts = betainc(belief.wins, belief.losses, at) if belief.spread else belief.wins <= at
    return np.asarray((belief.weight * parts).sum(axis=1))


def quantile(belief: Belief, level: float) -> Array:
    """Return the quantiles [M] of the rates at `level`."""
    low, high = np.zeros(len(belief.wins)), np.ones(len(belief.wins))
    for _ in range(HALVINGS):
        middle = (low + high) / 2
        enough = below(belief, middle) >= level
        low, high = np.where(enough, low, middle), np.where(enough, middle, high)
    return high


def _expected(allocator: Allocator, belief: Belief, rollouts: LongArray, lengths: Array | None) -> Expected:
    both = worth(VALUES["gradient"], belief, rollouts)
    return Expected(
        value=float(worth(allocator.value, belief, rollouts).mean()),
        effective_prompts=float(both.mean()),
        effective_rollouts=float((both * rollouts).sum() / max(int(rollouts.sum()), 1)),
        rollouts=int(rollouts.sum()),
        tokens=float("nan") if lengths is None else float(rollouts @ lengths),
    )


def plan_csv(plan: Plan) -> str:
    """Return the plan as CSV, one line for each prompt, in the order of the history."""
    text = io.StringIO()
    writer = csv.DictWriter(text, list(_row(plan, 0)), lineterminator="\n")
    writer.writeheader()
    writer.writerows(_row(plan, i) for i in range(len(plan.ids)))
    return text.getvalue()


def plan_json(plan: Plan, settings: dict[str, Any]) -> str:
    """Return the plan and its settings as JSON."""
    document = {
        "allocenv_budget_plan": 1,
        **settings,
        "credible_interval": list(LEVELS),
        "expected": _plain(plan.expected),
        "equal_groups": _plain(plan.uniform),
        "gain": plan.gain,
        "hopeless": [plan.ids[i] for i in np.flatnonzero(plan.hopeless)],
        "solved": [plan.ids[i] for i in np.flatnonzero(plan.solved)],
        "prompts": [_row(plan, i) for i in range(len(plan.ids))],
    }
    return json.dumps(document, indent=1, ensure_ascii=False) + "\n"


def _row(plan: Plan, i: int) -> dict[str, Any]:
    correct = float(plan.correct[i])
    row: dict[str, Any] = {
        "prompt_id": plan.ids[i],
        "rollouts": int(plan.rollouts[i]),
        "expected_rate": round(float(plan.rate[i]), 6),
        "rate_low": round(float(plan.low[i]), 6),
        "rate_high": round(float(plan.high[i]), 6),
        "effective": round(float(plan.effective[i]), 6),
        "verdict": "hopeless" if plan.hopeless[i] else "solved" if plan.solved[i] else "open",
        "seen_visits": int(plan.visits[i]),
        "seen_correct": int(correct) if correct.is_integer() else round(correct, 3),
        "seen_rollouts": int(plan.tried[i]),
    }
    if plan.tokens is not None:
        row["tokens_a_rollout"] = round(float(plan.tokens[i]), 2)
    return row


def _plain(e: Expected) -> dict[str, Any]:
    return {name: None if isinstance(x, float) and math.isnan(x) else x for name, x in e._asdict().items()}


EDGES = np.array([0.0, 0.05, 0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 1.0])  # of success rates
SHOWN = 5  # prompts of a list
LONGEST = 60  # characters of a prompt in it


def summary_table(plan: Plan, title: str) -> Table:
    """Return the expected results of the plan and of equal groups."""
    table = Table("", title=title)
    for column in ("value a prompt", "effective prompts", "effective rollouts", "rollouts", "largest group", "tokens"):
        table.add_column(column, justify="right")
    even = -(-plan.uniform.rollouts // len(plan.ids))
    for name, e, most in (("equal groups", plan.uniform, even), ("plan", plan.expected, int(plan.rollouts.max()))):
        table.add_row(
            name, f"{e.value:.5f}", f"{e.effective_prompts:.1%}", f"{e.effective_rollouts:.1%}",
            f"{e.rollouts:,}", f"{most}", "not told" if math.isnan(e.tokens) else f"{e.tokens:,.0f}",
        )  # fmt: skip
    return table


def rates_table(plan: Plan) -> Table:
    """Return the allocation of rollouts by expected success rate."""
    table = Table("expected success rate", title="Where the rollouts go")
    for column in ("prompts", "rollouts", "a prompt", "share", "effective prompts"):
        table.add_column(column, justify="right")
    which = np.clip(np.digitize(plan.rate, EDGES) - 1, 0, len(EDGES) - 2)
    for k in range(len(EDGES) - 1):
        mine = which == k
        if mine.any():
            given = plan.rollouts[mine]
            table.add_row(
                f"{EDGES[k]:.2f} to {EDGES[k + 1]:.2f}", f"{mine.sum():,}", f"{given.sum():,}", f"{given.mean():.1f}",
                f"{given.sum() / max(int(plan.rollouts.sum()), 1):.1%}", f"{plan.effective[mine].mean():.1%}",
            )  # fmt: skip
    return table


def verdicts(plan: Plan) -> list[str]:
    """Return a sentence on probably hopeless prompts and one on probably solved ones."""
    lines = []
    for which, what in ((plan.hopeless, "hopeless (rate below 0.05"), (plan.solved, "solved (rate above 0.95")):
        names = [one_line(plan.ids[i], LONGEST) for i in np.flatnonzero(which)]
        more = f" and {len(names) - SHOWN} more" if len(names) > SHOWN else ""
        some = f": {', '.join(names[:SHOWN])}{more}" if names else ""
        lines.append(f"Probably {what} with 90 % probability): {len(names)}{some}")
    return lines


def surplus_text(plan: Plan, costs: bool) -> str:
    """Return why many rollouts go to prompts that hardly give a gradient, and a total that suffices; "" if few do."""
    idle, low, total = plan.hopeless | plan.solved, plan.allocator.n_low, int(plan.rollouts.sum())
    spare = int((plan.rollouts[idle] - low).sum())
    if spare <= MUCH * total or idle.all():
        return ""
    why = (
        f"{int(plan.rollouts[idle].sum()):,} of {total:,} rollouts go to prompts that are probably hopeless or solved: "
        f"groups of the others already have both outcomes with {plan.effective[~idle].mean():.1%} probability."
    )
    if costs:
        return why
    belief = plan.allocator.posterior(plan.ids)
    least, most = low * len(plan.ids), total  # the value rises with the total
    while least < most:
        middle = (least + most) // 2
        counts = allocate(plan.allocator.value, belief, middle, low, plan.allocator.n_up)
        if worth(plan.allocator.value, belief, counts).mean() >= ENOUGH * plan.expected.value:
            most = middle
        else:
            least = middle + 1
    return f"{why} --total {most} would keep {ENOUGH:.0%} of the value."


def gaps(history: History) -> list[str]:
    """Return sentences on what the history lacks and how it is read without."""
    lines = []
    if history.rewards and not history.stepped:
        lines.append("No column step: all rollouts of a prompt count as one visit, none as older than the others.")
    if history.unscored:
        lines.append(f"Left out: {history.unscored:,} rollouts without a reward.")
    return lines


def rewards_text(history: History) -> str:
    """Return how rewards became success rates; "" if they were right or wrong."""
    rewards = history.rewards
    if len(rewards) == 2 and rewards != (0, 1):
        return f"Rewards are {rewards[0]:g} or {rewards[1]:g}: {rewards[1]:g} counts as correct."
    if len(rewards) > 2:
        return (
            f"Rewards are graded, from {rewards[0]:g} to {rewards[-1]:g}. A success rate is the share of the higher of "
            "two rewards that would have the same mean, spread and skewness in a group: only differences between the "
            "rollouts of a prompt give a gradient. Penalties for length or format make unsolved prompts look half "
            "solved: if there are any, name a column of correctness with --columns reward=NAME."
        )
    if (history.correct % 1).any():
        return "Some numbers of correct rollouts are fractions: they count as partial credit."
    return ""


def gain_text(plan: Plan) -> str:
    """Return the gain over equal groups in words."""
    e, u, share = plan.expected, plan.uniform, plan.gain["value"]
    value = f"{e.value - u.value:+.5f} value a prompt" if share is None else f"{share:+.1%} expected value"
    return (
        f"{value}, {100 * (e.effective_rollouts - u.effective_rollouts):+.1f} points of effective rollouts, "
        f"{100 * (e.effective_prompts - u.effective_prompts):+.1f} points of effective prompts"
    )


def figure_of_plan(plan: Plan) -> "Figure":
    """Plot each prompt's rollouts against its expected success rate, and the shares of prompts and rollouts."""
    figure, (left, right) = panels("Rollouts by expected success rate", 2)
    left.scatter(plan.rate, plan.rollouts, s=9, alpha=0.5, color=COLOURS[0], linewidths=0)
    even = plan.uniform.rollouts / len(plan.ids)
    left.axhline(even, color=GREY, linestyle=":", linewidth=1.2, label="equal groups")
    left.set_ylabel("rollouts of a prompt")
    edges = np.linspace(0, 1, 21)
    middle, width = (edges[:-1] + edges[1:]) / 2, edges[1] * 0.45
    prompts, given = np.histogram(plan.rate, edges)[0], np.histogram(plan.rate, edges, weights=plan.rollouts)[0]
    right.bar(middle - width / 2, prompts / max(prompts.sum(), 1), width, color=GREY, label="prompts")
    right.bar(middle + width / 2, given / max(given.sum(), 1), width, color=COLOURS[1], label="rollouts")
    right.set_ylabel("share")
    for axes in (left, right):
        axes.legend(frameon=False, fontsize=8)
        axes.set_xlim(-0.02, 1.02)
        axes.set_ylim(bottom=0)
        axes.set_xlabel("expected success rate")
    return figure
