"""The exported policy: the same in C, NumPy and the simulator, free of libraries, and worth its place."""

import subprocess
from pathlib import Path

import numpy as np
import pytest
import typer

from allocenv.cli.problems.storage import export_command
from allocenv.evaluation.runner import compare
from allocenv.problems.storage.evaluation import choose_policies, compare_policies
from allocenv.problems.storage.export.c_header import render_header
from allocenv.problems.storage.export.policy import (
    ExportedReplayer,
    PlacementPolicy,
    choose_devices,
    load_policy,
    quantise,
    save_policy,
)
from allocenv.problems.storage.export.training import train_placement
from allocenv.problems.storage.readers.write import write_trace
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.solvers.binned_features import count_bin, harmonia_bin_counts, size_bin
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace
from allocenv.utils.errors import InputError
from tests.support.storage_header import FLAGS, chosen_in_c, find_compiler, run_c

needs_compiler = pytest.mark.skipif(find_compiler() is None, reason="needs a C compiler: cc, gcc or clang")


def random_scores(devices=2, seed=0, scale=1.0):
    """Scores [D - 1, F + 1] of all features, both devices and others chosen about as often."""
    scores = scale * np.random.default_rng(seed).normal(0, 1, (devices - 1, 8))
    scores[:, -1] = -scores[:, :-1].sum(1) / 2
    return scores


def random_policy(devices=2, seed=0, scale=1.0):
    return quantise(random_scores(devices, seed, scale))


def random_states(devices, n, seed=0):
    """Random bins [n, F]."""
    levels = harmonia_bin_counts(devices)
    return np.random.default_rng(seed).integers(0, levels, (n, len(levels))).astype(np.uint8)


def toy_trace(n=3000):
    """Half the requests go to 20 hot pages, half are writes."""
    rng = np.random.default_rng(0)
    pages = np.where(rng.random(n) < 0.5, rng.integers(0, 20, n), rng.integers(20, 2000, n))
    return Trace.from_bytes("toy", None, pages * 4096, np.full(n, 4096), rng.random(n) < 0.5)


@pytest.mark.parametrize("scale", [1e-6, 1.0, 1e9])
@pytest.mark.parametrize("devices", [2, 4, 8])
def test_whole_numbers_choose_as_the_scores_do(devices, scale):
    scores, states = random_scores(devices, scale=scale), random_states(devices, 100_000)
    exact = states / (harmonia_bin_counts(devices) - 1) @ scores[:, :-1].T + scores[:, -1]
    found = choose_devices(quantise(scores), states)
    assert (found == np.pad(exact, ((0, 0), (1, 0))).argmax(1)).mean() >= 0.9999
    assert len(np.unique(found)) > 1


def test_scores_fit_32_bits():
    for row in ([1.0] * 8, [1.0] * 7 + [1e9], [1e9] * 7 + [1.0], [0.0] * 8):
        policy = quantise(np.array([row]))
        most = np.abs(policy.weights.astype(np.int64)) @ (harmonia_bin_counts(2) - 1) + np.abs(
            policy.bias.astype(np.int64)
        )
        assert most.max() < 2**31


@needs_compiler
@pytest.mark.parametrize("devices", [2, 3, 8])
def test_c_and_numpy_are_equal_in_every_state(devices, tmp_path):
    policy, states = random_policy(devices), random_states(devices, 1_000_000, seed=1)
    expected = choose_devices(policy, states)
    np.testing.assert_array_equal(chosen_in_c(render_header(policy), states, tmp_path), expected)


def test_the_simulator_sends_writes_where_the_policy_says_and_reads_only_up():
    """With scores on the type alone: writes to device 1 of 3, reads to device 2, which moves none."""
    weights = np.zeros((2, 7), np.int32)
    weights[0, 0], weights[1, 0] = 4, -4
    run = Simulation(toy_trace(), system := System.from_names("H&M&L_SSD", shares=(0.5, 1.0)))
    run.run(ExportedReplayer(PlacementPolicy(weights, np.array([1, 2], np.int32)), system))
    first, write = run.trace.requests.first_page, run.trace.requests.is_write
    written = np.isin(np.arange(run.trace.n_pages), first[write])
    np.testing.assert_array_equal(run.state.alloc.bin_of[0], np.where(written, 1, 2))


def test_an_exported_policy_is_evaluated_by_its_file_name(tmp_path):
    trace, system = toy_trace(), System.from_names("H&M")
    save_policy(train_placement(trace, system), tmp_path / "place.json")
    policies = choose_policies(f"{tmp_path / 'place.json'},slow_only")
    exported, slow = compare(compare_policies(trace, system, policies)).rows
    assert exported.objective < slow.objective
    assert exported.objective == compare(compare_policies(trace, system, policies)).rows[0].objective
    with pytest.raises(ValueError, match="Expected a policy for 3 devices, got one for 2"):
        compare(compare_policies(trace, System.from_names("H&M&L"), policies))


def test_equal_scores_go_to_the_faster_device():
    states, nothing = random_states(3, 100), np.zeros((2, 7), np.int32)
    assert not choose_devices(PlacementPolicy(nothing, np.zeros(2, np.int32)), states).any()
    assert (choose_devices(PlacementPolicy(nothing, np.ones(2, np.int32)), states) == 1).all()


