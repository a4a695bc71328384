"""A kernel's cache key covers everything that is compiled into it, and nothing is compiled more often than needed."""

import json
import subprocess
import sys
from enum import IntEnum
from pathlib import Path
from types import ModuleType

import numba
import numpy as np
import pytest
from numba import extending, types

from allocenv.jit import decorators, interpreted, kernel, separate
from allocenv.jit.cache import KernelCache
from allocenv.jit.cache_key import source_digest
from allocenv.utils.pause import paused
from tests.support.processes import environment_with_cache, run_python

# The script prints its result, followed by 1 if the kernel came from the cache.
SCRIPT = """
from typing import NamedTuple
import numpy as np
from allocenv.jit import by_address, kernel

@by_address
class Rules(NamedTuple):
    {fields}

CHUNK = {chunk}
TABLE = np.array([1, {cell}])

@kernel
def helper(x):
    {comment}
    return x {operator} CHUNK

@kernel
def entry(rules, x):
    return helper(x) * rules.weight + TABLE[1] - rules.price

print(entry(Rules(weight=2, price=5), 7), *entry.stats.cache_hits.values())
"""
ORIGINAL_PARTS = {
    "fields": "weight: int\n    price: int",
    "chunk": 3,
    "cell": 10,
    "comment": "# the rest",
    "operator": "+",
}


def write_script(folder: Path, **changes: object) -> Path:
    path = folder / "script.py"
    path.write_text(SCRIPT.format(**ORIGINAL_PARTS | changes))
    return path


def run_script(folder: Path, **changes: object) -> str:
    return run_python(write_script(folder, **changes), environment=environment_with_cache(folder / "cache"))


@pytest.mark.slow
def test_the_cache_is_used_unless_something_that_is_compiled_in_has_changed(tmp_path):
    assert run_script(tmp_path) == "25"
    assert run_script(tmp_path) == "25 1"
    assert run_script(tmp_path, comment="# another comment") == "25 1"

    assert run_script(tmp_path, fields="price: int\n    weight: int") == "25"  # numba's own cache gives -29
    assert run_script(tmp_path, chunk=4) == "27"
    assert run_script(tmp_path, cell=11) == "26"
    assert run_script(tmp_path, operator="-") == "13"

    assert run_script(tmp_path) == "25 1"


@pytest.mark.slow
def test_concurrent_processes_compile_a_kernel_only_once(tmp_path):
    command = [sys.executable, write_script(tmp_path)]
    environment = environment_with_cache(tmp_path / "cache")

    processes = [subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) for _ in range(3)]
    outputs = [process.communicate()[0].strip() for process in processes]

    assert sorted(outputs) == ["25", "25 1", "25 1"]
    assert not list((tmp_path / "cache").rglob("*.lock"))


def test_a_suspended_process_does_not_keep_others_from_compiling(monkeypatch, tmp_path):
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))
    monkeypatch.setattr("allocenv.jit.cache.MAX_WAIT_SECONDS", 0.01)

    @kernel
    def double(x):
        return 2 * x

    suspended = KernelCache(double)
    suspended.load_overload((types.float64,), double.targetctx)

    assert suspended.n_locks == 1
    assert double(1.5) == 3.0


@pytest.mark.slow
def test_kernels_work_without_a_writable_cache(tmp_path):
    (tmp_path / "cache").write_text("a file where the folder should be")

    assert run_script(tmp_path) == "25"
    assert run_script(tmp_path) == "25"


def test_a_helper_is_compiled_once_for_all_integers_and_once_for_floats(monkeypatch, tmp_path):
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))  # with a warm cache, the helper would not be compiled

    @kernel
    def helper(x, y):
        return x * y

    @kernel
    def entry(values, factor):
        return helper(values[0], 1) + helper(3, factor) + helper(np.int64(2), -1) + helper(0.5, 2.0)

    assert entry(np.array([4], np.int32), 5) == 4 + 15 - 2 + 1
    assert len(helper.twin.overloads) == 2
    assert not helper.overloads


SEPARATE_SCRIPT = """
import sys
from allocenv.jit import kernel, separate

@separate
def inner(x):
    print("inner", x)
    return max(x, 2)

@separate
def outer(x):
    return inner(x) + 1

@kernel
def first(x):
    return outer(x) * 10

@kernel
def second(x):
    return outer(x) + inner(x + 4)

for name in sys.argv[1:]:
    print(globals()[name](1))
"""


