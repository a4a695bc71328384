"""The exports of Windows Performance Analyzer and of Open CAS's `iotrace`, whose columns are found by name."""

import pytest

from allocenv.problems.storage.readers import read_requests
from allocenv.utils.errors import InputError

# Each holds a read of 16 KiB at page 384, a flush and, 1.5 s after the read, a write of 1 MiB at page 432.
WPA_EXPORTS = {
    "German": (
        "IO Type;Priority;Init Time (s);Complete Time (s);IO Time (µs);Size (B);Min Offset;Disk;Count\r\n"
        "Read;Very Low;999,004485000;999,004575000;90,000;16.384;0x0000000000180000;0;1\r\n"
        "Flush;Normal;999,102237000;999,102317000;80,000;0;0xFFFFFFFFFFFFFFFF;0;1\r\n"
        "Write;Normal;1.000,504485000;1.000,505845300;1.360,300;1.048.576;0x00000000001B0000;0;1\r\n"
    ),
    "English": (
        "\ufeffIO Type,Process (Name),Init Time (s),Size (B),Min Offset,Disk\n"
        'Read,"a, ""b"", c.exe",0.001045000,"16,384",0x0000000000180000,0\n'
        "Flush,System,0.137094000,0,0xFFFFFFFFFFFFFFFF,0\n"
        'Write,editor.exe,1.501045000,"1,048,576",0x00000000001B0000,0\n'
    ),
    "French, in another order and unit": (
        "Line #;Complete Time (s);Min Offset;Size (B);Init Time (ms);IO Type\n"
        "1;0,1;0x180000;16\u202f384;4,485;Read\n"
        "2;0,2;0xFFFFFFFFFFFFFFFF;0;102,237;Flush\n"
        "3;1,9;0x1B0000;1\u202f048\u202f576;1\u202f504,485;Write\n"
    ),
}
IOTRACE = (
    "device.id,file.eventType,file.offset,file.path,file.size,header.timestamp,io.lba,io.len,io.operation,io.qd\n"
    '8388608,Access,8,"/data/a,b",20480,1616000,3072,32,Read,1\n'
    "8388608,,,,,2008000,0,0,Write,1\n"
    "8388608,,,,,1501616000,3456,2048,Write,1\n"
)
EXPORTS = [*(("wpa", text) for text in WPA_EXPORTS.values()), ("iotrace", IOTRACE)]


@pytest.mark.parametrize(("format", "text"), EXPORTS, ids=[*WPA_EXPORTS, "iotrace"])
def test_an_export_is_detected_and_read(format, text, write_file):
    result = read_requests(write_file(text))

    requests = result.trace.requests
    assert (result.format, result.n_non_requests) == (format, 1)
    assert requests.time.tolist() == [0, 1_500_000_000]
    assert requests.address[requests.first_page].tolist() == [384, 432]
    assert requests.n_pages.tolist() == [4, 256]
    assert requests.is_write.tolist() == [False, True]


def test_discards_and_events_of_the_file_system_are_not_requests(write_file):
    other_events = "8388608,Delete,0,/data/a,0,1601616000,,,,\n8388608,,,,,1701616000,8,8,Discard,1\n"

    result = read_requests(write_file(IOTRACE + other_events))

    assert (len(result.trace), result.n_non_requests) == (2, 3)


@pytest.mark.parametrize(
    "text",
    [
        "IO Type,Init Time (s),Size (B),Min Offset,Disk\nRead,0.1,4096,0x0,0\nRead,0.2,4096,0x0,1\n",
        "device.id,header.timestamp,io.lba,io.len,io.operation\n7,1,0,8,Read\n8,2,0,8,Read\n",
    ],
)
def test_disks_have_separate_addresses(text, write_file):
    assert read_requests(write_file(text)).trace.n_pages == 2


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (WPA_EXPORTS["German"].replace("Size (B)", "Size (MB)"), r"expected a column Size \(B\)"),
        (WPA_EXPORTS["German"].replace(";0;1\r", ";0;12\r"), "Count: found '12'.*without grouping"),
        (WPA_EXPORTS["English"].replace('"16,384"', "16,384"), "line 2, end"),
        (WPA_EXPORTS["English"].replace("Flush,System,0.137094000,0", "Read,System,0.2,512"), "line 3, Min Offset"),
        (IOTRACE.replace('"', ""), "line 2, io.operation"),
        (IOTRACE.replace(",3456,", ",,"), "line 4, io.lba"),
    ],
    ids=["rounded sizes", "grouped rows", "unquoted thousands", "huge offset", "unquoted path", "no offset"],
)
def test_what_could_be_misread_is_refused(text, message, write_file):
    with pytest.raises(InputError, match=message):
        read_requests(write_file(text))
