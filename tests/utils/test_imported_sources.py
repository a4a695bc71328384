"""Workers run the code that their parent has imported, or they do not work."""

import importlib
import os
import subprocess
import sys

import pytest

from allocenv.utils.imported_sources import edited_modules
from allocenv.utils.pickling import UnpicklableError
from allocenv.utils.pool import local_pool, run_tasks
from allocenv.utils.workers import Workers

TARIFF = "FEE = {fee}\n\ndef fee(*arguments):\n    return FEE\n"
REFUSAL = "tariff has been edited since it was imported.*importlib.reload"


@pytest.fixture
def file(tmp_path, monkeypatch):
    """The file of the module `tariff`, which has been imported with a fee of 4."""
    monkeypatch.syspath_prepend(tmp_path)
    path = tmp_path / "tariff.py"
    path.write_text(TARIFF.format(fee=4))
    importlib.import_module("tariff")

    yield path

    del sys.modules["tariff"]


def fee_in_a_worker():
    with Workers(sys.modules["tariff"].fee, 1) as workers:
        return workers.submit().result()


def test_workers_are_refused_after_an_edit_until_the_module_is_reloaded(file):
    file.write_text(TARIFF.format(fee=400))

    with pytest.raises(UnpicklableError, match=REFUSAL):
        fee_in_a_worker()

    importlib.reload(sys.modules["tariff"])
    assert fee_in_a_worker() == 400


def test_a_new_comment_is_no_edit(file):
    file.write_text("# A comment.\n" + TARIFF.format(fee=4))

    assert "tariff" not in edited_modules()


def test_an_edit_after_the_workers_have_started_is_refused_too(file):
    with Workers(lambda name: importlib.import_module(name).__name__, 1) as workers:
        workers.submit("math").result()
        file.write_text(TARIFF.format(fee=400))

        with pytest.raises(UnpicklableError, match=REFUSAL):
            workers.submit("tariff").result()


def test_a_lazy_pool_goes_on_alone_and_says_why(file, monkeypatch, caplog):
    monkeypatch.setattr("allocenv.utils.pool.PATIENCE_SECONDS", 0.0)
    file.write_text(TARIFF.format(fee=400))

    with local_pool(sys.modules["tariff"].fee, 2, is_lazy=True) as pool:
        fees = {fee for results in run_tasks(pool, ["a", "b", "c"]) for fee in results.values()}

    assert fees == {4}
    assert "this runs in one process, since tariff has been edited" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("steps", ["import tariff, allocenv; {edit}", "import tariff; {edit}; import allocenv"])
def test_a_module_that_was_imported_before_allocenv_counts_too(steps, tmp_path):
    (tmp_path / "tariff.py").write_text(TARIFF.format(fee=4))
    edit = "import pathlib; pathlib.Path('tariff.py').write_text('FEE = 400')"
    script = f"{steps.format(edit=edit)}; print(*allocenv.utils.imported_sources.edited_modules())"
    variables = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}

    output = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, env=variables, text=True)

    assert output.split() == ["tariff"]
