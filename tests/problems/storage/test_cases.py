"""Traces and fio outputs from the field, and variations of them: each is read rightly or refused."""

import json

import pytest

from allocenv.problems.storage.readers import read_requests
from allocenv.problems.storage.readers.layouts import LAYOUT_NAMES
from allocenv.tools.storage.fit.fio import read_fio
from allocenv.tools.storage.fit.fitting import TooFewJobs, fit_device
from allocenv.tools.storage.fit.report import run_fit
from allocenv.utils.errors import InputError
from tests.support.notes import words
from tests.support.paths import DATA

CASES = DATA / "cases" / "storage"


@pytest.mark.parametrize(
    ("name", "layout", "pages", "seconds"),
    [
        ("tencent.csv", "tencent", 710, 10),
        ("alibaba.csv", "alibaba", 710, 10),
        ("arc.lis", None, 662, 0),
        ("iosnoop.txt", None, 662, 0),
    ],
)
def test_well_known_traces_are_read_by_their_layout(name, layout, pages, seconds):
    trace = read_requests(CASES / name, layout).trace

    assert (len(trace), trace.n_pages, trace.timed) == (200, pages, seconds > 0)
    assert trace.requests.time[-1] // 10**9 == seconds
    assert trace.requests.is_write[:2].tolist() == [name != "arc.lis", False]


@pytest.mark.parametrize(
    ("name", "layout"), [("tencent.csv", "tencent"), ("alibaba.csv", "alibaba"), ("mqsim_ascii.trace", "mqsim")]
)
def test_bare_numbers_are_neither_guessed_nor_read_by_another_layout(name, layout):
    with pytest.raises(InputError, match=f"--format .*{layout}"):
        read_requests(CASES / name)
    for other in set(LAYOUT_NAMES) - {layout}:
        with pytest.raises(ValueError, match=name):
            read_requests(CASES / name, other)


@pytest.mark.parametrize(
    ("name", "options", "header_lines"),
    [
        ("iosnoop.txt", {"columns": "-,-,op,volume,offset:512,size,-"}, 1),
        ("libcachesim.csv", {"columns": "-,time:s,op:28=read:2a=write,size,offset:512"}, 1),
        ("pandas.csv", {"columns": "-,time:s,op,offset:512,size:512"}, 1),
        ("replayer.csv", {"columns": "time:ms,volume,offset,size,op:1=read"}, 0),
        ("mqsim_ascii.trace", {"format": "mqsim"}, 0),
    ],
)
def test_one_option_reads_every_line(name, options, header_lines):
    lines = (CASES / name).read_text().splitlines()

    assert len(read_requests(CASES / name, **options).trace) == len(lines) - header_lines


def test_logs_of_events_give_only_their_requests():
    assert len(read_requests(CASES / "blkparse_all.txt").trace) == 150
    assert "issued to the device" in words(read_requests(CASES / "blkparse_only_D.txt").notes)

    log = (CASES / "fio_v2.log").read_text()
    assert len(read_requests(CASES / "fio_v2.log").trace) == log.count(" read ") + log.count(" write ")


# Each holds a read of 4 KiB and, a second later, a write at the same offset of another volume.
TWO_VOLUMES = {
    "iosnoop -ts": (
        "Tracing block I/O for 1 seconds (buffered)...\nSTARTs ENDs COMM PID TYPE DEV BLOCK BYTES LATms\n"
        "1.5 1.6 DOM Worker 7 R 8,0 8 4096 0.4\n2.5 2.6 DOM Worker 7 WS 8,16 8 4096 0.4\n\nEnding tracing...\n"
    ),
    "biosnoop -Q": (
        "TIME(s) COMM PID DISK T SECTOR BYTES QUE(ms) LAT(ms)\n0.0 a 7 sda R 8 4096 0 1\n1.0 a 7 sdb W 8 4096 0 1\n"
    ),
    "systor": "Timestamp,Response,IOType,LUN,Offset,Size\r\n1.5,,R,0,4096,4096\r\n2.5,0.1,W,2,4096,4096\r\n",
    "alibaba": "device_id,opcode,offset,length,timestamp\n0,R,4096,4096,0\n1,W,4096,4096,1000000",
    "fiu": "0 7 gzip 8 8 R 6 0 56f1\n1000000000 7 gzip 8 8 W 6 1 56f1\n",
    "a volume's id": "time_s,volume_id,op,offset,size\n0,1,R,4096,4096\n1,2,W,4096,4096\n",
    "host and disk": "time_s,host,disk,op,offset,size\n0,a,1,R,4096,4096\n1,a,2,W,4096,4096\n",
    "almost our table": "time_s,lun,rw,offset_bytes,size_bytes\n0,1,R,4096,4096\n1,2,W,4096,4096\n",
}


