"""The commands for hybrid storage: `evaluate`, `plan` and `data`."""

import json
import shutil

import numpy as np
import pytest

from allocenv.evaluation.files.result_files import read_results
from allocenv.problems.storage.readers import read_trace
from allocenv.problems.storage.readers.write import write_trace
from allocenv.problems.storage.simulator.devices import Device, write_device
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from tests.support.fio_output import fio_json
from tests.support.storage_traces import trace_of

FLASH = Device("flash", 80, 25, 7.3, 8.0, read_sigma=0.3, write_sigma=0.6)
M_WRITE_NS = 37_000
QUICK = ("--against", "slow_only,lru,lru_p05")


def write_skewed_trace(path, n_requests):
    """Write requests of one page each, to ten pages. Half of the requests are for the first page."""
    rng = np.random.default_rng(0)
    pages = np.where(rng.random(n_requests) < 0.5, 0, rng.integers(1, 10, n_requests))
    is_write = rng.random(n_requests) < 0.5

    times_ns = np.arange(n_requests) * 10**6
    write_trace(
        Trace.from_bytes("t", times_ns, pages * PAGE_BYTES, np.full(n_requests, PAGE_BYTES), is_write), path, "msr"
    )
    return path


def write_overloading_trace(path, n_requests):
    """Write distinct pages twice as fast as the device M can, even if the pages are moved there later."""
    pages = np.random.default_rng(0).permutation(n_requests)
    times_ns = np.arange(n_requests) * (M_WRITE_NS // 2)

    sizes = np.full(n_requests, PAGE_BYTES)
    write_trace(
        Trace.from_bytes("t", times_ns, 2 * pages * PAGE_BYTES, sizes, np.ones(n_requests, np.bool_)), path, "msr"
    )


@pytest.fixture
def trace(tmp_path):
    return write_skewed_trace(tmp_path / "t.csv", 400)


def run_evaluation(cli, trace, *arguments):
    """Return the output of a successful evaluation, with single spaces."""
    shutil.rmtree("figures", ignore_errors=True)  # an evaluation is never replaced
    status, out, err = cli("evaluate", "storage", "--instances", trace, "--out", "figures", *QUICK, *arguments)
    assert status == 0, err

    return " ".join((out + err).split())


@pytest.mark.slow
def test_an_evaluation_names_its_rules_and_writes_what_it_shows(cli, trace, tmp_path):
    assert "can hold 10% of the data, in front of a SATA SSD (M)." in run_evaluation(cli, trace)

    out = run_evaluation(cli, trace, "--seeds", 2, "--details")
    assert "Requests arrive one at a time" in out
    assert "A request waits for the page moves that it causes" in out
    assert "excludes the policy's own computing time." in out
    assert "Measured: the last 200 of 400 requests of t." in (tmp_path / "figures" / "table.md").read_text("utf-8")
    assert "too few for reliable results" in out

    folder = tmp_path / "figures"
    assert {"latency.png", "rows.csv", "results.json", "table.md"} <= {path.name for path in folder.iterdir()}
    assert "(accounting=charged)" in (folder / "table.md").read_text("utf-8")

    slow_only = read_results(folder).rows[0]
    assert slow_only.metrics["mean_latency_us"] == 37
    assert slow_only.metrics["promoted"] == 0
    assert slow_only.objective == 3.7

    assert cli("compare", "figures", "--html", "page.html")[0] == 0

    page = (tmp_path / "page.html").read_text("utf-8")
    assert "Latency over t" in page
    assert "data:image/png;base64," in page


@pytest.mark.slow
def test_a_trace_that_overloads_the_devices_says_so(cli, trace):
    assert "overloads a device" not in run_evaluation(cli, trace, "--set", "loop=open")
    write_trace(trace_of(np.arange(400), time_us=10 * np.arange(400)), trace, "msr")
    assert "t overloads a device under slow_only" in run_evaluation(cli, trace, "--set", "loop=open")


@pytest.mark.slow
def test_a_burst_that_overloads_a_disk_gets_a_caution_although_the_mean_load_is_low(cli, trace):
    settings = ("--set", "loop=open", "--set", "devices=H,L")
    pages = np.random.default_rng(0).integers(10**7, size=400)

    write_trace(trace_of(pages, time_us=100_000 * np.arange(400)), trace, "msr")
    assert "Caution: on t" not in run_evaluation(cli, trace, *settings)

    write_trace(trace_of(pages, time_us=10_000_000 * (np.arange(400) // 100)), trace, "msr")
    assert "bursts overload a device" in run_evaluation(cli, trace, *settings)


@pytest.mark.slow
def test_a_device_that_is_slow_even_when_idle_is_not_taken_for_overloaded(cli, trace, tmp_path):
    archive = tmp_path / "archive.json"
    write_device(Device("archive", read_us=300_000, write_us=300_000, read_page_us=10, write_page_us=10), archive)
    write_trace(trace_of(np.arange(400), time_us=10_000_000 * np.arange(400)), trace, "msr")

    assert "overload" not in run_evaluation(cli, trace, "--set", "loop=open", "--set", f"devices=H,{archive}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "devices", "is_left_out"),
    [("migration", "H,L", True), ("migration", "H,M", False), ("placement", "H,L", False)],
)
def test_the_agent_for_migration_is_left_out_with_a_hard_disk(cli, trace, mode, devices, is_left_out):
    out = run_evaluation(cli, trace, "--set", f"mode={mode}", "--set", f"devices={devices}", "--against", "main")
    assert ("--against main,migration adds it" in out) == is_left_out
    assert ("pretrained" in out.partition("Parameters:")[0]) == (not is_left_out)


def test_a_folder_without_traces_is_refused(fails, tmp_path):
    (tmp_path / "traces").mkdir()

    assert "has no data files" in fails("evaluate", "storage", "--instances", "traces", *QUICK)


def test_the_plan_has_a_setting_and_commands_for_each_stack(cli, tmp_path):
    trace = write_skewed_trace(tmp_path / "t.csv", 1000)
    status, out, err = cli("plan", "storage", "--input", trace, "--fast", 0.2, "--out", "advice")

    assert status == 0
    assert err == ""

    plan = json.loads((tmp_path / "advice" / "plan.json").read_text())
    assert list(plan["stacks"]) == ["opencas", "bcache", "lvm"]
    for advice in plan["stacks"].values():
        assert advice["latency"]["usual"] <= min(advice["off"]["usual"], advice["default"]["usual"])
        assert advice["commands"]
        assert all(command in out for command in advice["commands"])

    assert "ZFS L2ARC: not simulated" in out
    assert out.splitlines()[-2].startswith("Recommended: ")
    assert "H, 10 us a page, caches 20% of the touched data (8 KiB); slow device M, 37 us." in " ".join(out.split())
    assert max(len(line) for line in out.splitlines() if not line.startswith(("  ", "Written"))) <= 100


@pytest.mark.slow
def test_a_capacity_may_be_a_size(cli, trace, tmp_path):
    assert "(H) can hold 100 GB" in run_evaluation(cli, trace, "--set", "shares=100GB")
    assert read_results(tmp_path / "figures").rows[1].metrics["on_fastest"] == 1  # lru has room for all ten pages

    status, out, _ = cli("plan", "storage", "--input", trace, "--stack", "lvm", "--fast", "8KiB", "--out", "advice")
    assert status == 0
    assert "caches 20% of the touched data (8 KiB)" in " ".join(out.split())


@pytest.mark.slow
def test_a_policy_that_moves_more_than_the_devices_can_do_is_named(cli, tmp_path):
    write_overloading_trace(tmp_path / "w.csv", 600)

    for moves in ("charged", "background"):
        out = run_evaluation(cli, tmp_path / "w.csv", "--set", "loop=open", "--set", f"accounting={moves}")
        assert "w overloads a device under slow_only, lru, lru_p05: it needs up to 2.0 times" in out


def test_under_overload_only_a_large_cache_is_advised_and_with_a_caution(cli, tmp_path):
    write_overloading_trace(tmp_path / "w.csv", 1000)

    for size, setting, text in (
        ("0.1", None, "M needs 2.0 times as long for the requests as they take to arrive"),
        ("1GB", "as created", "Caution: M alone cannot keep up"),
    ):
        options = ("--stack", "lvm", "--loop", "open", "--fast", size, "--out", "advice")
        status, out, _ = cli("plan", "storage", "--input", tmp_path / "w.csv", *options)
        advice = json.loads((tmp_path / "advice" / "plan.json").read_text())["stacks"]["lvm"]
        assert status == 0
        assert advice["setting"] == setting
        assert bool(advice["commands"]) == (setting is not None)
        assert text in " ".join(out.split())


def test_limits_of_the_devices_are_named_where_they_are_exceeded(cli, tmp_path):
    """1,000 writes of 128 KiB. M needs 285 us for each, and H is rated for 130 MB/s."""

    def limits(interval_ns, size):
        index = np.arange(1000)
        writes = Trace.from_bytes(
            "t", index * interval_ns, index % 10 * 2**18, np.full(1000, 2**17), np.ones(1000, np.bool_)
        )
        write_trace(writes, tmp_path / "w.csv", "msr")
        options = ("--stack", "lvm", "--loop", "closed", "--fast", size, "--out", "advice")
        out = " ".join(cli("plan", "storage", "--input", "w.csv", *options)[1].split())
        sentences = json.loads((tmp_path / "advice" / "plan.json").read_text())["exceeded_limits"]

        assert all(sentence in out for sentence in sentences)

        return sentences

    assert limits(2_000_000, "100GB") == []

    size, load, wear = limits(200_000, "500GB")
    assert "500 GB does not fit on H (375 GB)" in size
    assert "M alone needs 1.4 times" in load
    assert "151.0 drive writes per day, rated for 30" in wear


def test_a_short_trace_gives_figures_but_no_advice(cli, trace, tmp_path):
    status, out, _ = cli("plan", "storage", "--input", trace, "--stack", "lvm", "--out", "advice")
    advice = json.loads((tmp_path / "advice" / "plan.json").read_text())["stacks"]["lvm"]

    assert status == 0
    assert advice["setting"] is None
    assert advice["commands"] == []
    assert f"{advice['off']['usual']:.1f}" in out
    assert "No recommendation: 400 requests are too few" in out
    assert "lvconvert" not in out


def test_advice_may_be_asked_for_one_stack(cli, trace, tmp_path):
    status, out, _ = cli("plan", "storage", "--input", trace, "--stack", "bcache", "--out", "advice")
    assert status == 0
    assert "Open CAS" not in out
    assert list(json.loads((tmp_path / "advice" / "plan.json").read_text())["stacks"]) == ["bcache"]


def test_any_columns_can_be_named(cli, fails, tmp_path):
    (tmp_path / "t.csv").write_text(",time_s,op,lba,len\n0,0.5,R,8,16\n1,1.5,W,24,8\n")
    assert "--columns -,time:s,op,offset:512,size:512" in fails("data", "statistics", "t.csv")

    status, out, _ = cli("data", "statistics", "t.csv", "--columns", "-,time:s,op,offset:512,size:512")
    assert status == 0
    assert "Read 2 requests as columns" in out


def test_a_badly_fitting_device_is_written_only_with_force(cli, fails, tmp_path):
    data = json.loads(fio_json(FLASH, n=100))
    data["jobs"].append(json.loads(json.dumps(data["jobs"][0])))
    data["jobs"][-1]["read"]["clat_ns"]["mean"] *= 50
    (tmp_path / "fio.json").write_text(json.dumps(data))

    assert "d.json was not written" in fails("data", "fit-device", "fio.json", "--out", "d.json")
    assert cli("data", "fit-device", "fio.json", "--out", "d.json", "--force")[0] == 0
    assert (tmp_path / "d.json").exists()


def test_a_fio_job_file_is_printed_if_the_measurements_are_unusable(cli, tmp_path):
    (tmp_path / "fio.json").write_text(fio_json(FLASH, modes=("randrw",), n=100))
    status, out, err = cli("data", "fit-device", "fio.json", "--out", "d.json")

    assert status == 2
    assert "mixes reads and writes" in err
    assert "[read-4k]\nrw=randread\nbs=4k\n" in out


def test_a_fitted_device_can_be_evaluated_on(cli, trace, tmp_path):
    (tmp_path / "fio.json").write_text(fio_json(FLASH, sizes=(4, 64), n=2000))
    status, out, err = cli("data", "fit-device", "fio.json", "--out", "flash.json", "--dwpd", 1)

    assert status == 0
    assert err == ""
    assert "Largest error: mean" in out

    out = run_evaluation(cli, trace, "--set", "devices=H,flash.json")
    assert "(H) can hold 10% of the data, in front of the device flash" in " ".join(out.split())


def test_a_synthetic_trace_is_converted_and_described(cli, tmp_path):
    options = ("--like", "prxy_0", "--requests", 300, "--format", "msr")
    assert cli("data", "generate", "storage", "--out", "made.csv.gz", *options)[0] == 0

    status, out, err = cli("data", "convert", "made.csv.gz", "made.oracleGeneral", "--to", "oracle_general")
    assert status == 0
    assert err == ""
    assert "cannot hold it: times below 1 s, writes" in out

    before = read_trace(tmp_path / "made.csv.gz")
    after = read_trace(tmp_path / "made.oracleGeneral")
    np.testing.assert_array_equal(before.requests.first_page, after.requests.first_page)
    status, out, _ = cli("data", "statistics", "made.oracleGeneral")

    assert status == 0
    assert f"{len(before)}" in out


@pytest.mark.slow
def test_invalid_lines_are_skipped_only_on_request_and_are_counted(cli, fails, trace, caplog):
    trace.write_text(trace.read_text().replace("Read", "Raed", 1))
    assert "t.csv: line" in fails("evaluate", "storage", "--instances", trace, *QUICK)
    assert (
        "Skipped 1 invalid line or record; first error: "
        in run_evaluation(cli, trace, "--set", "skip_bad=true") + caplog.text
    )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--against", "lruu"), "did you mean `lru`?"),
        (("--against", "no_prefetch"), "no_prefetch cannot play where loop is closed, but it can where loop is open"),
        (("--set", "devices=H,missing.json"), "missing.json: there is no such file"),
        (("--set", "shares=100"), "or sizes such as 100GB or 64GiB; got '100"),
        (("--set", "loop=knot"), "Expected loop"),
        (("--set", "format=odd"), "format: found 'odd'"),
        (("--set", "max_requests=20"), "too short to split"),
    ],
)
def test_an_evaluation_that_cannot_be_made_is_one_line_and_no_file(fails, trace, arguments, message):
    assert message in fails("evaluate", "storage", "--instances", trace, *QUICK, *arguments)


def test_a_missing_trace_is_reported_with_the_folder_that_was_searched(fails):
    assert "nowhere: there is no such file in" in fails("evaluate", "storage", "--instances", "nowhere", *QUICK)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("plan", "storage", "--input", "t.csv", "--stack", "magic"), "--stack: expected names among opencas"),
        (("plan", "storage", "--input", "t.csv", "--out", "t.csv"), "--out: expected a folder"),
        (("data", "generate", "storage", "--out", "x", "--like", "magic"), "--like: expected one of hm_1"),
        (("data", "generate", "storage", "--out", "x", "--format", "odd"), "--format: expected one of"),
        (("data", "convert", "t.csv", "x", "--to", "odd"), "--to: expected one of"),
        (("data", "statistics", "nowhere"), "nowhere: there is no such file"),
        (("data", "fit-device", "t.csv", "--out", "x.json"), "t.csv: content"),
        (("data", "fit-device", "t.csv", "--out", "x"), "--out: expected a .json file"),
    ],
)
def test_invalid_options_give_one_line_and_no_file(fails, trace, words, message):
    assert message in fails(*words)


def test_a_trace_without_a_clock_has_no_idle_time(fails, tmp_path):
    (tmp_path / "untimed.csv").write_text("op,offset_bytes,size_bytes\n" + "R,0,4096\n" * 200)
    assert "idle time is unknown" in fails("evaluate", "storage", "--instances", "untimed.csv", "--set", "loop=open")


def test_list_names_policies_traces_and_devices(cli):
    status, out, _ = cli("list", "storage")
    assert status == 0
    for name in ("oracle_cost_aware", "like_cloudphysics_writes", "L_SSD"):
        assert name in out


@pytest.mark.slow
def test_training_on_a_file_reports_its_skipped_lines_once(cli, caplog, tmp_path):
    file = tmp_path / "broken.csv"
    write_skewed_trace(file, 600)
    file.write_text(file.read_text() + "garbage,x\n")

    settings = ("skip_bad=true", "train.figures=false", "train.n_envs=2", "agent_params.n_steps=8")
    status, out, err = cli("train", "storage", "--input", file, "--steps", 16, *(f"--set={text}" for text in settings))

    assert status == 0, err
    assert (out + err + caplog.text).count("Skipped 1 invalid") == 1