def object_symbols(header, folder):
    """What a program that uses every public function needs from elsewhere."""
    (folder / "placement.h").write_text(header)
    source = folder / "use.c"
    source.write_text(
        '#include "placement.h"\n'
        "int use(const uint8_t *bins, uint32_t now) {\n"
        "    placement_tier tier = placement_tier_of(1000);\n"
        "    placement_page page = placement_refreshed(placement_touched(placement_new_page(1), now), now);\n"
        "    page = placement_moved(page, placement_place(&tier, 5, now, page, 8, 1), now);\n"
        "    return placement_choose(bins) + placement_is_new(page) + placement_device(page);\n"
        "}\n"
    )
    compiler = find_compiler()
    subprocess.run([compiler, *FLAGS, "-c", "-o", str(folder / "use.o"), str(source)], check=True)
    output = subprocess.run(["nm", "-u", str(folder / "use.o")], capture_output=True, text=True, check=True)
    return output.stdout.split()


@needs_compiler
def test_a_kernel_needs_only_its_own_types(tmp_path):
    """Compiled with no header but a kernel's `linux/types.h`."""
    (tmp_path / "linux").mkdir()
    kinds = {"int": ("short", "int", "long long"), "uint": ("unsigned short", "unsigned", "unsigned long long")}
    lines = [
        f"typedef {c} {name}{bits}_t;" for name, cs in kinds.items() for c, bits in zip(cs, (16, 32, 64), strict=True)
    ]
    (tmp_path / "linux" / "types.h").write_text("\n".join([*lines, "typedef unsigned char uint8_t;", ""]))
    (tmp_path / "use.c").write_text(render_header(random_policy()))
    command = [find_compiler(), *FLAGS, "-Wno-unused-function", "-nostdinc", "-D__KERNEL__", "-I", str(tmp_path)]
    subprocess.run([*command, "-c", "-o", str(tmp_path / "use.o"), str(tmp_path / "use.c")], check=True)


@needs_compiler
def test_the_header_needs_no_library(tmp_path):
    assert object_symbols(render_header(random_policy()), tmp_path) in ([], ["U", "_GLOBAL_OFFSET_TABLE_"])


def test_the_header_holds_no_floating_point():
    header = render_header(random_policy(), "tiny", "a */ trace \\ with ??/ tricks")
    code = header[header.index("#ifndef") :]
    assert "float" not in code
    assert "double" not in code
    assert "tiny_place" in header
    assert header.count("*/") == header.count("/*")


BINS_PROGRAM = r"""
#include <stdio.h>
#include "placement.h"
int main(void) {
    uint32_t v, capacity, now = 4194304 - 5;  /* stamps wrap in between */
    for (v = 0; v < 200000; v++)
        printf("%u %u\n", (unsigned)placement_long_bin(v), (unsigned)placement_size_bin(v + 1));
    for (capacity = 1; capacity < 40; capacity++) {
        placement_tier tier = placement_tier_of(capacity);
        for (v = 0; v <= capacity; v++)
            printf("%u 0\n", (unsigned)placement_free_bin(&tier, v));
    }
    {
        placement_page page = placement_new_page(3);
        page = placement_touched(page, now);
        page = placement_moved(page, 1, now + 2);
        page = placement_moved(page, 1, now + 3);  /* lies there already */
        page = placement_touched(page, now + 7);
        printf("%d %u\n", placement_device(page), (unsigned)placement_count(page));
        printf("%u %u\n", (unsigned)placement_since_access(page, now + 10),
               (unsigned)placement_since_move(page, now + 10));
        page = placement_refreshed(page, now + 2000000);
        printf("%u %u\n", (unsigned)placement_was_moved(page),
               (unsigned)placement_since_access(page, now + 2000000));
        page = placement_refreshed(page, now + 4000000);
        printf("%u 0\n", (unsigned)(placement_since_access(page, now + 4190000) > 114688));
    }
    return 0;
}
"""


