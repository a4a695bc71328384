"""The implementation of `allocenv vote`: vote with a server, write the answers, and print a summary."""

import json
import warnings
from collections.abc import Callable, Sequence
from pathlib import Path

from rich.console import Console

from allocenv.tools.voting.vote import SamplingError, VoteResult
from allocenv.utils.display.console import progress_bar, report_console
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.ownership import OutputFiles

LOG_FILE = "samples.jsonl"
ANSWERS_FILE = "answers.jsonl"

VOTE_FILES = OutputFiles(ANSWERS_FILE, '"votes"')


def run_vote(start: Callable[..., VoteResult], budget: int, out: Path) -> VoteResult:
    """Run a vote with a progress bar, and write its answers, also if it ends early with some samples.

    Args:
        start: `vote`, with all arguments but `tokens`, `log` and `on_progress`.
        budget: the token budget.
        out: the folder for the log and the answers.
    """
    console = report_console(highlight=False)

    with warnings.catch_warnings(), progress_bar(console) as show_progress:
        warnings.simplefilter("always", UserWarning)
        warnings.showwarning = lambda message, *_, **__: console.print(f"Warning: {message}", soft_wrap=True)
        try:
            result = start(tokens=budget, log=out / LOG_FILE, on_progress=show_progress)
        except SamplingError as error:
            if any(error.result.samples):
                _write_answers(error.result, budget, out, console)
            raise

    _write_answers(result, budget, out, console)
    return result


def _write_answers(result: VoteResult, budget: int, out: Path, console: Console) -> None:
    write_atomically(out / ANSWERS_FILE, "".join(json.dumps(row) + "\n" for row in _answer_rows(result)))
    _print_summary(result, budget, console)
    console.print(f"Written: {out / ANSWERS_FILE}, {out / LOG_FILE}", soft_wrap=True)


def _answer_rows(result: VoteResult) -> Sequence[dict[str, object]]:
    rows = []
    for question, answer, samples, is_correct in zip(
        result.questions, result.answers, result.samples, result.correct, strict=True
    ):
        row: dict[str, object] = {
            "id": question.id,
            "answer": answer,
            "votes": 0 if answer is None else sum(sample.answer == answer for sample in samples),
            "samples": len(samples),
            "tokens": sum(sample.tokens for sample in samples),
        }
        if is_correct is not None:
            row["correct"] = is_correct
        if question.id in result.failures:
            row["error"] = result.failures[question.id]
        rows.append(row | {"question": question.text})
    return rows


def _print_summary(result: VoteResult, budget: int, console: Console) -> None:
    n_questions = len(result.questions)
    n_answered = sum(answer is not None for answer in result.answers)
    counts = [len(samples) for samples in result.samples]
    n_cut = sum(sample.cut for samples in result.samples for sample in samples)

    console.print(f"Answered {n_answered:,} of {n_questions:,} questions with {result.tokens:,} of {budget:,} tokens.")
    console.print(f"{sum(counts):,} samples, {min(counts)} to {max(counts)} per question; {n_cut:,} cut off.")

    if None not in result.correct:
        n_correct = result.correct.count(True)
        console.print(f"Equal to the reference answer: {n_correct:,} ({100 * n_correct / n_questions:.1f}%).")
