"""The hash of a script's class changes with each edit of its behaviour, and not with comments, process or Python."""

import ast
import linecache
import os
import random
import subprocess
import sys
from itertools import count
from pathlib import Path
from types import ModuleType

import pytest

from allocenv.agents.run_code import changed_parts, experiment_keys
from allocenv.utils.code.source_code import scan
from allocenv.utils.code.source_fingerprint import source_fingerprint

#: Every number and every operator in it bears on what `Problem` does.
SCRIPT = """
import datetime, enum, functools, operator, re
from dataclasses import dataclass, field
from fractions import Fraction
from types import SimpleNamespace
from typing import NamedTuple
import numpy as np

WINDOW = slice(1, 5)
SHARE = Fraction(1, 3)
DELAY = datetime.timedelta(hours=2)
SECOND = operator.itemgetter(1)
PRICES = {"a": [1.5, 2.5], "b": np.arange(3)}
OPTIONS = SimpleNamespace(weight=4, steps="unused")
MEMO, CALLS = {}, []
pick, combine = max, np.minimum
halve, third = (lambda x: x / 2), (lambda x: lambda y: x / y + 3)

class Kind(enum.Enum):
    SMALL = 10
    LARGE = 20

KINDS = {Kind.SMALL, Kind.LARGE}

class Limits(NamedTuple):
    low: int = 1
    high: Undefined = 9

class Tariff:
    rate: float = 2.0

    def __init__(self, base):
        self.base = base
        self.n_calls = None

    def __getitem__(self, hour: Undefined):
        self.n_calls = hour
        return self.base + self.rate * hour

TARIFF = Tariff(7)
price_of = Tariff(8).__getitem__

def scaled(factor):
    def decorate(function):
        @functools.wraps(function)
        def wrapper(*args):
            return factor * function(*args)
        return wrapper
    return decorate

@functools.cache
@scaled(3)
def ladder(n, step=2, *, start=1):
    return start if n < 1 else ladder(n - 1) + step

@functools.singledispatch
def size(value):
    return 1

@size.register(list)
def _(value):
    return len(value) + 4

@dataclass(frozen=True)
class Problem[T: Undefined]:
    n: int = 5
    weights: list[T] = field(default_factory=lambda: [1, 2])

    def __len__(self):
        return self.n + 6

    @staticmethod
    def grade(x):
        match x:
            case [1, *rest] | {"a": 2, **rest}:
                return rest[:2], rest[::3]
            case int() if x > 7:
                return f"{x:{8}}"
        return x in {11, 12}

    def cost(self, x: Undefined) -> Undefined:
        CALLS.append(x)
        if x not in MEMO:
            MEMO[x] = ladder(x) + TARIFF[x] + price_of(x) + size(x) * OPTIONS.weight
        return MEMO[x], WINDOW, SHARE, DELAY, SECOND, PRICES, KINDS, Limits(), pick, combine, halve, third
"""
_numbers = count()


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(text, place="file"):
    """Return the class that a text defines as a script, as a notebook's cell, or without any source."""
    name = f"script_{next(_numbers)}.py"
    if place == "file":
        name = os.path.abspath(name)
        Path(name).write_text(text)
    elif place == "cell":
        linecache.cache[name] = len(text), None, text.splitlines(keepends=True), name

    module = ModuleType("__main__")
    exec(compile(text, name, "exec"), vars(module))
    return module.Problem


def edited(seed):
    """Return the script with another number or operator in one place."""
    tree = ast.parse(SCRIPT)
    numbers = [node for node in ast.walk(tree) if isinstance(node, ast.Constant) and type(node.value) in (int, float)]
    operations = [node for node in ast.walk(tree) if isinstance(node, ast.BinOp)]
    node = random.Random(seed).choice(numbers + operations)
    if isinstance(node, ast.Constant):
        node.value += 1
    else:
        node.op = ast.Mod()
    return ast.unparse(tree)