@needs_compiler
def test_bins_and_metadata_in_c_are_those_of_the_simulator(tmp_path):
    output = run_c(render_header(random_policy(4)), BINS_PROGRAM, tmp_path).split()
    pairs = [[int(a), int(b)] for a, b in zip(output[::2], output[1::2], strict=True)]
    some = [*range(200), *range(200, 200_000, 97), *range(114_600, 114_800)]
    assert [pairs[v] for v in some] == [[count_bin(v), size_bin(v + 1)] for v in some]
    shares = [min(8 * v // capacity, 7) for capacity in range(1, 40) for v in range(capacity + 1)]
    assert [first for first, _ in pairs[200_000:-4]] == shares
    # last access 3 requests ago, move 8; the move is forgotten after 2**20, the access is not: 2,000,000 - 7
    assert pairs[-4:] == [[1, 2], [3, 8], [0, 1_999_993], [1, 0]]


def test_what_was_learnt_is_saved_and_read_back(tmp_path):
    trace, system = toy_trace(), System.from_names("H&M&L_SSD")
    policy = train_placement(trace, system, seed=3)
    save_policy(policy, tmp_path / "a.json")
    for saved, again, array in zip(
        load_policy(tmp_path / "a.json"), train_placement(trace, system, seed=3), policy, strict=True
    ):
        np.testing.assert_array_equal(saved, array)
        np.testing.assert_array_equal(again, array)


def test_a_trace_too_short_to_learn_from_is_an_error():
    with pytest.raises(ValueError, match="at least 1000 requests to learn from, got 500"):
        train_placement(toy_trace(500), System.from_names("H&M"))


ONE = "[[1, 2, 3, 4, 5, 6, 7]]"


@pytest.mark.parametrize(
    "content",
    [
        "",
        "hello",
        "[]",
        "[" * 100_000,
        '{"weights": [[1]], "bias": [1]}',
        f'{{"weights": {ONE}}}',
        f'{{"weights": {ONE}, "bias": [1, 2]}}',
        f'{{"weights": {ONE}, "bias": [0.5]}}',
        f'{{"weights": {ONE}, "bias": ["1"]}}',
        f'{{"weights": {ONE}, "bias": [{2**40}]}}',
        f'{{"weights": {ONE}, "bias": [{2**80}]}}',
        '{"weights": [[1], [1, 2]], "bias": [1]}',
    ],
)
def test_files_that_are_no_policy_are_clear_errors(tmp_path, content):
    (tmp_path / "a.json").write_text(content)
    with pytest.raises(InputError, match=r"a policy that|numbers up to"):
        load_policy(tmp_path / "a.json")


def test_a_name_that_is_no_c_identifier_is_an_error():
    with pytest.raises(ValueError, match="up to 31 letters"):
        render_header(random_policy(), "my policy")


@pytest.fixture
def export(tmp_path, monkeypatch, capsys):
    """Call the command as the command line mounts it; what it printed."""
    monkeypatch.chdir(tmp_path)
    app = typer.Typer()
    app.command("storage")(export_command)

    @app.callback()
    def group() -> None:
        """With a callback, Typer keeps the only command as a subcommand."""

    def call(*arguments):
        app(["storage", *arguments], standalone_mode=False)
        return capsys.readouterr().out

    return call


def test_the_command_writes_the_header_and_reads_its_weights_again(export):
    save_policy(random_policy(), "weights.json")
    output = export("--weights", "weights.json", "--out", "o", "--name", "tier")
    assert (Path("o") / "tier.h").read_text().startswith("/* tier.h")
    assert f"{(Path('o') / 'tier.h').stat().st_size:,} bytes" in output
    assert sorted(path.name for path in Path("o").iterdir()) == ["tier.h"]


@pytest.fixture
def toy():
    """A trace that a policy gains on."""
    write_trace(toy_trace(6000), "toy.csv", "msr")
    return "toy.csv"


def test_the_command_trains_on_a_trace_and_tells_the_latency_first(export, toy):
    output = export("--trace", toy, "--devices", "H,M", "--out", "o")
    assert sorted(path.name for path in Path("o").iterdir()) == ["placement.h", "placement.json"]
    header = (Path("o") / "placement.h").read_text()
    assert "the first half of toy, 6000 requests; H&M, moves charged; H 0.6172 MiB; seed 0" in header
    assert output.index("Mean latency") < output.index("Written")


def test_a_policy_that_loses_is_written_only_when_told_to(export, toy):
    always = np.zeros((1, 8))
    always[0, -1] = -1.0  # every request to the fastest device, which has room for a tenth of the pages
    save_policy(quantise(always), "always.json")
    wanted = ("--weights", "always.json", "--trace", toy, "--out", "o")
    with pytest.raises(ValueError, match="Nothing was written: a simpler rule"):
        export(*wanted)
    assert not Path("o").exists()
    assert "Mean latency" in export(*wanted, "--force")
    assert [path.name for path in Path("o").iterdir()] == ["placement.h"]


def test_a_policy_is_trained_and_evaluated_for_the_capacity_that_is_asked_for(export, toy):
    assert "Capacities: H 0.07812 MiB" in export("--trace", toy, "--fast", "80KiB", "--out", "o", "--force")
    assert "H 0.07812 MiB" in (Path("o") / "placement.h").read_text()


def test_where_nothing_comes_again_no_policy_is_written(export):
    pages = np.random.default_rng(0).permutation(4000)
    write_trace(
        Trace.from_bytes("once", None, pages * 8192, np.full(4000, 4096), np.zeros(4000, bool)), "once.csv", "msr"
    )
    with pytest.raises(ValueError, match="Nothing was written"):
        export("--trace", "once.csv", "--out", "o")


@pytest.mark.parametrize(
    ("arguments", "output"),
    [
        ([], "either --trace"),
        (["--weights", "none.json"], "No such file"),
        (["--weights", "none.json", "--name", "../up"], "up to 31 letters"),
        (["--trace", "nothing"], "Expected a trace file or one of"),
    ],
)
def test_wrong_options_write_nothing(export, arguments, output):
    with pytest.raises(ValueError, match=output):
        export(*arguments)
    assert not list(Path().iterdir())
