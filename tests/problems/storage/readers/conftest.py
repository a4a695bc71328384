"""Fixtures for the tests of the trace readers."""

import pytest


@pytest.fixture
def write_file(tmp_path):
    """Return a function that writes text into the test's trace file, and returns its path."""

    def write(text):
        path = tmp_path / "trace.csv"
        path.write_text(text, encoding="utf-8")
        return path

    return write