@pytest.mark.parametrize("place", ["file", "cell", "nowhere"])
@pytest.mark.parametrize("n_edits", [3, pytest.param(100, marks=pytest.mark.slow)])
def test_each_seeded_edit_changes_the_hash(place, n_edits):
    texts = {ast.unparse(ast.parse(SCRIPT)), *map(edited, range(n_edits))}

    assert len({source_fingerprint(run(text, place)) for text in texts}) == len(texts)


@pytest.mark.parametrize(
    ("old", "new"),
    [("= max,", "= min,"), ("np.minimum", "np.maximum"), ("halve, third =", "third, halve ="), ("x > 7", "x >= 7")],
)
def test_so_does_another_function_under_the_same_name(old, new):
    assert source_fingerprint(run(SCRIPT.replace(old, new))) != source_fingerprint(run(SCRIPT))


@pytest.mark.parametrize("seed", range(4))
def test_comments_spacing_annotations_and_unused_options_do_not_count(seed):
    rng = random.Random(seed)
    lines = [line + rng.choice(["", "  # a remark", "\n", "\n# a remark"]) for line in SCRIPT.splitlines()]
    text = "\n".join(lines).replace("Undefined", "Other").replace("unused", "more").replace("n - 1", "\n n\n -1")
    text = text.replace("        CALLS", "        'A docstring.'\n        CALLS")

    assert source_fingerprint(run(text, rng.choice(["file", "cell"]))) == source_fingerprint(run(SCRIPT))


def test_what_the_code_remembers_as_it_runs_does_not_count():
    problem_class = run(SCRIPT)
    before = source_fingerprint(problem_class)
    problem_class().cost(2)

    assert source_fingerprint(problem_class) == before


def test_a_script_that_is_edited_while_it_runs_does_not_pass_for_the_edited_one():
    problem_class = run(SCRIPT.replace("+ 6", "+ 60"))
    Path(problem_class.cost.__code__.co_filename).write_text(SCRIPT.replace("+ 6", "+ 61"))

    assert source_fingerprint(problem_class) != source_fingerprint(run(SCRIPT.replace("+ 6", "+ 61")))


def test_the_hash_is_the_same_on_every_python():
    assert source_fingerprint(run(SCRIPT)) == "cb56764d514ca573"


@pytest.mark.slow
def test_a_worker_gets_the_same_hash_without_the_source():
    header = "import pickle, sys\nfrom allocenv.utils.code.source_fingerprint import source_fingerprint\n"
    send = (
        "from allocenv.utils.processes.pickling import Parcel\nsys.stdout.buffer.write(pickle.dumps(Parcel(Problem)))"
    )
    receive = "cls = pickle.load(sys.stdin.buffer).open()\nprint(source_fingerprint(cls), cls().cost(2)[0])"

    sent = subprocess.check_output([sys.executable, "-c", header + SCRIPT + send])
    received = subprocess.check_output([sys.executable, "-c", header + receive], input=sent)

    problem_class = run(SCRIPT)
    assert received.decode().split() == [source_fingerprint(problem_class), str(problem_class().cost(2)[0])]


def test_a_hash_of_bytecode_is_not_compared_with_one_of_syntax():
    old, new, edit = ({"__main__:Problem": text} for text in ("12", "syntax-34", "syntax-56"))

    assert changed_parts(old, new) == []
    assert changed_parts(new, edit) == changed_parts(old, {}) == ["__main__:Problem"]
    assert len(set(experiment_keys("aa", [old, new]))) == 1
    assert len(set(experiment_keys("aaa", [old, new, edit]))) == 3


def test_a_hash_sign_within_an_f_string_begins_no_comment():
    def checksum(factor, remark):
        return scan(f'bar = f"{{"#" * n}}" * {factor}  # {remark}\n'.encode()).checksum

    assert checksum(2, "one") == checksum(2, "other") != checksum(3, "one")
