"""Hostile names go through every reader and into every file that we write. Each must arrive as text, or be refused.

Every file is checked with the kind of program that would open it: a CSV parser, bash, a Markdown or an XML parser.
"""

import csv
import io
import json
import re
import subprocess
from itertools import pairwise
from pathlib import Path
from tempfile import mkdtemp
from xml.etree import ElementTree

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from markdown_it import MarkdownIt
from matplotlib.figure import Figure
from matplotlib.lines import Line2D

import allocenv
from allocenv.evaluation.files.result_files import read_results
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.output.export import export_commands
from allocenv.tools.vm.output.files import read_plan, write_plan
from allocenv.tools.vm.plan.document import Move, Plan
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.utils.display.escaping import chart_text, latex_text, markdown_text, spreadsheet_csv
from allocenv.utils.display.plotting import to_png
from allocenv.utils.errors import printable
from tests.support.own_files import copy_own_files
from tests.support.paths import DATA

FORMULA = "=cmd|' /C calc'!A0"
SHELL = "$(touch hacked)`touch hacked`;touch hacked;'\"*"
MARKUP = r"$x_1_2$|<script>[a](b)[/]\input{x}&"
CONTROL = "\x1b]0;title\x07\r\n=1+1"
FRAGMENTS = [FORMULA, SHELL, MARKUP, CONTROL, "--all", "../", "*/", "\ud800", "é中", *"+-@_$\\`~^%#,;\t\r\n\0 a1"]

names = st.lists(st.sampled_from(FRAGMENTS) | st.text(max_size=2), min_size=1, max_size=4).map("".join).filter(bool)
WORST_NAME = FORMULA + SHELL + MARKUP

#: For each format of a snapshot: its file or folder, and names in it of VMs that can move and of their machines.
SNAPSHOTS = {
    "bytedance.json": ("pm_0", "pm_1"),
    "kubernetes.json": ("node-a", "node-b"),
    "openb": ("p0", "p1", "n0", "n1"),
    "openstack": ("web-1", "web-2"),
    "proxmox": ("pve1", "pve2"),
    "rvtools": ("web", "esx1"),
    "table": ("a", "b"),
}


def examples(n):
    """Run a test with the names that do the most harm, and with n more. Its fixtures are shared between them."""

    def decorate(test):
        test = example(name=WORST_NAME)(example(name=f"--all{CONTROL}")(given(name=names)(test)))
        return settings(max_examples=n, suppress_health_check=list(HealthCheck))(test)

    return decorate


@pytest.fixture
def folder(tmp_path):
    """Return a function that makes a new folder, one for each example."""
    return lambda: Path(mkdtemp(dir=tmp_path))


def read_csv(text, separator=","):
    return list(csv.reader(io.StringIO(text.removeprefix("\ufeff"), newline=""), delimiter=separator, strict=True))


def write_csv(file, rows):
    text = io.StringIO()
    csv.writer(text).writerows([str(cell).replace("\0", "") for cell in row] for row in rows)
    file.write_bytes(text.getvalue().encode(errors="replace"))


def assert_no_formula(text):
    header, *rows = read_csv(text)
    assert all(len(row) == len(header) for row in rows)

    for cell in (cell for row in [header, *rows] for cell in row):
        if cell.lstrip().startswith(tuple("=+-@")):
            float(cell.replace(",", "."))  # only a number may begin like this


def assert_safe(out, *printed):
    """Check the files in a folder by their type, and the output for control characters."""
    assert not re.search("[\x00-\x08\x0b-\x1f\x7f-\x9f]", "".join(printed))

    for file in out.iterdir():
        if file.suffix == ".csv":
            assert_no_formula(file.read_bytes().decode())
        elif file.suffix == ".json":
            json.loads(file.read_bytes())


def run_or_refuse(cli, *command, out):
    """Run a command, which may refuse its input in one line. Return whether it has written its files."""
    status, stdout, stderr = cli(*command, "--out", out)
    if status == 2:
        assert stderr.removesuffix("\n").isprintable()
        return False

    assert_safe(out, stdout, stderr)
    return True


def markdown_cells(text):
    """Return the text of each cell of a table. Any emphasis, link, code or HTML in it is an error."""
    tokens = MarkdownIt().enable(["table", "strikethrough"]).parse(text)
    cells = [token for previous, token in pairwise(tokens) if previous.type == "td_open"]

    assert all(part.type == "text" for cell in cells for part in cell.children)
    return ["".join(part.content for part in cell.children) for cell in cells]


