"""`allocenv export`: what can be exported, and what it needs."""

import re


def test_the_help_lists_what_can_be_exported(cli):
    status, out, _ = cli("export", "--help")

    assert status == 0
    assert "weights" in out


def test_a_folder_without_a_run_gives_one_line(fails, tmp_path):
    (tmp_path / "empty").mkdir()
    assert re.search(r"config\.toml|run", fails("export", "weights", "empty", "--name", "a"))
