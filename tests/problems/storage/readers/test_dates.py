"""Dates in a trace: offsets from UTC count, and the order of day and month is suggested only on evidence."""

import pytest

from allocenv.problems.storage.readers.registry import read_trace
from allocenv.utils.errors import InputError


def write(folder, *times):
    rows = [f"{time},Read,{4096 * index},4096" for index, time in enumerate(times)]
    (folder / "trace.csv").write_text("\n".join(["time,operation,offset,length", *rows]) + "\n")
    return folder / "trace.csv"


@pytest.mark.parametrize("later", ["03:00:01+02:00", "03:00:01.0 +0200", "03:00:01+02", "01:00:01Z", "00:30:01-00:30"])
def test_the_change_to_summer_time_adds_no_idle_hour(tmp_path, later):
    path = write(tmp_path, "2026-03-29T01:59:59+01:00", f"2026-03-29T{later}")

    assert read_trace(path, columns="time:ymd,op,offset,size").requests.time.tolist() == [0, 2 * 10**9]


@pytest.mark.parametrize(
    ("days", "order"),
    [(("04/03", "05/03"), "dmy"), (("03/04", "03/05"), "mdy"), (("13/03",) * 2, "dmy"), (("04/03",) * 2, r"dmy\|mdy")],
)
def test_the_suggested_order_follows_from_the_dates(tmp_path, days, order):
    with pytest.raises(InputError, match=f"time:{order},"):
        read_trace(write(tmp_path, *(f"{day}/2026 0{hour}:00:00" for hour, day in enumerate(days))))