@pytest.mark.parametrize("name", TWO_VOLUMES)
def test_no_clock_operation_or_volume_is_dropped(name, tmp_path):
    (tmp_path / "trace").write_text(TWO_VOLUMES[name])
    trace = read_requests(tmp_path / "trace", "fiu" if name == "fiu" else None).trace

    assert trace.requests.time.tolist() == [0, 10**9]
    assert trace.requests.is_write.tolist() == [False, True]
    assert trace.n_pages == 2


def test_a_load_of_blkreplay_is_detected_below_its_licence(tmp_path):
    header = "Copyright 1&1\n\n####\nstart ; sector; length ; op ;  replay_delay=0 ; replay_duration=0\n"
    requests = "  0.000000000 ;  16 ;  8 ;RA ; 0.0 ; 0.0\n  1.500000000 ;  80 ; 16 ; W ; 0.0 ; 0.0\n"
    (tmp_path / "server.load").write_text(2 * header + requests)  # a published file repeats its header

    trace = read_requests(tmp_path / "server.load").trace

    assert trace.requests.time.tolist() == [0, 1_500_000_000]
    assert trace.requests.is_write.tolist() == [False, True]
    assert trace.requests.address.tolist() == [2, 10, 11]


@pytest.mark.parametrize(
    ("content", "columns", "message"),
    [
        ("ts_ns,tenant_id,op,offset_bytes,size_bytes\n0,1,R,0,4096\n", None, "--columns"),
        ("0,0,4096\n1,0,4096\n2,0,4096\n", "op:0=read,offset,size", "column 1, 0, 1, 2"),
        ("no numbers here\n", "offset,size", "requests with the columns"),
    ],
)
def test_what_could_be_misread_is_refused(content, columns, message, tmp_path):
    (tmp_path / "trace").write_text(content)

    with pytest.raises(ValueError, match=message):
        read_requests(tmp_path / "trace", columns=columns)


@pytest.mark.parametrize(("name", "read_us"), [("libaio_slat", 16), ("default_engine", 80), ("gtod_reduce", 80)])
def test_a_device_has_the_latency_that_applications_see(name, read_us):
    assert fit_device(CASES / f"fio_{name}.json").device.read_us == pytest.approx(read_us, rel=0.01)


@pytest.mark.parametrize(
    ("name", "reason"), [("buffered", "direct=0 measured the page cache"), ("randrw", "mixes reads and writes")]
)
def test_runs_that_show_no_device_are_refused(name, reason):
    with pytest.raises(TooFewJobs, match=reason):
        fit_device(CASES / f"fio_{name}.json")


def test_a_failed_job_is_named():
    _, [(_, reason)] = read_fio(CASES / "fio_failed.json")

    assert reason.startswith("failed with error")


def test_a_run_without_direct_is_refused_at_the_speed_of_memory_and_else_gets_a_caution(tmp_path, capsys):
    run = json.loads((CASES / "fio_buffered.json").read_text())
    del run["global options"]["direct"]
    (tmp_path / "fio.json").write_text(json.dumps(run))
    with pytest.raises(TooFewJobs, match="page cache"):
        fit_device(tmp_path / "fio.json")

    run_fit([CASES / "fio_warn.json"], tmp_path / "device.json", None, 1000, None, 7200, force=False)
    assert "Caution: without direct=1" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("options", "fields", "reason"),
    [
        ({"buffered": "1"}, {}, "page cache"),
        ({"bsrange": "4k-64k"}, {}, "mixes block sizes"),
        ({"percentage_random": "50"}, {}, "mixes random and sequential"),
        ({"rate_iops": "100"}, {}, "gtod_reduce"),
        ({}, {"groupid": 0, "job_runtime": 8000}, "stonewall"),
    ],
)
def test_jobs_that_measured_something_else_are_refused(options, fields, reason, tmp_path):
    run = json.loads((CASES / "fio_gtod_reduce.json").read_text())

    for job in run["jobs"]:
        job["job options"].update(options)
        job.update(fields)
    (tmp_path / "fio.json").write_text(json.dumps(run))
    with pytest.raises(TooFewJobs, match=reason):
        fit_device(tmp_path / "fio.json")


def test_runs_appended_to_one_file_are_all_read_with_their_measured_sizes(tmp_path):
    original = CASES / "fio_libaio_slat.json"
    run = json.loads(original.read_text())

    for job in run["jobs"]:
        del job["job options"]["bs"]
    (tmp_path / "fio.json").write_text("\n".join(json.dumps({**run, "jobs": [job]}) for job in run["jobs"]))
    assert read_fio(tmp_path / "fio.json") == read_fio(original)


def test_sibyls_three_columns_are_read_but_not_guessed_in_another_order_or_unit(tmp_path):
    file = tmp_path / "trace.csv"
    file.write_text("2153943040,8192,Write\n2148159488,4096,Read\n2153943040,4096,Read\n")
    trace = read_requests(file).trace
    assert (trace.requests.is_write.tolist(), trace.n_pages) == ([True, False, False], 3)

    for line in ("8192,2153943040,Write\n", "4206921,8192,Write\n"):
        file.write_text(3 * line)
        with pytest.raises(InputError, match="--columns"):
            read_requests(file)
