"""The exported headers: they compile cleanly, act like the policies that they hold, and are written only if useful."""

import shutil
import subprocess

import numpy as np
import pytest

from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.readers.write import write_trace
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.solvers import registry
from allocenv.tools.storage.export.c_header import POLICIES, render_header
from allocenv.tools.storage.export.compiled import CompiledHeader
from allocenv.tools.storage.export.exporter import choose_header
from tests.support.storage_traces import trace_of

pytestmark = pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")

STRICT_FLAGS = ("-std=c99", "-Wall", "-Wextra", "-Wshadow", "-pedantic", "-Werror", "-ffreestanding", "-fsyntax-only")


@pytest.mark.parametrize("policy", POLICIES)
def test_two_headers_with_different_names_compile_together_without_warnings(policy, tmp_path):
    rules = Storage().system.rules(trace_of([0, 1]))
    for name in ("one", "other"):
        (tmp_path / f"{name}.h").write_text(render_header(policy, rules, name, origin="ends */ a comment"))

    (tmp_path / "main.c").write_text('#include "one.h"\n#include "other.h"\nstruct one first;\nstruct other second;\n')
    subprocess.run(["cc", *STRICT_FLAGS, "main.c"], cwd=tmp_path, check=True)


@pytest.mark.parametrize("devices", ["H,M", "H,L_SSD"])
@pytest.mark.parametrize("policy", ["admission", "frequency"])
def test_integer_arithmetic_comes_close_to_the_simulated_policy(policy, devices):
    trace = find_trace("src1_0")
    system = Storage(devices=devices).system

    compiled = measure_second_half(trace, system, CompiledHeader(policy, trace, system))
    simulated = measure_second_half(trace, system, registry.POLICIES[policy].make(trace, system, 0))

    assert compiled.mean == pytest.approx(simulated.mean, rel=0.05)


def test_the_first_half_chooses_the_policy():
    export = choose_header(Storage(), find_trace("usr_0"))
    costs_us = export.first_half_costs_us

    assert costs_us.keys() == set(POLICIES)
    assert costs_us[export.policy] < max(costs_us.values())
    assert export.beats_slow_only


def test_the_command_writes_a_header_that_gains(cli, tmp_path):
    status, out, _ = cli("export", "storage", "--input", "usr_0", "--name", "cache", "--out", "made")
    assert status == 0
    assert "compiled" in out
    assert "plus 16 for each page" in " ".join(out.split())
    assert "cache_place(struct cache *tier" in (tmp_path / "made" / "cache.h").read_text()


def test_a_header_for_three_devices_says_that_it_manages_only_the_first(cli, tmp_path):
    _, out, _ = cli("export", "storage", "--input", "usr_0", "--devices", "H,M,L_SSD", "--out", "made")
    assert "only decides which pages are on H" in out
    assert "Caution" in (tmp_path / "made" / "tier.h").read_text()


def test_a_header_that_gains_nothing_is_withheld(cli, tmp_path):
    write_trace(trace_of(2 * np.arange(400), time_us=np.arange(400)), tmp_path / "scan.csv", "msr")
    status, _, err = cli("export", "storage", "--input", "scan.csv", "--out", "made")

    assert status != 0
    assert "Nothing was written" in err
    assert not (tmp_path / "made" / "tier.h").exists()


def test_bad_input_is_one_line(fails, monkeypatch):
    assert "begins with a letter" in fails("export", "storage", "--input", "usr_0", "--name", "1st")

    monkeypatch.setenv("CC", "no-such-compiler")
    assert "Expected a C compiler" in fails("export", "storage", "--input", "usr_0")