@pytest.mark.slow
def test_the_callers_of_a_separate_kernel_need_no_other_entry_of_the_cache(tmp_path):
    (tmp_path / "script.py").write_text(SEPARATE_SCRIPT)
    printed = {"first": ["inner 1", "30"], "second": ["inner 1", "inner 5", "8"]}

    def check(*names):
        output = run_python(tmp_path / "script.py", *names, environment=environment_with_cache(tmp_path))
        assert output.splitlines() == [line for name in names for line in printed[name]]

    check("first")
    check("second", "first")
    for entry in tmp_path.glob("allocenv/*.kernel"):
        if not entry.name.startswith("first"):
            entry.unlink()
    check("first", "second")  # each now has its own copy
    check("second", "first")


def test_a_separate_kernel_is_not_compiled_again_in_its_callers(monkeypatch, tmp_path):
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))

    def helper(x):
        return 12345 * x

    def caller_of(callee):
        return kernel(lambda x: callee(x) + 1)

    callers = [caller_of(decorator(helper)) for decorator in (kernel, separate)]

    assert [caller(2) for caller in callers] == [24691, 24691]
    assert [", 12345" in caller.inspect_llvm((types.int64,)) for caller in callers] == [True, False]


def test_an_untested_version_of_numba_gets_the_fallback(monkeypatch, tmp_path):
    monkeypatch.setattr(decorators, "NEWEST_TESTED_NUMBA", (0, 0))
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))

    @kernel
    def helper(x):
        return x + 1

    @kernel
    def entry(x):
        return helper(x) * 2

    assert not hasattr(entry, "twin")
    paused_before = paused.seconds()
    assert entry(3) == 8
    assert paused.seconds() > paused_before  # compiling does not count against time limits


@pytest.mark.long
def test_a_first_step_compiles_few_functions(tmp_path):
    """Only this test would notice if a new version of numba defeated the savings of `jit/dispatcher.py`."""
    code = """
import numpy as np
from numba.core import event
import allocenv
from allocenv.core.solving.rollout import Batch

class Count(event.Listener):
    n = 0
    def on_start(self, event): self.n += 1
    def on_end(self, event): pass

count = Count()
event.register("numba:compile", count)
batch = Batch(allocenv.make_problem("storage"), 1)
batch.reset()
batch.step(np.zeros((1, 2), np.int32))
batch.observe()
print(count.n)
"""
    n_compilations = int(run_python("-c", code, environment=environment_with_cache(tmp_path)))

    assert 0 < n_compilations <= 140  # about 120, with room for a few new kernels


def test_the_digest_ignores_the_file_the_line_and_the_docstring():
    def one(x):
        return x + 1.5

    text = "\n\n\ndef one(x):\n    '''With a docstring.'''\n    return x + 1.5\n"
    elsewhere: dict[str, object] = {"__name__": one.__module__}
    exec(compile(text, "elsewhere.py", "exec"), elsewhere)
    elsewhere["one"].__qualname__ = one.__qualname__  # type: ignore[attr-defined]

    assert source_digest(kernel(one)) == source_digest(kernel(elsewhere["one"]))


@pytest.mark.parametrize("expression", ["x == '{}'", "[y == '{}' for y in x]", "x({}=1)"])
def test_the_digest_takes_no_other_string_for_a_docstring(expression):
    def digest(letter):
        namespace = {"__name__": __name__}
        exec(f"def compare(x): return {expression.format(letter)}", namespace)
        return source_digest(kernel(namespace["compare"]))

    assert digest("a") == digest("a")
    assert digest("a") != digest("b")


@kernel
def half(x):
    return x // 2


@kernel
def half_and_one(x):
    return half(x) + 1


def test_an_interpreted_kernel_compiles_nothing_and_takes_arrays():
    plain = interpreted(half_and_one)

    assert plain(7) == 4
    assert plain(np.array([7, 8, 9])).tolist() == [4, 5, 5]
    assert half_and_one.signatures == half.signatures == []
    assert half_and_one(7) == 4


def digest_of(body: str, constant: int) -> bytes:
    """Return the digest of a kernel with this body, which can reach the constant in several ways."""

    def adder(amount):
        return kernel(lambda x: x + amount)

    package = ModuleType("package")
    package.module = ModuleType("module")
    package.module.LIMIT = constant
    scope = {"K": constant, "package": package, "Mode": IntEnum("Mode", {"FAST": constant})}
    scope |= {"add_one": adder(1), "add_constant": adder(constant)}
    return source_digest(kernel(eval(f"lambda x: {body}", scope)))


