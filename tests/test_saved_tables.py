"""Every kind of table gives the same result however it is saved or typed, or else an error that names the cause."""

import csv
import io
import json
import random
import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from allocenv.problems.budget.readers.history import read_history
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.missions.readers.to_routing import to_routing_mission
from allocenv.problems.storage.readers import read_requests
from allocenv.problems.vm.readers.kubernetes.prices import read_prices
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.voting.readers.recordings import load_recordings
from allocenv.tools.voting.question_file import read_questions
from allocenv.utils.errors import InputError
from allocenv.utils.hashing import fingerprint

N_FORMS = 25


class Sample(NamedTuple):
    read: Callable  # takes the paths of the files
    files: dict[str, list[str]]
    has_header: bool = True


def read_mission(people, jobs):
    mission = to_routing_mission(read_mission_file(people, jobs))
    return mission.problem, [record["id"] for record in mission.file.records]


def read_snapshot(first, _):
    cluster = read_cluster(first.parent)
    return cluster, cluster.pm_ids, cluster.vm_ids


def trace(header, row, columns=None):
    rows = [row.format(i=i, op=("Read", "Write")[i % 2], offset=4096 * i * i, lba=8 * i + 1) for i in range(10, 22)]
    lines = [header, *rows] if header else rows
    return Sample(lambda path: read_requests(path, columns=columns).trace.requests, {"a.csv": lines}, bool(header))


def log(*lines):
    return Sample(lambda path: read_history(path)._replace(notes=()), {"a.csv": list(lines)})


TABLES = {
    "vm": Sample(
        read_snapshot,
        {
            "pms.csv": ["id,cpu,memory_gib,numa,price,overcommit,gpu", "Łódź,32,64.5,2,0.75,1.5,2", "b,16,64,1,2,1,0"],
            "vms.csv": ["id,pm,cpu,memory_gib,movable,rack_group,gpu", "v,Łódź,4,8.5,true,x;y,0.5", "w,b,2,8,false,,0"],
        },
    ),
    "openb": Sample(
        read_snapshot,
        {
            "nodes.csv": ["sn,cpu_milli,memory_mib,gpu,model", "n0,32000,262144,0,", "n1,64000,262144,2,P100"],
            "pods.csv": [
                "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec,creation_time",
                "p,600,128,1,460,P100,4",
            ],
        },
    ),
    "rvtools": Sample(
        read_snapshot,
        {
            "vHost.csv": [
                "Host,Cluster,# Cores,# Memory,in Maintenance Mode",
                "a,c,16,65536,false",
                "b,c,8,65536,true",
            ],
            "vInfo.csv": ["VM,Powerstate,CPUs,Memory,Host", "web,poweredOn,2,4096,a", "db,poweredOn,4,8192,b"],
        },
    ),
    "prices": Sample(read_prices, {"a.csv": ["instance_type,price,capacity_type", "m5,0.96,", "m5,0.3,spot"]}),
    "missions": Sample(
        read_mission,
        {
            "people.csv": ["id,ability_heat_pump,x,y,available", "José,1,0.5,0,08:00-16:00", "Ben,2,3,2,09:00-17:00"],
            "jobs.csv": ["id,need_heat_pump,x,y,latest_start,after", "panel,1,1.5,1,12:00,", "leak,2,3,0,14:30,panel"],
        },
    ),
    "rollouts": log("prompt_id,step,reward,tokens", *(f"q{i % 3},{i // 9},{i % 2}.5,{i + 9}" for i in range(18))),
    "verdicts": log("prompt_id,correct", "a,true", "a,false", "b,true", "b,true"),
    "rates": log("prompt_id,pass_rate,rollouts,data_source", "a,0.25,8,math", "b,1,8,code"),
    "samples": Sample(
        load_recordings, {"a.csv": ["question,answer,tokens,correct,score", "q,7,9,true,0.5", "q,8,5,false,0"]}
    ),
    "questions": Sample(
        lambda path: repr(read_questions(path)), {"a.csv": ["id,question,answer", "a,Why; and how?,3"]}
    ),
}
TRACES = {
    "table": trace("ts_us,op,offset_bytes,size_bytes", "{i}000,{op},{offset},8192"),
    "header": trace("timestamp,disk,op,offset,size", "{i}.250001,disk {op},{op},{offset},8192"),
    "dates": trace("time,op,offset,size", "2026-03-04 10:15:{i},{op},{offset},8192", "time:ymd,op,offset,size"),
    "alibaba": trace("device_id,opcode,offset,length,timestamp", "3,{op},{offset},8192,15778080{i}000626"),
    "msr": trace("", "1281663720{i}061629,hm,1,{op},{offset},8192,70"),
    "spc": trace("", "0,{lba},8192,{op},{i}.5"),
}
SAMPLES = TABLES | TRACES


