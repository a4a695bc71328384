"""The hash of a user's code changes with what a class does, and with nothing else."""

import importlib
import sys
from pathlib import Path

import pytest

from allocenv.utils.code.function_code import code_checksum
from allocenv.utils.code.source_files import is_own_module
from allocenv.utils.code.source_fingerprint import source_fingerprint

FILES = {
    "own_problem.py": '''
"""A docstring."""
import numpy
from own_base import Base
from own_package.constants import CAPACITY

class Problem(Base):
    def cost(self):  # a comment
        import own_package.late.prices
        return "cost"
''',
    "own_base.py": "class Base:\n    size = 'base'",
    "own_package/__init__.py": "",
    "own_package/constants.py": "from .units import UNIT\nCAPACITY = 'capacity'",
    "own_package/units.py": "UNIT = 'unit'",
    "own_package/late/prices.py": "PRICE = 'price'",
    "own_plots.py": "TITLE = 'title'",
}

NOTEBOOK = '''
from dataclasses import dataclass
from own_package.units import UNIT
import own_base
STEPS = "steps"
PRICES = ["price"]

def helper():
    return [price + "helper" for price in PRICES]

@dataclass(frozen=True)
class Problem(own_base.Base):
    size: str = "default"

    @property
    def cost(self):  # a comment
        """A docstring."""
        return helper(), "cost" in {"a", "b"}
'''


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setattr("sys.dont_write_bytecode", True)

    for name, code in FILES.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(code)
    yield
    forget_modules()


def forget_modules():
    for name in [name for name in sys.modules if name.startswith("own_")]:
        del sys.modules[name]


def import_class():
    forget_modules()
    importlib.invalidate_caches()
    return importlib.import_module("own_problem").Problem


def run_notebook(code):
    forget_modules()
    namespace = {"__name__": "__main__"}
    exec(code, namespace)
    return namespace["Problem"]


def edit_files(word):
    for name, code in FILES.items():
        Path(name).write_text(code.replace(f"'{word}'", "'edited'").replace(f'"{word}"', '"edited"'))


@pytest.mark.parametrize("word", ["cost", "base", "capacity", "unit", "price", "title"])
def test_every_file_that_the_class_imports_counts(word):
    before = source_fingerprint(import_class())
    edit_files(word)

    assert (source_fingerprint(import_class()) == before) == (word == "title")


def test_comments_docstrings_and_late_imports_do_not_count():
    before = source_fingerprint(import_class())
    assert "own_package.late" not in sys.modules

    code = FILES["own_problem.py"].replace("a comment", "another\n\n        'A new docstring.'").replace("A doc", "")
    Path("own_problem.py").write_text(code)
    problem_class = import_class()
    problem_class().cost()

    assert source_fingerprint(problem_class) == before


@pytest.mark.parametrize("word", ["cost", "helper", "price", "default", "base", "steps", "a comment", "A docstring"])
def test_in_a_notebook_only_what_the_class_refers_to_counts(word):
    before = source_fingerprint(run_notebook(NOTEBOOK))
    edit_files(word)
    code = NOTEBOOK.replace(f'"{word}"', '"edited"').replace(f"# {word}", "#\n").replace(f'{word}."', '"')

    is_unused = word in ("steps", "a comment", "A docstring")
    assert (source_fingerprint(run_notebook(code)) == before) == is_unused


@pytest.mark.parametrize("name", ["allocenv.core", "numpy.random", "json", "sys", "os.path", "builtins"])
def test_libraries_are_not_the_users_own(name):
    assert not is_own_module(name)


def test_a_function_whose_code_is_replaced_as_by_autoreload_gets_another_hash():
    def price():
        return 1

    def edited_price():
        return 2

    before = code_checksum(price)
    price.__code__ = edited_price.__code__

    assert code_checksum(price) != before
