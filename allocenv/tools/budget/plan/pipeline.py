"""The steps of `allocenv plan budget`: read the history, allocate, write the files and print the report."""

from dataclasses import asdict
from pathlib import Path

from rich.console import Console
from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from allocenv.problems.budget.allocator.serialization import STATE_FILE
from allocenv.problems.budget.readers.history import History, read_history
from allocenv.tools.budget.plan import report
from allocenv.tools.budget.plan.files import plan_to_csv, plan_to_json
from allocenv.tools.budget.plan.planner import Plan, PlanOptions, make_plan
from allocenv.tools.budget.plan.plot import plot_plan
from allocenv.utils.console import report_console
from allocenv.utils.io import write_atomically
from allocenv.utils.plotting import to_png


def run_plan(log: Path, options: PlanOptions, out: Path, columns: str | None = None) -> None:
    """Plan the next rollouts for the prompts in a log.

    Args:
        log: the rollout history file or folder.
        options: the budget and how to allocate it.
        out: the output folder.
        columns: a mapping from fields to the log's column names; see `read_history`.

    Raises:
        ValueError: an option is invalid.
        InputError: the log is invalid.
    """
    options.make_allocator()  # rejects invalid options before a long log is read
    console = report_console()

    with _spinner(console) as progress:
        task = progress.add_task(f"reading {log}")
        history = read_history(log, columns)
        progress.update(task, description=f"learning from {len(history.prompt):,} visits")
        plan = make_plan(history, options)

    written_files = _write_files(log, history, options, plan, out)

    for note in history.notes:
        console.print(note, soft_wrap=True, highlight=False)
    console.print(report.summary_table(plan, report.summary_title(log.name, history, options)))
    console.print(report.rates_table(plan))
    for remark in report.remarks(history, plan, options):
        console.print(remark, soft_wrap=True, highlight=False)
    console.print(f"Written: {', '.join(map(str, written_files))}", soft_wrap=True)


def _spinner(console: Console) -> Progress:
    return Progress(
        SpinnerColumn(),
        TextColumn("{task.description}", markup=False),
        TimeElapsedColumn(),
        console=console,
        transient=True,
        disable=not console.is_terminal,
    )


def _write_files(log: Path, history: History, options: PlanOptions, plan: Plan, out: Path) -> list[Path]:
    """Write the plan, its plot and the allocator state. Return the paths."""
    settings = {
        "history": str(log),
        "rewards": report.describe_rewards(history),
        "notes": history.notes,
        **asdict(options),
    }
    contents: dict[Path, str | bytes] = {
        out / "allocation.csv": plan_to_csv(plan),
        out / "allocation.json": plan_to_json(plan, settings),
        out / "rollouts_by_rate.png": to_png(plot_plan(plan)),
    }

    for path, content in contents.items():
        write_atomically(path, content)
    plan.allocator.save(out / STATE_FILE)
    return [*contents, out / STATE_FILE]
