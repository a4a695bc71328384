"""A trace of any columns is read as its user names them, and never taken for another format in silence."""

import re

import pytest

from allocenv.problems.storage.instances.sources import TraceOptions, reading_notes
from allocenv.problems.storage.readers import read_requests
from allocenv.utils.errors import InputError

# Each is: a read of 8 KiB at byte 4096, then, 1 s later, a write of 4 KiB at byte 12288. The options that read it.
FILES = {
    "1000000 0 8 16 1\n1001000000 0 24 8 0\n": "time:ns,volume,offset:512,size:512,op:1=read",
    "version,time,op,size,lbn\n1,33898,28,8192,8\n1,33899,2a,4096,24\n": "-,time:s,op:28=read:2a=write,size,offset:512",
    "3,0,4096,8192,0\n1003,0,12288,4096,1\n": "time:ms,volume,offset,size,op:0=read",
    ",time_s,op,lba,len\n0,9.2e-06,R,8,16\n1,1.0000092,W,24.0,8\n": "-,time:s,op,offset:512,size:512",
    '"t","rw","at","n"\n"0.5","read","1","2"\n"1.5","write","3","1"\n': "time:s,op,offset:4096,size:4096",
    "# made by hand\nt_100ns;op_1;at;n\n128166372003061629;R;4096;8192\n128166372013061629;W;12288;4096\n": (
        "time:100ns,op,offset,size"
    ),
    "5\tRD\t4096\t8192\textra\n1000005\tWR\t12288\t4096\n": "time:us,op:rd=read:wr=write,offset,size",
}


@pytest.mark.parametrize("content", FILES)
def test_columns_are_what_the_user_says(content, tmp_path):
    path = tmp_path / "t.csv"
    path.write_text(content)
    r = read_requests(path, columns=FILES[content]).trace.requests
    assert r.time.tolist() == [0, 10**9]
    assert (r.address[r.first_page].tolist(), r.n_pages.tolist()) == ([1, 3], [2, 1])
    assert r.is_write.tolist() == [False, True]


@pytest.mark.parametrize("content", FILES)
def test_a_file_without_a_format_is_refused_with_the_option_that_may_read_it(content, tmp_path):
    path = tmp_path / "t.csv"
    path.write_text(content)
    with pytest.raises(InputError, match="--columns"):
        read_requests(path)


ROWS = {  # each could be taken for the format by the place of the operation, or by the number of its columns
    "tencent": "{t},0,{at},4096,1",  # milliseconds, volume, bytes, bytes, operation
    "tencent in bytes": "1538323200,{at},4096,1,0",
    "spc in bytes": "0,{at},4096,W,{t}.5",
    "lis": "{t} {at} 4096 1",
    "alibaba": "{t},R,{at},4096,{latency}",
    "spc": "{t},{at},8,W,7",
    "systor17": "{t},{latency},R,{at},8,3",
    "sectors": "{t},host,0,Write,{at},8,{latency}",  # as MSR's but for the units
}


@pytest.mark.parametrize("other", ROWS)
def test_columns_that_only_look_like_a_format_are_not_taken_for_it(other, tmp_path):
    path = tmp_path / "t.csv"
    rows = [ROWS[other].format(t=3 * i, at=4096 * (i * 7 % 30), latency=(90, 250, 80)[i % 3]) for i in range(30)]
    path.write_text("\n".join(rows) + "\n")
    with pytest.raises(InputError, match="--columns"):
        read_requests(path)


def test_the_likely_columns_are_told_with_their_units(tmp_path):
    path = tmp_path / "t.csv"
    path.write_text(",time_s,op,lba,len\n0,0.5,R,8,16\n1,1.5,W,24,8\n")
    with pytest.raises(InputError, match="--columns -,time:s,op,offset:512,size:512 "):
        read_requests(path)