def as_saved(lines, has_header, rng):
    """Return a table in a random combination of the forms in which people and spreadsheets write it."""
    rows = [line.split(",") for line in lines]
    separator = rng.choice(",;\t")
    if separator != "," and rng.random() < 0.5:
        rows = [[re.sub(r"^(\d+)\.(\d+)$", r"\1,\2", cell) for cell in row] for row in rows]

    words = rng.choice([{}, {"true": "TRUE", "false": "FALSE"}, {"true": "Yes", "false": "No"}, {"true": "WAHR"}])
    rows = [[words.get(cell, cell) for cell in row] for row in rows]
    if has_header:
        case, word_break = rng.choice([str, str.upper, str.title]), rng.choice("_ -")
        rows[0] = [case(name).replace("_", word_break) for name in rows[0]]

    empty_cells = [""] * rng.choice([0, 0, 1, 3])
    rows = [row + empty_cells for row in rows]
    empty_row = rng.choice([[], [""] * len(rows[0])])
    if rng.random() < 0.3:
        rows.insert(rng.randrange(1, len(rows)), empty_row)
    is_narrow = any(len(list(filter(None, line.split(",")))) <= 2 for line in lines)  # two cells would look like data
    week = ["Week 12"] if is_narrow else ["Week", "12"]
    title = rng.choice([[], [], [["Export of 4 March 2026"]], [["Customer notes, Monday"], []], [week, []]])
    rows = [*(row + empty_row[len(row) :] for row in title), *rows, *[empty_row] * rng.randrange(3)]

    text = io.StringIO()
    quoting = rng.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
    csv.writer(text, delimiter=separator, quoting=quoting, lineterminator=rng.choice(["\n", "\r\n", "\r"])).writerows(
        rows
    )
    return text.getvalue().encode(rng.choice(["utf-8", "utf-8-sig", "utf-16"]))


def read(sample, folder, **contents):
    folder.mkdir(exist_ok=True)
    for name, lines in sample.files.items():
        (folder / name).write_bytes(contents.get(name) or "\n".join(lines).encode())
    return fingerprint(sample.read(*(folder / name for name in sample.files)))


@pytest.mark.slow
@pytest.mark.parametrize("kind", SAMPLES)
def test_a_table_is_the_same_in_every_usual_form(tmp_path, kind):
    sample = SAMPLES[kind]
    expected = read(sample, tmp_path)

    for seed in range(N_FORMS):
        rng = random.Random(f"{kind} {seed}")
        contents = {name: as_saved(lines, sample.has_header, rng) for name, lines in sample.files.items()}
        assert read(sample, tmp_path / str(seed), **contents) == expected, contents


def row_of_totals(rows):
    columns = list(zip(*(row.split(",") for row in rows), strict=True))[1:]
    has_numbers = [all(re.fullmatch(r"[\d.]+", cell) for cell in column) for column in columns]
    sums = [
        f"{sum(map(float, column)):g}" if is_numeric else ""
        for column, is_numeric in zip(columns, has_numbers, strict=True)
    ]
    return ",".join(["Total", *sums])


@pytest.mark.parametrize("kind", [kind for kind in TABLES if kind != "verdicts"])  # which has nothing to add up
def test_totals_are_refused_by_name(tmp_path, kind):
    for name, lines in TABLES[kind].files.items():
        lines = [*lines, lines[-1]]
        with pytest.raises(InputError, match=f"{name}: line {len(lines) + 1}: found 'Total'"):
            read(TABLES[kind], tmp_path, **{name: "\n".join([*lines, row_of_totals(lines[1:])]).encode()})


@pytest.mark.parametrize("kind", TABLES)
def test_other_code_pages_are_refused_by_name(tmp_path, kind):
    for name, lines in TABLES[kind].files.items():
        with pytest.raises(InputError, match=f'{name}: line 2: .* "CSV UTF-8"'):
            read(TABLES[kind], tmp_path, **{name: "\nŻ".join(lines).encode("cp1250")})


@pytest.mark.parametrize(
    ("kind", "name", "old", "new", "message"),
    [
        ("vm", "vms.csv", "x;y", '"x, y"', "line 2, column rack_group: found 'x, y', .* semicolons"),
        ("vm", "pms.csv", "gpu", "Price", "header: found 'Price'"),
        (
            "missions",
            "people.csv",
            "ability_heat_pump,x,y,available\nJosé,1",
            'abilities,x,y,available\nJosé,"a, b"',
            "semicolons",
        ),
        ("prices", "a.csv", "spot", "", "line 3, column price: found '0.3', expected one price for m5"),
        ("table", "a.csv", "10000,", "#N/A,", "line 2, ts_us: found '#N/A'"),
        ("dates", "a.csv", "2026-03-04 10:15:10", "#DIV/0!", "line 2, time: found '#DIV/0!'"),
        ("msr", "a.csv", "hm", "#REF!", "line 1, Hostname: found '#REF!'"),
    ],
)
def test_a_cell_with_two_readings_is_refused(tmp_path, kind, name, old, new, message):
    text = "\n".join(SAMPLES[kind].files[name]).replace(old, new, 1)

    with pytest.raises(InputError, match=message):
        read(SAMPLES[kind], tmp_path, **{name: text.encode()})


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize("reader", [read_history, load_recordings, read_questions])
@pytest.mark.parametrize("rows", [[{"prompt_id": 1, "reward": 0}] * 2, [[1, 0]] * 2])
def test_rows_nested_in_a_json_object_are_named(tmp_path: Path, reader, rows, indent):
    (tmp_path / "a.json").write_text(json.dumps({"model": "small", "data": rows}, indent=indent))

    with pytest.raises(InputError, match=r"nested in a JSON object, under 'data'\. Save them as CSV"):
        reader(tmp_path / "a.json")
