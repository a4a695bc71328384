"""The lines of blkparse that are no requests, as `process_default` in blktrace's blkparse_fmt.c prints them."""

import pytest

ENDINGS = [
    "D   R 512 [smartd]",
    "Q   W 512 [hdparm]",
    "D   R 36 (12 00 00 00 24 00 ..) [scsi_id]",
    "C   R (12 00 00 00 24 00 ..) [0]",
    "D FWS [kworker/0:1H]",
    "D FWS (    1250) [kworker/0:1H]",
]


def write_log(folder, ending, position):
    lines = [f"  8,0    0 {i + 2:8} {i:5}.000000000   697  Q   W {2048 + 64 * i} + 8 [db]" for i in range(20)]
    lines.insert(position, f"  8,0    1        1 {position:5}.000000000   901  {ending}")
    (folder / "sda.txt").write_text("\n".join(lines) + "\n")


@pytest.mark.parametrize("position", [0, 9])
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_command_or_a_flush_is_no_request_and_no_fault(succeeds, tmp_path, ending, position):
    write_log(tmp_path, ending, position)

    succeeds("data", "convert", "sda.txt", "out.csv", "--to", "table")

    assert len((tmp_path / "out.csv").read_text().splitlines()) == 1 + 20


@pytest.mark.parametrize("ending", ["Q   W 2048 + [db]", "Q   W 2048"])
def test_a_damaged_request_is_still_a_fault(fails, tmp_path, ending):
    write_log(tmp_path, ending, 9)

    assert "line 10" in fails("data", "convert", "sda.txt", "out.csv", "--to", "table")