def test_operations_with_other_codes_are_no_requests(tmp_path):
    path = tmp_path / "t.csv"
    path.write_text("0,28,4096,8192\n1,35,0,0\n2,2A,4096,4096\n")
    read = read_requests(path, columns="time:s,op:28=read:2a=write,offset,size")
    assert (read.trace.requests.is_write.tolist(), read.n_non_requests) == ([False, True], 1)


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ("time,offset,size", "a unit: time:s"),
        ("time:h,offset,size", "a unit: time:s"),
        ("offset,length", "got 'length'"),
        ("offset:0,size", "got 'offset:0'"),
        ("offset:,size", r"^--columns: expected one entry per column, .*; got 'offset:'\.$"),
        ("offset,size:", r"^--columns: expected one entry per column, .*; got 'size:'\.$"),
        ("op:r,offset,size", "got 'op:r'"),
        ("time:s,op", "an offset and a size"),
        ("offset,size,offset", "every role once"),
    ],
)
def test_what_cannot_be_understood_is_named(columns, message, tmp_path):
    (tmp_path / "t").write_text("1,2,3\n")
    with pytest.raises(ValueError, match=message):
        read_requests(tmp_path / "t", columns=columns)


def test_codes_that_the_file_does_not_have_are_refused(tmp_path):
    """Otherwise every request would be a write. A trace of writes alone is one."""
    (tmp_path / "t").write_text("RD,4096,4096\nWR,0,4096\n")
    with pytest.raises(ValueError, match="column 1, RD, WR"):
        read_requests(tmp_path / "t", columns="op:READ=read,offset,size")
    (tmp_path / "t").write_text("WR,4096,4096\nWR,0,4096\n")
    assert read_requests(tmp_path / "t", columns="op:RD=read,offset,size").trace.requests.is_write.all()


def test_a_bad_field_is_named_by_its_line_and_role(tmp_path):
    (tmp_path / "t").write_text("time,at,n\n1,4096,4096\n2,there,4096\n")
    with pytest.raises(InputError, match="line 3, offset: found 'there', expected a number"):
        read_requests(tmp_path / "t", columns="time:s,offset,size")


@pytest.mark.parametrize(
    ("columns", "hint"),
    [
        ("offset,size", "use offset:512,size:512 in"),
        ("offset:512,size", "use size:512 in"),
        ("offset,size:512", "use offset:512 in"),
    ],
)
def test_sectors_taken_for_bytes_are_refused_with_the_columns_that_read_them(columns, hint, tmp_path):
    """No block device serves 8 bytes, or whole sectors from the middle of one. A few odd requests do no harm."""
    (tmp_path / "t").write_text("".join(f"{8 * i},8\n" for i in range(1, 40)))
    with pytest.raises(InputError, match=hint):
        read_requests(tmp_path / "t", columns=columns)
    (tmp_path / "t").write_text("".join(f"{4096 * i},4096\n" for i in range(20)) + "7,8\n" * 5)
    assert len(read_requests(tmp_path / "t", columns="offset,size").trace) == 25


def issued(action, rwbs, sectors, at):
    return f"  8,16   1  7  {at}.000000000  4001  {action}  {rwbs} 8 + {sectors} [postgres]\n"


def test_flushes_of_no_length_are_no_requests(tmp_path):
    path = tmp_path / "t"
    path.write_text(issued("Q", "R", 8, 1) + issued("Q", "FWFS", 0, 2) + issued("Q", "W", 8, 3))
    read = read_requests(path)
    assert (len(read.trace), read.n_non_requests, read.note) == (2, 1, "")


def test_issued_requests_are_used_where_none_were_queued(tmp_path):
    path = tmp_path / "t"
    path.write_text(issued("D", "R", 8, 1) + issued("C", "R", 8, 2) + issued("D", "WS", 8, 3))
    read = read_requests(path)
    assert len(read.trace) == 2
    assert "issued to the device" in read.note


def test_a_request_that_a_stacked_device_hands_on_is_read_once(tmp_path):
    upper, lower = issued("Q", "R", 8, 1).replace("8,16", "253,0"), issued("Q", "R", 8, 1)
    handed_on = issued("A", "R", 8, 1).replace("[postgres]", "<- (253,0) 0")
    (tmp_path / "t").write_text(upper + handed_on + lower + issued("Q", "W", 8, 2))  # the last is the disk's own
    read = read_requests(tmp_path / "t")
    assert read.trace.requests.is_write.tolist() == [False, True]
    assert "read once" in read.note
    (tmp_path / "t").write_text(handed_on + lower + issued("Q", "W", 8, 2))  # only the disk was traced
    assert len(read_requests(tmp_path / "t").trace) == 2