# --- Each kind of escaping ---


@pytest.mark.slow
@examples(100)
def test_a_name_is_text_in_a_spreadsheet_in_markdown_and_in_latex(name):
    text = spreadsheet_csv([["name", "size"], [name, -1.5]])
    assert_no_formula(text)
    assert read_csv(text)[1][0].removeprefix("'") == name.replace("\0", r"\x00").removeprefix("'")

    assert markdown_cells(f"| a | b |\n| - | - |\n| {markdown_text(name)} | 1 |") == [printable(name).strip(), "1"]

    without_escapes = re.sub(r"\\[%&_#${}]|\\text[a-z]+\{\}|^\{\}", "", latex_text(name))
    assert not re.search(r"[\\%&_#${}~^]", without_escapes)
    assert not latex_text(name).startswith(("[", "*"))


@examples(5)
def test_a_name_is_text_in_a_chart(name):
    figure = Figure(figsize=(1, 1))
    figure.legend(handles=[Line2D([], [], label=chart_text(name))])
    to_png(figure)

    (label,) = figure.legends[0].get_texts()
    assert label.get_text().replace(r"\$", "$").lstrip("\u200b") == printable(name)


# --- Plans for VMs ---


def renamed_snapshot(source, old_names, name, folder):
    """Copy a snapshot with the hostile name, and a digit, in place of each of the old names."""
    new_names = {old_name: f"{name}{index}" for index, old_name in enumerate(old_names)}

    for file in source.iterdir() if source.is_dir() else [source]:
        text = file.read_text()
        if file.suffix == ".csv":
            write_csv(folder / file.name, [[new_names.get(cell, cell) for cell in row] for row in read_csv(text)])
            continue

        for old_name, new_name in new_names.items():
            text = text.replace(json.dumps(old_name), json.dumps(new_name))
        (folder / file.name).write_text(text)
    return folder if source.is_dir() else folder / source.name


@pytest.mark.slow
@pytest.mark.parametrize("snapshot", SNAPSHOTS)
@examples(4)
def test_every_reader_of_snapshots(folder, snapshot, name):
    path = renamed_snapshot(DATA / "vm" / snapshot, SNAPSHOTS[snapshot], name, folder())
    try:
        cluster = read_cluster(path)
    except allocenv.UserError:
        assert name != WORST_NAME
        return

    machine = cluster.pm_ids[cluster.bin_of[cluster.can_move.argmax()]]
    plan = plan_snapshot(cluster, PlanRequest(drain_pms=[machine]), seconds=0.01).document
    out = folder()
    write_plan(plan, out)

    assert_safe(out)
    assert read_plan(out).moves == plan.moves


@pytest.mark.slow
@examples(2)
def test_the_files_of_plan_vm(cli, folder, name):
    snapshot = folder()
    write_csv(snapshot / "pms.csv", [["id", "cpu", "memory_gib"], [name, 8, 8], [f"{name}2", 8, 8]])
    write_csv(snapshot / "vms.csv", [["id", "pm", "cpu", "memory_gib"], [name, name, 1, 1], ["b", f"{name}2", 2, 2]])

    was_written = run_or_refuse(cli, "plan", "vm", "--input", snapshot, "--seconds", 0.01, out=folder())
    assert was_written or name != WORST_NAME


#: Stand-ins that print their arguments as if every migration succeeded.
CLIENTS = r"""
log() { printf '%s\0' "$@" $'\1' >>calls; }
virtctl() { log "$@"; }
pvesh() { log "$@"; }
openstack() { log "$@"; case "$*" in *task_state*) echo None;; *) printf %s "$TARGET";; esac; }
"""


@pytest.mark.posix("bash")
@pytest.mark.parametrize("style", ["openstack", "proxmox", "virtctl"])
@examples(10)
def test_a_name_is_one_argument_of_a_script_and_never_an_option(folder, style, name):
    name = printable(name).replace("/", "|")  # readers refuse the unprintable; a slash ends a pod's namespace
    plan = Plan("x", "empty", (0.0, 0.0), (Move(1, name, "from", (0,), name, (0,), {}, 0.0, f"{name}\n{SHELL}", 1),))
    work = folder()

    script = CLIENTS + export_commands(plan, style)
    done = subprocess.run(["bash", "-c", script], cwd=work, env={"TARGET": name}, capture_output=True, timeout=60)

    assert done.returncode == 0, done.stderr
    assert [file.name for file in work.iterdir()] == ["calls"]
    calls = [call.split("\0")[:-1] for call in (work / "calls").read_text().split("\1\0")[:-1]]
    assert any(name in call for call in calls)
    if name.startswith("-"):
        assert all(call[call.index(name) - 1] in ("--", "--target") for call in calls if name in call)


