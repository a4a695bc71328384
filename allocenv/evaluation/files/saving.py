"""The output folder of an evaluation."""

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from allocenv.core.reporting.report import Picture
from allocenv.evaluation.analysis.result_data import PICTURED
from allocenv.evaluation.files.result_files import EPISODE_PICTURES, FILE, PLANS, rewrite_document, write_results
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables.text import markdown_table
from allocenv.utils.display.plotting import name_figure, to_png
from allocenv.utils.errors import ArgumentError
from allocenv.utils.files.io import write_atomically, write_together
from allocenv.utils.files.ownership import OutputFiles

TABLE_FILE = "table.md"
UNFINISHED = "is_being_saved"  # this entry of `details` stays if saving fails, and lets the command be run again

EVALUATION_FILES = OutputFiles(
    FILE, '"allocenv-results-', ("rows.csv", "rows.parquet", PLANS, TABLE_FILE, *EPISODE_PICTURES)
)


class PictureFile(NamedTuple):
    """A picture that is stored beside the results."""

    name: str
    caption: str
    content: bytes
    method: str = ""  # the one that has played, if it shows an episode


def validate_unused(folder: Path) -> None:
    """Raise UserError if saving an evaluation in this folder would replace an earlier one, or any other file."""
    EVALUATION_FILES.validate_folder(folder)
    if EVALUATION_FILES.are_in(folder) and not is_unfinished(folder):
        advice = "Choose another folder, or delete that one"
        raise ArgumentError(f"`out`: {folder} holds an earlier evaluation, which would be lost. {advice}.")


def is_unfinished(folder: Path) -> bool:
    """Return whether a folder holds an evaluation that was not saved completely."""
    file = folder / FILE
    return os.path.isfile(file) and f'"{UNFINISHED}": true'.encode() in file.read_bytes()


def chart_files(charts: Mapping[str, Picture], origin: str) -> list[PictureFile]:
    """Return a problem's own charts as files. Each gets a heading that says where its data comes from."""
    for chart in charts.values():
        name_figure(chart.figure, origin.capitalize())
    return [PictureFile(name, chart.caption, to_png(chart.figure)) for name, chart in charts.items()]


def save_results(results: Results, draw_fn: Callable[[Results], Sequence[PictureFile]], folder: Path) -> list[Path]:
    """Write the results, their table and the pictures that `draw_fn` returns into a folder. Return the files' paths."""
    validate_unused(folder)  # another command may have taken it while this one ran

    # The results come first, so that they are safe even if drawing fails.
    result_files = write_results(replace(results, details={**results.details, UNFINISHED: True}), folder)

    pictures = draw_fn(results)
    write_together({folder / picture.name: picture.content for picture in pictures})

    captions = {picture.name: picture.caption for picture in pictures}
    write_atomically(folder / TABLE_FILE, markdown_table(results))
    pictured = {picture.name: picture.method for picture in pictures if picture.method}
    rewrite_document(replace(results, pictures=captions, details={**results.details, PICTURED: pictured}), folder)
    return [*result_files, *(folder / name for name in captions), folder / TABLE_FILE]