def test_later_steps_of_the_requests_are_not_called_other_operations(tmp_path):
    (tmp_path / "t").write_text(issued("Q", "R", 8, 1) + issued("D", "R", 8, 2) + issued("C", "R", 8, 3))
    notes = reading_notes(TraceOptions(str(tmp_path / "t")).read())
    assert "Skipped 2 other lines or records: later steps of the same requests" in notes[-1]


def test_blank_lines_are_neither_requests_nor_left_out(tmp_path):
    path = tmp_path / "t"
    path.write_text("fio version 2 iolog\n/dev/a add\n\n/dev/a read 0 4096\n\n/dev/a write 0 4096\n\n")
    read = read_requests(path)
    assert (len(read.trace), read.n_non_requests) == (2, 1)


def test_columns_without_a_header_are_not_guessed(tmp_path):
    path = tmp_path / "t.csv"
    path.write_text("".join(f"{i},4096,{i * 37 % 101},R\n" for i in range(60)))
    with pytest.raises(InputError, match=r"--format alibaba.*--columns \(see --help"):
        read_requests(path)


def test_columns_with_names_of_their_own_are_not_taken_for_msr(tmp_path):
    path = tmp_path / "t.csv"
    path.write_text("ts_ms,host,device,rw,lba,bytes,latency\n" + "1,stor,0,Write,13144,4096,0\n" * 30)
    with pytest.raises(InputError, match=r"--columns time:ms,volume,volume,op,offset:512,size"):
        read_requests(path)


CLEAR = {  # the same requests; nothing is left to guess
    "timestamp,op,offset,size": "{t:.6f},{op},{at},4096",
    "ts_ns,Operation,offset_bytes,length": "{t:.0f}000000000,{op},{at},4096",
    "time_ms,direction,offset,size": "{t:.0f}000,{op},{at},4096",
    "disk;time_ms;rw;byte_offset;bytes;latency": "sda;{t:.0f}000;{op};{at};4096;7",
}


@pytest.mark.parametrize("header", CLEAR)
def test_a_table_is_read_where_its_header_leaves_no_doubt(header, tmp_path):
    rows = [CLEAR[header].format(t=i, op=("Read", "Write")[i % 2], at=4096 * (i * 7 % 30)) for i in range(60)]
    (tmp_path / "t.csv").write_text("\n".join([header, *rows, ""]))
    read = read_requests(tmp_path / "t.csv")
    x = read.trace.requests
    assert x.time.tolist() == [i * 10**9 for i in range(60)]
    assert x.address[x.first_page].tolist() == [i * 7 % 30 for i in range(60)]
    assert x.is_write.tolist() == [False, True] * 30
    assert "Columns taken from the header: " in read.note


@pytest.mark.parametrize(
    ("header", "row", "columns"),
    [
        ("time_ms,rw,offset,length", "{i},1,{at},4096", "time:ms,op:CODE=read,offset,size"),
        ("time_ms,is_read,offset,length", "{i},0,{at},4096", "time:ms,op:1=read,offset,size"),
        ("when_ms,rw,lba,bytes", "{i},WS,{at},4096", "time:ms,op,offset:512,size"),
        ("time,op,offset,size", "{i},w,{at},4096", "time:UNIT,op,offset,size"),  # its unit is unknown
    ],
)
def test_a_trace_of_writes_is_not_guessed_to_be_one_of_reads(header, row, columns, tmp_path):
    rows = [row.format(i=i, at=4096 * (i * 7 % 30)) for i in range(60)]
    (tmp_path / "t.csv").write_text("\n".join([header, *rows, ""]))
    with pytest.raises(InputError, match=re.escape(f"--columns {columns} ")):
        read_requests(tmp_path / "t.csv")


