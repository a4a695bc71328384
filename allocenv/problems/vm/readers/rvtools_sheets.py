"""The sheets of an RVTools export, from its workbook or from a folder of CSV files."""

import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from io import BytesIO
from os.path import isdir
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.vm.readers import Row
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_content, read_text
from allocenv.utils.tables import read_cells

Records = Iterable[tuple[int, list[str]]]  # line number and cells


class Columns(NamedTuple):
    """The columns that are read of a sheet. Others, such as notes, may have any content."""

    required: Sequence[str]  # none: the whole sheet may be missing
    optional: Sequence[str]


def read_sheets(path: Path, layout: Mapping[str, Columns]) -> dict[str, list[Row]]:
    """Return the rows of each sheet of `layout`, from a workbook, a folder, or the folder of a CSV file.

    Names match in any case. Those of sheets and files may have a prefix, as in `RVTools_tabvInfo.csv`.

    Raises:
        InputError: a damaged workbook, a missing sheet or column, or several exports in one folder.
    """
    endings = tuple(name.lower() for name in layout)
    if isdir(path) or path.suffix.lower() == ".csv":
        folder = path if isdir(path) else path.parent
        files = [file for file in sorted(folder.glob("*.[cC][sS][vV]")) if file.stem.lower().endswith(endings)]
        tables: Mapping[str, Records] = {str(file): read_cells(str(file), read_text(file)) for file in files}
    else:
        tables = _read_workbook(path, endings)

    sheets = {}
    for name, columns in layout.items():
        sources = [source for source in tables if source.lower().removesuffix(".csv").endswith(name.lower())]
        if len(sources) > 1 or (columns.required and not sources):
            expected = f"one sheet {name} of an RVTools workbook, or one file RVTools_tab{name}.csv"
            raise InputError(str(path), name, ", ".join(sources) or "nothing", expected)
        sheets[name] = _rows(sources[0], tables[sources[0]], columns) if sources else []
    return sheets


def _read_workbook(path: Path, endings: tuple[str, ...]) -> dict[str, Records]:
    """Return the records of the sheets whose names have these endings, by their name in messages."""
    from openpyxl import load_workbook  # slow to import, and CSV files do not need it

    content = read_content(path)
    tables: dict[str, Records] = {}
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # about styles, which are not read
            for sheet in load_workbook(BytesIO(content), read_only=True, data_only=True):
                if not sheet.title.lower().endswith(endings):
                    continue
                sheet.reset_dimensions()  # some writers state too small a size, which would drop rows
                rows = (["" if cell is None else str(cell).strip() for cell in row] for row in sheet.values)
                tables[f"{path}, sheet {sheet.title}"] = [(line, row) for line, row in enumerate(rows, 1) if any(row)]
    except Exception as error:  # openpyxl passes on whatever its zip and XML parsers raise
        expected = "an .xlsx workbook of RVTools without a password; save an .xls file as .xlsx"
        raise InputError(str(path), "workbook", str(error), expected) from None
    return tables


def _rows(source: str, records: Records, columns: Columns) -> list[Row]:
    records = iter(records)
    header = next(records, (1, list[str]()))[1]
    names = [re.sub(r" \(?mi?b\)?$", "", name.lower()) for name in header]
    for name in columns.required:
        if name.lower() not in names:
            raise InputError(source, "header", ", ".join(header), f"a column {name}")

    index = {
        name: names.index(name.lower()) for name in (*columns.required, *columns.optional) if name.lower() in names
    }
    return [
        Row(source, (f"line {line}",), {name: cells[i] if i < len(cells) else "" for name, i in index.items()})
        for line, cells in records
    ]
