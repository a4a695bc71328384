"""`look_up`, which reads a user's table into the order of an episode's items or places."""

import os
from collections.abc import Iterable
from typing import Any

import numpy as np

from allocenv.core.types import Array
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.columns import Table, truth_value
from allocenv.utils.files.numbers import with_plain_numbers
from allocenv.utils.files.tables import read_table, read_table_content


def look_up(
    file: str | os.PathLike[str],
    names: Iterable[str],
    *,
    key: str,
    column: str,
    dtype: type = float,
    default: bool | float | str | None = None,
    ignore_others: bool = False,
) -> Array:
    """Return the value that a CSV file has for each name, as `own_data` needs it.

    Args:
        file: the file, as any spreadsheet saves it.
        names: the names to look up, such as `s.vm_names`.
        key: the column that holds the names.
        column: the column that holds the values.
        dtype: `float`, `str`, or `bool` for words such as yes and FALSE.
        default: the value for a name that the file lacks. Without it, every name must have a row.
        ignore_others: whether the file may also have other names, such as another day's VMs. One must still match.

    Raises:
        UserError: a column or a name is missing, a name is unknown or repeated, or a value is not of that type.
    """
    source = os.fspath(file)
    table = read_table(source, read_table_content(source), (key, column), ignores_others=True)
    for field in (key, column):
        if field not in table.columns:
            raise InputError.saying(source, f"expected a column named {field}")

    wanted = dict.fromkeys(names := [str(name) for name in names])
    value_by_name: dict[str, Any] = {}
    for row, (name, value) in enumerate(zip(table.column(key).tolist(), _values(table, column, dtype), strict=True)):
        if name in value_by_name:
            raise table.error(row, key, "each name only once")
        if name not in wanted and not ignore_others:
            advice = "If the file also covers other instances, pass ignore_others=True"
            raise table.error(row, key, f"a name of this instance{did_you_mean(name, wanted)}. {advice}")
        value_by_name[name] = value

    missing = [name for name in wanted if name not in value_by_name]
    if value_by_name and len(missing) == len(wanted):
        advice = "Check their spelling, or choose a `source` whose instances have these names"
        raise InputError.saying(source, f"none of its names is one of this instance's, such as {missing[0]}. {advice}")
    if missing and default is None:
        raise InputError.saying(source, f"it has no row for {missing[0]}. Add one, or pass a `default`")
    return np.array([value_by_name.get(name, default) for name in names], dtype)


def _values(table: Table, column: str, dtype: type) -> list[Any]:
    if dtype is bool:
        truths = table.column(column).map(truth_value)
        table.validate(column, truths.is_filled(), "yes or no")
        return truths.tolist()
    if dtype is float:
        numbers = with_plain_numbers(table, [column]).column(column).numbers()
        table.validate(column, ~np.isnan(numbers), "a number")
        return list(numbers)
    if dtype is str:
        table.validate(column, table.column(column).is_filled(), "a value")
        return table.column(column).tolist()
    raise UserError(f"dtype: expected float, str or bool, got {dtype!r}.")
