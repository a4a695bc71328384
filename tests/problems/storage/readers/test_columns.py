"""Text traces with arbitrary columns are read as `--columns` describes them, and never mistaken for another format."""

import re
from itertools import cycle

import pytest

from allocenv.problems.storage.readers import read_requests
from allocenv.utils.errors import InputError
from tests.support.notes import words

SECOND_NS = 10**9
PAGE_BYTES = 4096
SECTORS_PER_PAGE = 8

# The columns of each file. All hold a read of 8 KiB at byte 4096 and, 1 s later, a write of 4 KiB at byte 12288.
COLUMNS_BY_CONTENT = {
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


def scattered_page(index, n_pages=30):
    """Return the page of a request, such that consecutive requests are not sequential."""
    return index * 7 % n_pages


def as_text(lines):
    return "".join(f"{line}\n" for line in lines)


def page_addresses(requests):
    return requests.address[requests.first_page].tolist()


def assert_refused_with_suggestion(path, columns):
    with pytest.raises(InputError, match=re.escape(f"--columns {columns} ")):
        read_requests(path)


# Columns that the user describes


@pytest.mark.parametrize(("content", "columns"), COLUMNS_BY_CONTENT.items())
def test_a_file_is_read_by_the_given_columns(content, columns, write_file):
    requests = read_requests(write_file(content), columns=columns).trace.requests

    assert requests.time.tolist() == [0, SECOND_NS]
    assert page_addresses(requests) == [1, 3]
    assert requests.n_pages.tolist() == [2, 1]
    assert requests.is_write.tolist() == [False, True]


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
def test_an_invalid_description_of_the_columns_is_refused(columns, message, write_file):
    with pytest.raises(ValueError, match=message):
        read_requests(write_file("1,2,3\n"), columns=columns)


def test_a_bad_field_is_reported_with_its_line_and_role(write_file):
    path = write_file("time,at,n\n1,4096,4096\n2,there,4096\n")

    with pytest.raises(InputError, match="line 3, offset: found 'there', expected a number"):
        read_requests(path, columns="time:s,offset,size")


@pytest.mark.parametrize("date", ["31.12.2027", "2027-13-01 00:00:00", "noon"])
def test_an_invalid_date_is_refused(date, write_file):
    path = write_file(f"2027-12-31 10:00:00,0,4096\n{date},0,4096\n")

    with pytest.raises(InputError, match="a date and a time of day"):
        read_requests(path, columns="time:ymd,offset,size")


def test_lines_with_other_operation_codes_are_not_requests(write_file):
    path = write_file("0,28,4096,8192\n1,35,0,0\n2,2A,4096,4096\n")

    result = read_requests(path, columns="time:s,op:28=read:2a=write,offset,size")

    assert result.trace.requests.is_write.tolist() == [False, True]
    assert result.n_non_requests == 1


def test_variants_of_the_read_code_are_reads_too(write_file):
    path = write_file("R,0,4096\nRA,4096,4096\nRM,0,4096\nWS,0,4096\nD,0,4096\n")

    result = read_requests(path, columns="op:R=read,offset,size")

    assert result.trace.requests.is_write.tolist() == [False, False, False, True]
    assert result.n_non_requests == 1


def test_a_read_code_that_matches_neither_of_two_codes_is_refused(write_file):
    """Otherwise every request would be taken for a write."""
    path = write_file("RD,4096,4096\nWR,0,4096\n")

    with pytest.raises(ValueError, match="column 1, RD, WR"):
        read_requests(path, columns="op:READ=read,offset,size")


def test_a_trace_may_consist_of_writes_only(write_file):
    path = write_file("WR,4096,4096\nWR,0,4096\n")

    assert read_requests(path, columns="op:RD=read,offset,size").trace.requests.is_write.all()


@pytest.mark.parametrize(
    ("columns", "hint"),
    [
        ("offset,size", "use offset:512,size:512 in"),
        ("offset:512,size", "use size:512 in"),
        ("offset,size:512", "use offset:512 in"),
    ],
)
def test_sectors_that_are_described_as_bytes_are_refused_with_a_hint(columns, hint, write_file):
    """No block device serves 8 bytes, or whole sectors that begin in the middle of one."""
    path = write_file(as_text(f"{SECTORS_PER_PAGE * page},{SECTORS_PER_PAGE}" for page in range(1, 40)))

    with pytest.raises(InputError, match=hint):
        read_requests(path, columns=columns)


def test_a_few_unaligned_requests_are_accepted(write_file):
    aligned = [f"{PAGE_BYTES * page},{PAGE_BYTES}" for page in range(20)]
    unaligned = ["7,8"] * 5

    assert len(read_requests(write_file(as_text(aligned + unaligned)), columns="offset,size").trace) == 25


# Files without a description


@pytest.mark.parametrize("content", COLUMNS_BY_CONTENT)
def test_the_error_for_unknown_columns_names_the_option(content, write_file):
    with pytest.raises(InputError, match="--columns"):
        read_requests(write_file(content))


# Each resembles a known format in its number of columns, or in the position of the operation.
LOOKALIKE_ROWS = {
    "tencent": "{time},0,{offset},4096,1",  # milliseconds, volume, bytes, bytes, operation
    "tencent in bytes": "1538323200,{offset},4096,1,0",
    "spc in bytes": "0,{offset},4096,W,{time}.5",
    "lis": "{time} {offset} 4096 1",
    "alibaba": "{time},R,{offset},4096,{latency}",
    "spc": "{time},{offset},8,W,7",
    "systor17": "{time},{latency},R,{offset},8,3",
    "msr in sectors": "{time},host,0,Write,{offset},8,{latency}",
}


@pytest.mark.parametrize("row", LOOKALIKE_ROWS.values(), ids=LOOKALIKE_ROWS)
def test_columns_that_only_resemble_a_format_are_not_mistaken_for_it(row, write_file):
    lines = [
        row.format(time=3 * index, offset=PAGE_BYTES * scattered_page(index), latency=latency)
        for index, latency in enumerate([90, 250, 80] * 10)
    ]

    with pytest.raises(InputError, match="--columns"):
        read_requests(write_file(as_text(lines)))


def test_columns_without_a_header_are_not_guessed(write_file):
    path = write_file(as_text(f"{index},4096,{index * 37 % 101},R" for index in range(60)))

    with pytest.raises(InputError, match=r"--format alibaba.*--columns \(see --help"):
        read_requests(path)


def test_a_header_with_other_names_is_not_mistaken_for_msr(write_file):
    path = write_file("ts_ms,host,device,rw,lba,bytes,latency\n" + "1,stor,0,Write,13144,4096,0\n" * 30)

    with pytest.raises(InputError, match="--columns time:ms,volume,volume,op,offset:512,size"):
        read_requests(path)


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("timestamp,op,offset,size", "{second}.000000,{op},{offset},4096"),
        ("ts_ns,Operation,offset_bytes,length", "{second}000000000,{op},{offset},4096"),
        ("time_ms,direction,offset,size", "{second}000,{op},{offset},4096"),
        ("disk;time_ms;rw;byte_offset;bytes;latency", "sda;{second}000;{op};{offset};4096;7"),
    ],
)
def test_an_unambiguous_header_is_enough(header, row, write_file):
    lines = [
        row.format(second=index, op=operation, offset=PAGE_BYTES * scattered_page(index))
        for index, operation in enumerate(["Read", "Write"] * 30)
    ]

    result = read_requests(write_file(as_text([header, *lines])))

    requests = result.trace.requests
    assert requests.time.tolist() == [index * SECOND_NS for index in range(60)]
    assert page_addresses(requests) == [scattered_page(index) for index in range(60)]
    assert requests.is_write.tolist() == [False, True] * 30
    assert "Columns taken from the header: " in words(result.notes)