@pytest.mark.parametrize("body", ["(lambda: K)()", "package.module.LIMIT", "Mode.FAST", "add_constant(x) + add_one(x)"])
def test_a_constant_is_part_of_the_key_however_the_kernel_reaches_it(body):
    assert digest_of(body, 3) == digest_of(body, 3)
    assert digest_of(body, 3) != digest_of(body, 4)


HELPERS = {
    "register_jitable": "@extending.register_jitable\ndef helper(x): return FACTOR * x",
    "vectorize": "@numba.vectorize\ndef helper(x): return FACTOR * x",
    "overload": "def helper(x): pass\nextending.overload(helper)(lambda x: lambda x: FACTOR * x)",
    "intrinsic": "@extending.intrinsic\ndef helper(context, x): return x(x), lambda c, *_: c.get_constant(x, FACTOR)",
}


@pytest.mark.parametrize("source", HELPERS.values(), ids=HELPERS)
def test_every_kind_of_helper_is_part_of_the_key(source):
    def digest(factor):
        scope = {"__name__": "user", "numba": numba, "extending": extending}
        exec(source.replace("FACTOR", factor), scope)
        return source_digest(kernel(eval("lambda x: helper(x)", scope)))

    assert digest("2.0") == digest("2.0")
    assert digest("2.0") != digest("3.0")


OUT_OF_RANGE = """
import numpy as np
from allocenv.jit import inlined, kernel

@inlined
def element(values, index):
    return values[index]

@kernel
def entry(values):
    return element(values, 5)

try:
    print(entry(np.arange(10)[:3]))
except IndexError:
    print("IndexError")
"""


@pytest.mark.long
@pytest.mark.parametrize("plain", ["0", "1"], ids=["dispatcher", "fallback"])
def test_bounds_checks_can_be_switched_on_and_off_with_a_warm_cache(plain, tmp_path):
    script = tmp_path / "script.py"
    script.write_text(OUT_OF_RANGE)

    for checks, expected in (("0", "5"), ("1", "IndexError"), ("0", "5")):
        environment = environment_with_cache(tmp_path, ALLOCENV_PLAIN_NUMBA=plain, NUMBA_BOUNDSCHECK=checks)
        assert run_python(script, environment=environment) == expected


EPISODES = """
import json
import allocenv

rewards = {}
for name in ("vm", "storage", "task", "budget"):
    env = allocenv.make(name)
    env.reset(seed=0)
    env.action_space.seed(0)
    rewards[name] = [env.step(env.action_space.sample())[1] for _ in range(3)]
print(json.dumps(rewards))
"""


@pytest.mark.long
def test_environments_give_the_same_rewards_without_the_compiler(tmp_path, capsys):
    environment = environment_with_cache(tmp_path, NUMBA_DISABLE_JIT="1")
    as_python = json.loads(run_python("-c", EPISODES, environment=environment))
    assert not list(tmp_path.iterdir())

    exec(EPISODES, {})
    for name, rewards in json.loads(capsys.readouterr().out).items():
        assert as_python[name] == pytest.approx(rewards, rel=1e-5), name


FACTORY_SCRIPT = """
import sys
from allocenv.jit import kernel

@kernel
def up(x):
    return x + 10

@kernel
def down(x):
    return x - 10

def make(move, factor):
    @kernel
    def scale(x):
        return factor * move(x)
    return scale

one, other = make(up, 2), make({other})

@kernel
def first(x):
    return one(x)

@kernel
def second(x):
    return other(x)

@kernel
def both(x):
    return one(x), other(x)

print(globals()[sys.argv[1]](1))
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("other", "is_plain", "expected"),
    [("up, 3", "", "(22, 33)"), ("down, 2", "", "(22, -18)"), ("up, 3", "1", "(22, 33)")],
)
def test_two_processes_may_each_cache_another_kernel_of_one_factory(other, is_plain, expected, tmp_path):
    script = tmp_path / "script.py"
    script.write_text(FACTORY_SCRIPT.format(other=other))
    environment = environment_with_cache(tmp_path, ALLOCENV_PLAIN_NUMBA=is_plain)

    outputs = [run_python(script, name, environment=environment) for name in ("first", "second", "both")]

    assert outputs[-1] == expected
