"""Workers run the code that their parent has imported, or they do not start."""

import importlib
import os
import subprocess
import sys
import time

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.run_code import code_of
from allocenv.utils.code.edited_modules import edited_modules
from allocenv.utils.display.log import warn_once
from allocenv.utils.processes.pickling import UnpicklableError
from allocenv.utils.processes.pool import local_pool, run_tasks
from allocenv.utils.processes.workers import Workers

TARIFF = "FEE = {fee}\n\ndef fee(*arguments):\n    return FEE\n"
TICK_SECONDS = 0.05  # the times of files are coarser than the clock


@pytest.fixture
def file(tmp_path, monkeypatch):
    """The file of the module `tariff`, which has been imported with a fee of 4 by a process that has just begun."""
    monkeypatch.syspath_prepend(tmp_path)
    path = tmp_path / "tariff.py"
    path.write_text(TARIFF.format(fee=4))

    start_time = time.time() + TICK_SECONDS
    monkeypatch.setattr("allocenv.utils.code.edited_modules.process_start_time", lambda: start_time)
    time.sleep(2 * TICK_SECONDS)
    importlib.import_module("tariff")

    yield path

    del sys.modules["tariff"]


@pytest.mark.parametrize("is_lazy", [False, True])
def test_after_an_edit_a_pool_works_in_this_process_and_says_why(file, is_lazy, caplog):
    warn_once.cache_clear()
    file.write_text(TARIFF.format(fee=400))

    with local_pool(sys.modules["tariff"].fee, 2, is_lazy) as pool:
        fees = {fee for results in run_tasks(pool, ["a", "b", "c"]) for fee in results.values()}

    assert fees == {4}
    assert "tariff has been saved while Python was running" in caplog.text
    assert "A restart of Python brings the workers back" in caplog.text


def test_a_reload_does_not_bring_the_workers_back(file):
    assert edited_modules() == []

    file.write_text(TARIFF.format(fee=400))
    importlib.reload(sys.modules["tariff"])

    with Workers(print, 1) as workers, pytest.raises(UnpicklableError, match="tariff has been saved"):
        workers.submit()


@pytest.mark.posix("the time of a file's status")
def test_an_older_copy_in_place_of_the_file_is_an_edit(file):
    file.write_text(TARIFF.format(fee=400))
    os.utime(file, (0, 0))

    assert edited_modules() == ["tariff"]


def test_a_running_worker_refuses_to_import_a_module_that_has_been_edited(file):
    with Workers(lambda name: importlib.import_module(name).__name__, 1) as workers:
        workers.submit("math").result()
        file.write_text(TARIFF.format(fee=400))

        with pytest.raises(UnpicklableError, match="tariff has been saved"):
            workers.submit("tariff").result()


def test_a_worker_that_has_imported_a_module_outlasts_its_edit(file):
    def edit_and_call(fee):
        file.write_text(TARIFF.format(fee=400))
        return fee()

    with Workers(edit_and_call, 1) as workers:
        assert workers.submit(sys.modules["tariff"].fee).result() == 4


@pytest.mark.slow
@pytest.mark.parametrize(("edit", "expected"), [("pass", []), ("open('tariff.py', 'w').close()", ["tariff"])])
def test_only_an_edit_after_the_start_counts_even_before_allocenv_is_imported(edit, expected, tmp_path):
    (tmp_path / "tariff.py").write_text(TARIFF.format(fee=4))
    report = "from allocenv.utils.code.edited_modules import edited_modules; print(*edited_modules())"
    script = f"import tariff, time; time.sleep({TICK_SECONDS}); {edit}; {report}"

    output = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, text=True)

    assert output.split() == expected


@pytest.mark.parametrize("is_edited", [False, True])
def test_a_problem_that_was_edited_after_its_import_does_not_pass_for_its_file(is_edited, file, monkeypatch, caplog):
    name = f"stall_{is_edited}"
    source = "import tariff\nfrom tests.support.shop import Shop\n\nclass Stall(Shop):\n    tax = tariff.FEE\n"
    file.with_name(f"{name}.py").write_text(source)  # as a notebook does before it imports the module
    importlib.invalidate_caches()
    config = RunConfig.load(f"{name}:Stall/cma_es")
    time.sleep(TICK_SECONDS)
    if is_edited:
        file.write_text(TARIFF.format(fee=400))

    recorded = code_of(config)

    monkeypatch.setattr("allocenv.agents.run_code._first_hashes", {})  # as in a new process
    monkeypatch.setattr("allocenv.agents.run_code.edited_modules", lambda **options: [])
    assert (code_of(config) != recorded) == is_edited
    assert ("tariff was saved while Python ran" in caplog.text) == is_edited
    del sys.modules[name]
