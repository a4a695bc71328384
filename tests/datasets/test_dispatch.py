"""The conversion of San Francisco's calls, on a few rows of an export."""

import json

import pytest

from allocenv.datasets.converters import dispatch

HEADER = "Call Number,Unit Type,Entry DtTm,Dispatch DtTm,On Scene DtTm,Available DtTm,Final Priority,Location"
PLACE = '"(37.769, -122.44)"'  # a kilometre north of the origin


def row(call, unit_type, times, priority):
    stamps = [f"04/02/2020 {time}" if time else "" for time in times]
    return ",".join([call, unit_type, *stamps, priority, PLACE])


def test_a_call_needs_its_units_for_their_mean_time_and_earns_its_weight_if_they_come_at_once():
    rows = [
        row("2", "ENGINE", ["01:00:30 PM", "01:01:00 PM", "01:05:00 PM", "01:15:00 PM"], "3"),
        row("2", "MEDIC", ["01:00:30 PM", "01:01:00 PM", "", "01:31:00 PM"], "3"),
        row("2", "CHIEF", ["01:00:30 PM", "01:01:00 PM", "01:05:00 PM", "02:00:00 PM"], "3"),
        row("1", "PRIVATE", ["12:10:00 AM", "12:11:00 AM", "12:20:00 AM", "09:00:00 AM"], "2"),
    ]
    stations = [
        {"properties": {"common_name": f"Fire Station #{number}"}, "geometry": {"coordinates": [-122.44, 37.76]}}
        for number in range(1, 49)
    ]
    originals = {"calls": "\n".join([HEADER, *rows]).encode(), "stations": json.dumps({"features": stations}).encode()}

    night, noon = json.loads(dispatch.san_francisco_days(originals)[0])["tasks"]

    assert (night["arrival"], night["needs"], night["work"]) == (10, {"ambulance": 1}, 180)
    assert (noon["arrival"], noon["needs"], noon["work"]) == (780, {"ambulance": 1, "engine": 1}, 20)
    assert (noon["x"], noon["y"]) == (0, 1)
    assert [task["value"] * 0.99 ** task["work"] for task in (night, noon)] == pytest.approx([1, 3])