def test_the_suggested_columns_include_their_units(write_file):
    path = write_file(",time_s,op,lba,len\n0,0.5,R,8,16\n1,1.5,W,24,8\n")

    assert_refused_with_suggestion(path, "-,time:s,op,offset:512,size:512")


@pytest.mark.parametrize(
    ("header", "operation", "columns"),
    [
        ("time_ms,rw,offset,length", "1", "time:ms,op:CODE=read,offset,size"),
        ("time_ms,is_read,offset,length", "0", "time:ms,op:1=read,offset,size"),
        ("when_ms,rw,lba,bytes", "WS", "time:ms,op,offset:512,size"),
        ("time,op,offset,size", "w", "time:UNIT,op,offset,size"),
    ],
)
def test_a_trace_of_writes_is_not_mistaken_for_one_of_reads(header, operation, columns, write_file):
    lines = [f"{index},{operation},{PAGE_BYTES * scattered_page(index)},4096" for index in range(60)]

    assert_refused_with_suggestion(write_file(as_text([header, *lines])), columns)


def test_columns_are_suggested_from_names_with_spaces(write_file):
    header = "Time (ms),Disk,IO Type,Start LBA,Block Count,Latency"
    lines = [
        f"{index},0,{('RR', 'WW')[index % 2]},{SECTORS_PER_PAGE * scattered_page(index)},8,3" for index in range(9)
    ]
    path = write_file(as_text([header, *lines]))

    assert_refused_with_suggestion(path, "time:ms,volume,op:RR=read:WW=write,offset:512,size:512,-")


def test_a_suggestion_reads_full_width_operations_and_names_those_that_it_leaves_out(write_file):
    wide_r = "\N{FULLWIDTH LATIN CAPITAL LETTER R}"
    lines = [f"{index},{code},{PAGE_BYTES * index},4096" for index, code in enumerate(["R", "W", wide_r, "get"])]
    path = write_file(as_text(["time_ms,op,offset,size", *lines]))
    columns = f"time:ms,op:R=read:W=write:{wide_r}=read,offset,size"

    with pytest.raises(InputError, match=f"{columns}.* leaves out the operations 'get':"):
        read_requests(path)
    assert read_requests(path, columns=columns).trace.requests.is_write.tolist() == [False, True, False]


