"""A pytest plugin that runs one parameter set of each slow test: `--sample`, with an optional `--sample-seed SEED`.

The default seed is a checksum of the library and its tests. So every change of the code tries other parameters, while
a second run, or a run after editing a page, tries the same ones.
"""

import hashlib
import shlex
import subprocess
from collections import defaultdict
from pathlib import Path

import pytest

CODE_FOLDERS = ("agents", "allocenv", "configs", "tests")
SEED_DIGITS = 8


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--sample", action="store_true", help="run only one parameter set of each slow test")
    parser.addoption("--sample-seed", metavar="SEED", help="choose the sets of --sample by this seed")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--sample"):
        seed = config.getoption("--sample-seed") or seed_of_code(config.rootpath)
        config.pluginmanager.register(Sampler(seed))


def seed_of_code(root: Path) -> str:
    """Return a checksum of the files that git tracks in `CODE_FOLDERS`, as they are on disk. Pages do not count."""
    listing = subprocess.check_output(["git", "ls-files", "-z", *CODE_FOLDERS], cwd=root, encoding="utf-8")

    checksum = hashlib.sha256()
    for name in listing.split("\0"):
        if (root / name).is_file() and not name.endswith(".md"):
            checksum.update(name.encode() + (root / name).read_bytes())
    return checksum.hexdigest()[:SEED_DIGITS]


class Sampler:
    """Deselect all parameter sets of each slow test but one, and say how to repeat the run."""

    def __init__(self, seed: str) -> None:
        self._seed = seed

    # This runs after `-m`, since a set that is deselected later would leave its test without any.
    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        sets_by_test = defaultdict(list)
        for item in items:
            if item.get_closest_marker("slow") and hasattr(item, "callspec"):
                sets_by_test[item.parent, item.originalname].append(item)

        left_out = [item for sets in sets_by_test.values() for item in sorted(sets, key=self._rank)[1:]]
        config.hook.pytest_deselected(items=left_out)

        left_out_set = set(left_out)
        items[:] = [item for item in items if item not in left_out_set]

    def _rank(self, item: pytest.Function) -> bytes:
        """Ignore the test's name, so that the tests of a module choose alike and can share its costly fixtures."""
        return hashlib.sha256(f"{self._seed} {item.path.name} {item.callspec.id}".encode()).digest()

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.line(f"Each slow test ran with one parameter set, chosen by the seed {self._seed}.")

        failures = [*terminalreporter.getreports("failed"), *terminalreporter.getreports("error")]
        if not failures:
            return

        terminalreporter.line(f"To choose the same sets after a mend: SAMPLE_SEED={self._seed} .ci/run")
        terminalreporter.line("To repeat a failure on its own:")
        for test in sorted({_without_group(report.nodeid) for report in failures}):
            terminalreporter.line(f"    .ci/cores 4 .venv/bin/pytest {shlex.quote(test)}")


def _without_group(node_id: str) -> str:
    """Remove the `@group` that xdist appends to a test's name, since pytest finds no test by such a name."""
    name, at_sign, group = node_id.rpartition("@")
    return name if at_sign and "]" not in group else node_id