@examples(50)
def test_the_exports_for_kubernetes(name):
    plan = Plan("x", "empty", (0.0, 0.0), (Move(1, f"shop/{name}", "from", (0,), name, (0,), {}, 0.0, name, 1),))

    if not re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.-]*", name):
        with pytest.raises(allocenv.UserError, match="names that Kubernetes allows"):
            export_commands(plan, "kubectl")
    else:
        assert f"\nmove shop {name} from {name} " in export_commands(plan, "kubectl")


# --- The other commands ---


@pytest.mark.slow
@pytest.mark.parametrize("as_tables", [False, True])
@examples(1)
def test_the_files_of_plan_missions(cli, folder, as_tables, name):
    entities = [{"id": name, "x": 0}]
    tasks = [{"id": name, "x": 1, "notes": name, "deadline": 9}, {"id": f"{name}2", "x": 9, "notes": "", "deadline": 1}]
    source = folder()
    (source / "mission.json").write_text(json.dumps({"entities": entities, "tasks": tasks}))
    write_csv(source / "entities.csv", [entities[0].keys(), entities[0].values()])
    write_csv(source / "tasks.csv", [tasks[0].keys(), *(task.values() for task in tasks)])

    files = [source / "entities.csv", "--tasks", source / "tasks.csv"] if as_tables else [source / "mission.json"]
    was_written = run_or_refuse(cli, "plan", "missions", "--input", *files, "--seconds", 0.001, out=folder())
    assert was_written or name != WORST_NAME


@pytest.mark.slow
@pytest.mark.parametrize("file_name", ["history.csv", "history.jsonl"])
@examples(1)
def test_the_files_of_plan_budget(cli, folder, file_name, name):
    records = [{"prompt_id": prompt, "reward": reward} for prompt in (name, "b") for reward in (0, 1)]
    file = folder() / file_name
    if file.suffix == ".csv":
        write_csv(file, [records[0].keys(), *(record.values() for record in records)])
    else:
        file.write_text("\n".join(map(json.dumps, records)))

    was_written = run_or_refuse(cli, "plan", "budget", "--input", file, out=folder())
    assert was_written or name != WORST_NAME


@pytest.mark.slow
@examples(1)
def test_a_trace_with_a_hostile_file_name(cli, folder, name):
    trace = folder() / re.sub("[/.\0\ud800]", "|", f"x{name}")
    trace.write_text("".join(f"{index} R {4096 * (index % 40)} 4096\n" for index in range(200)))
    source = ["--instances", trace, "--set", "columns=time:ms,op,offset,size"]

    assert run_or_refuse(cli, "evaluate", "storage", *source, "--against", "slow_only", out=folder()) or "," in name


@pytest.mark.slow
@examples(1)
def test_recorded_samples_with_hostile_names(cli, folder, name):
    fields = {"dataset": name, "model": name, "answer": name, "tokens": 5, "correct": True}
    samples = folder() / "samples.jsonl"
    samples.write_text("\n".join(json.dumps(fields | {"question": f"{name}{index % 4}"}) for index in range(16)))

    command = ["evaluate", "voting-curves", "--instances", samples, "--against", "self_consistency"]
    assert run_or_refuse(cli, *command, out=folder())


@pytest.mark.slow
@examples(1)
def test_the_tables_and_charts_of_an_evaluation(cli, folder, tmp_path, monkeypatch, name):
    copy_own_files(tmp_path, monkeypatch)
    out = folder()
    allocenv.evaluate("packing:Packing", {name: lambda obs: 0}, against=[], limit=2, out=out)

    documents = ["--html", out / "report.html", "--markdown", out / "tables.md", "--latex", out / "tables.tex"]
    status, *printed = cli("compare", out, *documents)

    assert status == 0
    assert_safe(out, *printed)
    assert read_results(out).methods == [name]

    for file in ("table.md", "tables.md"):
        assert markdown_cells((out / file).read_text())[0] == printable(name).strip()
    assert f"\n{latex_text(name)} & " in (out / "tables.tex").read_text()

    page = (out / "report.html").read_text("utf-8")
    assert "<script>[a]" not in page
    for svg in re.findall("<svg.*?</svg>", page, re.DOTALL):
        assert printable(name).strip() in "".join(ElementTree.fromstring(svg).itertext())