def test_columns_are_suggested_from_names_in_snake_case_and_camel_case(write_file):
    header = "request_id,response_time,timestampUs,is_write,byte_offset,length_bytes"
    lines = [f"{index},3,{5 * index},{index % 2},{PAGE_BYTES * index},4096" for index in range(9)]
    path = write_file(as_text([header, *lines]))

    assert_refused_with_suggestion(path, "-,-,time:us,op:0=read,offset,size")


# The output of common tools

BIOSNOOP_HEADER = "TIME(s)  COMM  PID  DISK  T  SECTOR  BYTES  LAT(ms)\n"
BIOSNOOP_ROW = "{second}.5  {process}  {second}  sda  {op}  {sector}  4096  9.13"

VENDOR_HEADER = '\ufeff"Time (UTC)";"Controller";"LUN";"Op";"LBA (512B)";"Length (KiB)";"Service time (ms)"\n'
VENDOR_ROW = '"29.02.2028 23:59:{second:02},250";"A";"0";"{op}";"{sector}";"4,0";"9,13"'
VENDOR_COLUMNS = "time:dmy,-,volume,op,offset:512,size:1024,-"

TOOL_PAGES = [scattered_page(index, n_pages=60) + 1 for index in range(60)]


def tool_output(header, row):
    """Return 60 requests of 4 KiB, one per second. Every third is a write."""
    operations = cycle(("R", "RA", "WS", "RM", "RSM", "FWFS"))
    processes = cycle(("mysqld", "DOM Worker", "kworker/u8:2", "?"))
    return header + as_text(
        row.format(second=second, op=next(operations), process=next(processes), sector=SECTORS_PER_PAGE * page)
        for second, page in enumerate(TOOL_PAGES)
    )


@pytest.mark.parametrize(
    ("header", "row", "columns"),
    [
        (BIOSNOOP_HEADER, BIOSNOOP_ROW, None),
        (VENDOR_HEADER, VENDOR_ROW, VENDOR_COLUMNS),
        ("", "2028-02-29T23:59:{second:02}Z,{op},{sector},8", "time:ymd,op,offset:512,size:512"),
        ("", "2/29/2028 11:59:{second:02} PM,{op},{sector},8", "time:mdy,op,offset:512,size:512"),
        ("", "{second}000000000 8388624 {op} {sector} 8", "time:ns,-,op,offset:512,size:512"),
    ],
    ids=["biosnoop", "vendor export", "ISO dates", "US dates", "nanoseconds"],
)
def test_the_output_of_common_tools_is_read(header, row, columns, write_file):
    requests = read_requests(write_file(tool_output(header, row)), columns=columns).trace.requests

    assert requests.time.tolist() == [second * SECOND_NS for second in range(60)]
    assert requests.is_write.tolist() == [False, False, True] * 20
    assert page_addresses(requests) == TOOL_PAGES


def test_the_columns_of_a_vendor_export_are_suggested(write_file):
    assert_refused_with_suggestion(write_file(tool_output(VENDOR_HEADER, VENDOR_ROW)), VENDOR_COLUMNS)


# Traces of files and objects


def test_no_columns_are_suggested_if_several_fit(write_file):
    """The header is that of Google's Thesios traces."""
    header = "filename,file_offset,c_time,io_zone,op_type,request_io_size_bytes,disk_io_size_bytes,start_time,disk_time"
    lines = [f"f{index},0,1705000000,WARM,READ,4096,8192,{index}.000000,0.004" for index in range(60)]
    doubt = "several columns fit size (request_io_size_bytes, disk_io_size_bytes); filename must be a volume."

    with pytest.raises(InputError, match=re.escape(doubt)):
        read_requests(write_file(as_text([header, *lines])))


def test_the_values_decide_among_columns_with_similar_names(write_file):
    header = "filename,file_offset,c_time,io_zone,op_type,size,start_time,disk_time,disk_util"
    lines = [f"f{index},0,1705000000,WARM,READ,4096,{index}.000000,0.00{index % 3},{index}" for index in range(60)]
    path = write_file(as_text([header, *lines]))

    assert_refused_with_suggestion(path, "volume,offset,-,-,op,size,time:s,-,-")
    with pytest.raises(InputError, match="That skips c_time, io_zone, disk_time, disk_util: write volume for"):
        read_requests(path)


@pytest.mark.parametrize("name", ["filename", "file_id", "FilePath", "inode", "object", "obj_id", "key", "blob name"])
def test_files_and_objects_do_not_share_their_pages(name, write_file):
    lines = [f"{index},{index % 20},R,0,4096" for index in range(60)]

    result = read_requests(write_file(as_text([f"time_ms,{name},op,offset,size", *lines])))

    assert result.trace.n_pages == 20