HEADERS = {
    "Time (ms),Disk,IO Type,Start LBA,Block Count,Latency": "time:ms,volume,op:RR=read:WW=write,offset:512,size:512,-",
    "request_id,response_time,timestampUs,is_write,byte_offset,length_bytes": "-,-,time:us,op:0=read,offset,size",
}


@pytest.mark.parametrize("header", HEADERS)
def test_columns_are_guessed_by_the_words_of_their_names(header, tmp_path):
    rows = {0: "{i},0,{op},{at},8,3", 1: "{i},3,{t},{bit},{byte},4096"}[list(HEADERS).index(header)]
    lines = [
        rows.format(i=i, t=5 * i, op="RW"[i % 2] * 2, bit=i % 2, at=8 * (i * 7 % 30), byte=4096 * i) for i in range(9)
    ]
    (tmp_path / "t.csv").write_text("\n".join([header, *lines, ""]))
    with pytest.raises(InputError, match=re.escape(f"--columns {HEADERS[header]} ")):
        read_requests(tmp_path / "t.csv")


BIOSNOOP = "TIME(s)  COMM  PID  DISK  T  SECTOR  BYTES  LAT(ms)\n"
VENDOR = '\ufeff"Time (UTC)";"Controller";"LUN";"Op";"LBA (512B)";"Length (KiB)";"Service time (ms)"\n'
TOOLS = {  # 60 requests of 4 KiB, a second apart, a third of them writes
    "time:s,-,-,volume,op,offset:512,size,-": (BIOSNOOP, "{i}.5  {name}  {i}  sda  {op}  {sector}  4096  9.13"),
    "time:dmy,-,volume,op,offset:512,size:1024,-": (
        VENDOR,
        '"29.02.2028 23:59:{i:02},250";"A";"0";"{op}";"{sector}";"4,0";"9,13"',
    ),
    "time:ymd,op,offset:512,size:512": ("", "2028-02-29T23:59:{i:02}Z,{op},{sector},8"),
    "time:mdy,op,offset:512,size:512": ("", "2/29/2028 11:59:{i:02} PM,{op},{sector},8"),
    "time:ns,-,op,offset:512,size:512": ("", "{i}000000000 8388624 {op} {sector} 8"),
}


@pytest.mark.parametrize("columns", TOOLS)
def test_what_common_tools_print_is_read(columns, tmp_path):
    header, row = TOOLS[columns]
    ops, names = ("R", "RA", "WS", "RM", "RSM", "FWFS"), ("mysqld", "DOM Worker", "kworker/u8:2", "?")
    lines = [row.format(i=i, op=ops[i % 6], name=names[i % 4], sector=8 * (i * 7 % 60 + 1)) for i in range(60)]
    (tmp_path / "t").write_text(header + "\n".join(lines) + "\n")
    if header == VENDOR:
        with pytest.raises(InputError, match=re.escape(f"--columns {columns} ")):
            read_requests(tmp_path / "t")
    x = read_requests(tmp_path / "t", columns=None if header == BIOSNOOP else columns).trace.requests
    assert x.time.tolist() == [i * 10**9 for i in range(60)]
    assert x.is_write.tolist() == [False, False, True, False, False, True] * 10
    assert x.address[x.first_page].tolist() == [i * 7 % 60 + 1 for i in range(60)]


def test_naming_one_code_does_not_make_writes_of_its_variants(tmp_path):
    (tmp_path / "t").write_text("R,0,4096\nRA,4096,4096\nRM,0,4096\nWS,0,4096\nD,0,4096\n")
    read = read_requests(tmp_path / "t", columns="op:R=read,offset,size")
    assert (read.trace.requests.is_write.tolist(), read.n_non_requests) == ([False, False, False, True], 1)


@pytest.mark.parametrize("date", ["31.12.2027", "2027-13-01 00:00:00", "noon"])
def test_a_date_that_is_none_is_named(date, tmp_path):
    (tmp_path / "t").write_text(f"2027-12-31 10:00:00,0,4096\n{date},0,4096\n")
    with pytest.raises(InputError, match="a date and a time of day"):
        read_requests(tmp_path / "t", columns="time:ymd,offset,size")
