"""What all tests share: the counted clock, the command line, and a skip where real data is missing."""

import gc
import math
import os
import sys
from collections.abc import Generator
from itertools import count
from pathlib import Path

import pytest
from gymnasium import Space
from hypothesis import HealthCheck, settings

from allocenv.cli.app import main
from allocenv.core.solving.clock import counted
from allocenv.playing.shards import FOLDER_VARIABLE, SIZE_VARIABLE
from allocenv.utils.display.console import WIDTH
from allocenv.utils.files.paths import MissingData, data_folder
from allocenv.utils.processes.compilers import PROCESSES_VARIABLE
from allocenv.utils.processes.cores import usable_bytes, usable_cores

pytest_plugins = ["tests.support.sampling", "tests.support.timing"]

PROBLEM_TESTS = Path(__file__).parent / "problems"
WORKER_BYTES = 2_500_000_000
MAX_WORKERS = 8  # each collects all tests, and further ones would only wait for the largest group
FIRST_SPACE_SEED = 1_000_000  # far from the seeds that tests choose

# `make test` must give everybody the same result. The weekly workflow explores, with HYPOTHESIS_PROFILE=explore.
settings.register_profile("explore", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=False)
settings.register_profile("repeatable", settings.get_profile("explore"), derandomize=True, database=None)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "repeatable"))

# No test may see the results of another, or leave any in the user's cache. Commands that tests start inherit this.
os.environ[SIZE_VARIABLE] = "0"
os.environ[PROCESSES_VARIABLE] = "1"  # pytest has a process on every core, and many tests count their children
os.environ["ORT_DISABLE_TELEMETRY"] = "1"  # some tests import ONNX Runtime themselves

# By default, Python would scan the millions of objects of torch, numba and pytest again and again.
gc.set_threshold(100_000)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fail-on-skip", action="store_true", help="fail if a test or a module is skipped")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    return max(1, min(usable_cores(), usable_bytes() // WORKER_BYTES, MAX_WORKERS))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the notebooks as long, skip what Windows lacks, and give every test a group that runs in one process."""
    for item in items:
        if item.path.suffix == ".ipynb":
            item.add_marker(pytest.mark.long)
        if item.get_closest_marker("long"):
            item.add_marker(pytest.mark.slow)
        if posix := item.get_closest_marker("posix"):
            item.add_marker(pytest.mark.skipif(sys.platform == "win32", reason=f"needs {posix.args[0]}"))
        if not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(_default_group(item.path)))


def _default_group(path: Path) -> str:
    """Return the problem that a test file is about, or else the file's own name.

    Tests of one group share kernels or fixtures, so a second process would wait for the first or repeat its work. The
    largest groups run first, and so the processes compile different problems at the same time.
    """
    if path.parent.is_relative_to(PROBLEM_TESTS) and path.parent != PROBLEM_TESTS:
        return path.relative_to(PROBLEM_TESTS).parts[0]
    return f"{path.parent.name}.{path.stem}"


def pytest_sessionfinish(session: pytest.Session) -> None:
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if not session.config.getoption("--fail-on-skip") or reporter is None or not reporter.stats.get("skipped"):
        return

    reporter.reportchars += "s"  # list them with their reasons
    session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.fixture(autouse=True)
def _counted_clock(request):
    """Let solvers work by the counted clock: a second is the same work on every machine, however busy.

    Tests marked `wall_clock` look at the machine's.
    """
    if request.node.get_closest_marker("wall_clock"):
        yield
    else:
        with counted():
            yield


@pytest.fixture(autouse=True)
def _fixed_width(monkeypatch):
    """Print tables at one width. In a narrower terminal, a name would wrap whenever a measured time has more digits."""
    monkeypatch.setenv("COLUMNS", str(WIDTH))


@pytest.fixture(autouse=True)
def _modules_count_as_unedited(monkeypatch):
    """Let workers start although tests have written the modules that they import. A user would do that beforehand."""
    monkeypatch.setattr("allocenv.utils.code.edited_modules.process_start_time", lambda: math.inf)


@pytest.fixture(autouse=True, scope="session")
def _few_test_instances():
    """Judge agents on a user's problem by its usual 20 instances, since hundreds of tests and fixtures train one."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr("allocenv.evaluation.inputs.setting.MAX_TEST_INSTANCES", 20)
        yield


@pytest.fixture(autouse=True)
def _seeded_spaces(monkeypatch):
    """Let a space without a seed sample the same actions in every run of a test.

    Each space gets another seed, so two trainings still differ if the library forgets to seed their spaces.
    """
    seeds = count(FIRST_SPACE_SEED)
    get_generator = Space.np_random.fget

    def get_seeded_generator(space):
        if space._np_random is None:
            space.seed(next(seeds))
        return get_generator(space)

    monkeypatch.setattr(Space, "np_random", property(get_seeded_generator))


@pytest.fixture
def result_cache(monkeypatch, tmp_path_factory):
    """Switch the cache of results on, in a folder of its own, and return that. New processes inherit both."""
    folder = tmp_path_factory.mktemp("cache")
    monkeypatch.delenv(SIZE_VARIABLE)
    monkeypatch.setenv(FOLDER_VARIABLE, str(folder))
    return folder


@pytest.fixture
def cli(monkeypatch, capsys, tmp_path):
    """Run the command line in an empty folder: exit status, standard output, standard error."""
    monkeypatch.chdir(tmp_path)

    # A slow machine would tell of its progress, and a worker would not see a test's patches.
    monkeypatch.setattr("allocenv.utils.display.console.LINE_SECONDS", math.inf)
    monkeypatch.setattr("allocenv.utils.processes.workers.usable_cores", lambda: 1)

    def call(*arguments):
        words = [os.fspath(word) if isinstance(word, os.PathLike) else str(word) for word in arguments]
        monkeypatch.setattr(sys, "argv", ["allocenv", *words])
        try:
            main()
            status = 0
        except SystemExit as end:
            status = int(end.code or 0)
        return status, *capsys.readouterr()

    return call


@pytest.fixture
def succeeds(cli):
    """A function that runs a command, asserts that it succeeds, and returns its standard output."""

    def run(*arguments):
        status, out, err = cli(*arguments)
        assert status == 0, out + err
        return out

    return run


@pytest.fixture
def fails(cli, tmp_path):
    """Expect one line on standard error, exit status 2 and no file."""

    def call(*arguments):
        before = sorted(tmp_path.rglob("*"))
        status, _, err = cli(*arguments)
        assert status == 2
        assert err.startswith("Error: ")
        assert err.count("\n") == 1
        assert err.strip().isprintable()
        assert sorted(tmp_path.rglob("*")) == before
        return err

    return call


def _skip_without_data(item: pytest.Item) -> Generator[None, object, object]:
    """Skip a test marked `data` if its data is missing; any other test that misses data fails.

    So `pytest -m data` runs exactly what a run without the data folder has skipped.
    """
    try:
        return (yield)
    except MissingData as missing:
        if item.get_closest_marker("data"):
            pytest.skip(str(missing))
        pytest.fail(f"Expected @pytest.mark.data on a test that reads real data. {missing}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, object, object]:
    return (yield from _skip_without_data(item))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    result = yield from _skip_without_data(item)
    if item.get_closest_marker("data") and not data_folder().exists():
        pytest.fail("Expected no @pytest.mark.data on a test that passes without the data folder.")
    return result
