"""Reading of RVTools sheets and cells, from a workbook or a folder of CSV files."""

import csv
import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from io import BytesIO, StringIO
from os.path import isdir
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.problems.vm.cluster.cluster import INT_MAX
from allocenv.problems.vm.readers.fields import CsvRow, Field
from allocenv.problems.vm.readers.parsing import to_rows, validate_columns
from allocenv.utils.code.imports import require
from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import truth_value
from allocenv.utils.files.io import read_content
from allocenv.utils.files.tables import read_table, read_table_content

MAX_PERCENTAGE = 200  # with turbo, CPU usage exceeds 100

_MEMORY_UNITS = ("MB", "MiB")  # some versions append one to the name of a column
_ZERO_DECIMALS = re.compile(r"[.,]00?$")
_THOUSANDS_SEPARATOR = re.compile(r"(?<=\d)[^\w-](?=\d{3}\b)")
_FORMAT_LITERAL = re.compile(r'"[^"]*"|\\.')  # quoted or escaped text in an Excel number format


class SheetColumns(NamedTuple):
    """The columns to read from a sheet. All other columns are ignored."""

    required: Sequence[str]  # if empty, the sheet itself is optional
    optional: Sequence[str]


def read_sheets(path: Path, layout: Mapping[str, SheetColumns]) -> dict[str, list[CsvRow]]:
    """Return the rows of each sheet in `layout`. `path` is a workbook, a folder of CSV files, or one of those files.

    Names are case-insensitive. Sheet and file names may have a prefix, as in `RVTools_tabvInfo.csv`.

    Raises:
        InputError: a damaged workbook, a missing sheet or column, or several exports in one folder.
    """
    suffixes = tuple(name.lower() for name in layout)
    if isdir(path):
        tables = _read_csv_files(path, suffixes)
    elif path.suffix.lower() == ".csv":
        if not path.stem.lower().endswith(suffixes):
            reason = f"the sheets are found by names that end with {', '.join(layout)}, so this file would be ignored"
            raise InputError.saying(str(path), f"{reason}. Give each export a folder of its own, and keep its names")
        tables = _read_csv_files(path.parent, suffixes)
    else:
        tables = _read_workbook(path, suffixes)

    sheets = {}
    for name, columns in layout.items():
        sources = [source for source in tables if source.lower().removesuffix(".csv").endswith(name.lower())]
        if len(sources) > 1 or (columns.required and not sources):
            expected = f"one sheet {name} of an RVTools workbook, or one file RVTools_tab{name}.csv"
            raise InputError(str(path), name, ", ".join(sources) or "nothing", expected)
        sheets[name] = _to_rows(sources[0], tables[sources[0]], columns) if sources else []
    return sheets


def parse_flag(row: CsvRow, column: str, default: bool = False) -> bool:
    """Return a boolean; `default` if the cell is empty."""
    flag = truth_value(row[column] or default)
    if flag is None:
        raise row.require(column).error("True or False")
    return flag


def parse_percentage(row: CsvRow, column: str) -> float | None:
    """Return a percentage as a fraction, or None if the cell is empty."""
    text = row[column].removesuffix("%").strip().replace(",", ".")
    if not text:
        return None
    return Field(row.source, (column,), text, row).real(0, MAX_PERCENTAGE) / 100


def parse_integer(row: CsvRow, column: str, limit: int = INT_MAX // 1000) -> int:
    """Return an integer. The cell may contain thousands separators and a zero decimal part.

    The default limit leaves room to convert cores to millicores.
    """
    text = _ZERO_DECIMALS.sub("", row[column])
    text = _THOUSANDS_SEPARATOR.sub("", text)
    return Field(row.source, (column,), text, row).integer(0, limit)


def _read_csv_files(folder: Path, suffixes: tuple[str, ...]) -> dict[str, bytes]:
    """Return the content of the files whose names have these suffixes, keyed by path."""
    files = [file for file in sorted(folder.glob("*.[cC][sS][vV]")) if file.stem.lower().endswith(suffixes)]
    return {str(file): read_table_content(file) for file in files}


def _read_workbook(path: Path, suffixes: tuple[str, ...]) -> dict[str, bytes]:
    """Return the sheets whose names have these suffixes as CSV, keyed by a label for error messages."""
    require("openpyxl", extra="excel", purpose=f"{path}: an Excel workbook")
    from openpyxl import load_workbook

    content = read_content(path)
    tables = {}
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # openpyxl warns about styles that do not matter here
            for sheet in load_workbook(BytesIO(content), read_only=True, data_only=True):
                if sheet.title.lower().endswith(suffixes):
                    sheet.reset_dimensions()  # some writers state too small a size, which would drop rows
                    tables[f"{path}, sheet {sheet.title}"] = _to_csv(sheet.iter_rows())
    except Exception as error:  # openpyxl passes on whatever its zip and XML parsers raise
        expected = "an RVTools .xlsx workbook without a password; save an .xls file as .xlsx"
        raise InputError(str(path), "workbook", str(error), expected) from None
    return tables


def _to_csv(sheet_rows: Iterable[Sequence[Any]]) -> bytes:
    """Return a worksheet as CSV, with one line for each row."""
    rows = [list(map(_cell_text, row)) for row in sheet_rows]
    width = max(map(len, rows), default=0)

    text = StringIO()
    csv.writer(text).writerows(row + [""] * (width - len(row)) for row in rows)
    return text.getvalue().encode()


def _cell_text(cell: Any) -> str:
    """Return an openpyxl cell as text. Excel stores a cell that displays 45% as 0.45, so the percentage is restored."""
    if cell.value is None:
        return ""
    if type(cell.value) in (int, float) and "%" in _FORMAT_LITERAL.sub("", cell.number_format):
        return f"{100 * cell.value:.12g}%"
    return " ".join(str(cell.value).splitlines())


def _to_rows(source: str, content: bytes, columns: SheetColumns) -> list[CsvRow]:
    names = (*columns.required, *columns.optional)
    name_by_spelling = {name: name for name in names}
    name_by_spelling |= {f"{name} {unit}": name for name in names for unit in _MEMORY_UNITS}

    table = read_table(source, content, name_by_spelling, row_length="any", ignores_others=True)
    table = replace(table, columns={name_by_spelling[name]: column for name, column in table.columns.items()})
    validate_columns(table, columns.required)
    return to_rows(table)
