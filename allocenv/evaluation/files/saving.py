"""The output folder of an evaluation."""

import logging
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import chain, count, takewhile
from pathlib import Path
from typing import NamedTuple

from filelock import FileLock, Timeout

from allocenv.agents.files.runs import EVALUATIONS_FOLDER
from allocenv.core.reporting.report import Picture
from allocenv.evaluation.analysis.behaviour import MEASURED_TIME
from allocenv.evaluation.analysis.result_data import PICTURED
from allocenv.evaluation.files.result_files import (
    EPISODE_PICTURES,
    FILE,
    PLANS,
    read_results,
    rewrite_document,
    write_results,
)
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables.text import markdown_table
from allocenv.utils.display.plotting import name_figure, to_png
from allocenv.utils.errors import ArgumentError, UserError
from allocenv.utils.files.io import write_atomically, write_together, writing
from allocenv.utils.files.ownership import OutputFiles

TABLE_FILE = "table.md"
LOCK_FILE = ".saving.lock"
UNFINISHED = "is_being_saved"  # this entry of `details` stays if saving fails, and lets the command be run again

EVALUATION_FILES = OutputFiles(
    FILE, '"allocenv-results-', ("rows.csv", "rows.parquet", PLANS, TABLE_FILE, *EPISODE_PICTURES)
)

_log = logging.getLogger(__name__)


class PictureFile(NamedTuple):
    """A picture that is stored beside the results."""

    name: str
    caption: str
    content: bytes
    method: str = ""  # the one that has played, if it shows an episode


def validate_unused(folder: Path) -> None:
    """Raise UserError if saving an evaluation in this folder would replace an earlier one, or any other file."""
    EVALUATION_FILES.validate_folder(folder)
    if is_finished(folder):
        advice = "Choose another folder, or delete that one"
        raise ArgumentError(f"`out`: {folder} holds an earlier evaluation, which would be lost. {advice}.")


def is_finished(folder: Path) -> bool:
    """Return whether a folder holds an evaluation that was saved completely."""
    return EVALUATION_FILES.are_in(folder) and f'"{UNFINISHED}": true'.encode() not in (folder / FILE).read_bytes()


def chart_files(charts: Mapping[str, Picture], origin: str) -> list[PictureFile]:
    """Return a problem's own charts as files. Each gets a heading that says where its data comes from."""
    for chart in charts.values():
        name_figure(chart.figure, origin.capitalize())
    return [PictureFile(name, chart.caption, to_png(chart.figure)) for name, chart in charts.items()]


def save_results(results: Results, draw_fn: Callable[[Results], Sequence[PictureFile]], wanted: Path) -> list[Path]:
    """Write the results, their table and the pictures that `draw_fn` returns. Return the files' paths.

    They go into the first of `wanted`, `wanted-2` and so on that no other evaluation has taken, even meanwhile. If the
    latest of those has these very results, nothing is written.
    """

    def folders() -> Iterator[Path]:
        return chain([wanted], (Path(f"{wanted}-{number}") for number in count(2)))

    # The user's own folder passes `validate_unused` only if its command has failed later on, and is being repeated.
    is_users_choice = wanted.parent.name != EVALUATIONS_FOLDER
    taken = list(takewhile(is_finished, folders()))
    if taken and _holds(taken[-1], results, in_detail=not is_users_choice):
        return [taken[-1] / FILE]

    for folder in folders():
        if (is_users_choice or not folder.is_symlink()) and _is_free(folder, results):
            with _locked(folder) as is_ours:
                if is_ours and _is_free(folder, results):
                    files = _write_files(results, draw_fn, folder)
                    break

    if is_users_choice and folder != wanted:
        _log.warning("Warning: %s holds another evaluation, so this one is saved in %s.", wanted, folder)
    return files


@contextmanager
def _locked(folder: Path) -> Iterator[bool]:
    """Create a folder, and keep other commands from saving in it. Yields False if one is doing so."""
    lock = FileLock(folder / LOCK_FILE, blocking=False)
    with writing(folder), suppress(Timeout):
        folder.mkdir(parents=True, exist_ok=True)
        lock.acquire()

    try:
        yield lock.is_locked
    finally:
        if lock.is_locked:
            with suppress(OSError):  # Windows keeps a file that is open
                (folder / LOCK_FILE).unlink()
            lock.release()


def _is_free(folder: Path, results: Results) -> bool:
    """Return whether a folder has none of our names, or only from a failed attempt to save these results."""
    if EVALUATION_FILES.are_in(folder):
        return not is_finished(folder) and _holds(folder, results)
    return not folder.is_file() and not any(os.path.lexists(folder / name) for name in (FILE, *EVALUATION_FILES.others))


def _holds(folder: Path, results: Results, in_detail: bool = False) -> bool:
    """Return whether a folder has these objectives and metrics and, `in_detail`, these checkpoints and warnings."""

    def outcome(each: Results) -> object:
        rows = [(row.method, row.run, row.instance, row.seed, row.limit, row.objective) for row in each.rows]
        probes = each.identity and each.identity.probes
        noise = {} if in_detail else {MEASURED_TIME: 0}
        metrics = repr([{**row.metrics, **noise} for row in each.rows])  # NaN equals itself only as a text
        details = (each.identity, each.checkpoints, each.warnings) if in_detail else None
        reference = each.details.get("reference")
        return each.problem, each.params, each.fingerprints, probes, reference, rows, metrics, details

    try:
        return outcome(read_results(folder)) == outcome(results)
    except UserError:
        return False


def _write_files(results: Results, draw_fn: Callable[[Results], Sequence[PictureFile]], folder: Path) -> list[Path]:
    # The results come first, so that they are safe even if drawing fails.
    result_files = write_results(replace(results, details={**results.details, UNFINISHED: True}), folder)

    pictures = draw_fn(results)
    write_together({folder / picture.name: picture.content for picture in pictures})

    captions = {picture.name: picture.caption for picture in pictures}
    write_atomically(folder / TABLE_FILE, markdown_table(results))
    pictured = {picture.name: picture.method for picture in pictures if picture.method}
    rewrite_document(replace(results, pictures=captions, details={**results.details, PICTURED: pictured}), folder)
    return [*result_files, *(folder / name for name in captions), folder / TABLE_FILE]
