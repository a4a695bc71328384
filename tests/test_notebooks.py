"""Are the notebooks clean, short and fit to be executed? pytest executes them itself, through nbmake."""

import ast
import json
import re
from pathlib import Path

import pytest

import allocenv

FOLDER = Path(__file__).parents[1] / "notebooks"
NOTEBOOKS = sorted(FOLDER.glob("*.ipynb"))
MAX_BYTES = 300_000
MAX_ANIMATION_BYTES = 600_000
ANIMATION = re.compile(r"data:image/gif;base64,[\w+/=]+")
LOCAL_PATH = re.compile(r"(?<!\w)/(home|Users|root|tmp|var|work)/")
ZERO_MARGIN = re.compile(r"± 0(\.0+)?(?![.\d])")
DIFFERENCE = re.compile(r"\d%? (?:better|worse)(\*?)(?! than)")  # the star marks one that is not significant


def cells(path, kind):
    return [cell for cell in json.loads(path.read_text())["cells"] if cell["cell_type"] == kind]


@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.stem)
def test_outputs_are_those_of_one_whole_run_with_real_data(path):
    code = cells(path, "code")
    outputs = [output for cell in code for output in cell["outputs"]]

    assert [cell["execution_count"] for cell in code] == list(range(1, len(code) + 1)), "run `make notebooks`"
    assert outputs
    assert all(output["output_type"] != "error" for output in outputs)
    assert "No real data" not in json.dumps(outputs)


@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.stem)
def test_outputs_are_small_and_free_of_paths_and_progress(path):
    animation_bytes = sum(map(len, ANIMATION.findall(path.read_text("utf-8"))))
    assert animation_bytes < MAX_ANIMATION_BYTES
    assert path.stat().st_size - animation_bytes < MAX_BYTES

    for output in (output for cell in cells(path, "code") for output in cell["outputs"]):
        texts = [content for kind, content in output.get("data", {}).items() if kind.startswith("text/")]
        text = "".join("".join(lines) for lines in [output.get("text", ""), *texts])
        assert output.get("name") != "stderr"
        assert "\x1b" not in text
        assert not LOCAL_PATH.search(text)


@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.stem)
def test_only_public_names_are_used(path):
    names = set()
    lines = [line.rstrip("\n") for cell in cells(path, "code") for line in cell["source"]]
    for node in ast.walk(ast.parse("\n".join(line for line in lines if not line.startswith("%%")))):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            names |= {f"{node.module}.{alias.name}" for alias in node.names}
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            names.add(f"{node.value.id}.{node.attr}")

    ours = {name.removeprefix("allocenv.") for name in names if name.startswith("allocenv.")}
    assert ours <= set(allocenv.__all__)


def test_each_notebook_is_in_the_index_of_the_manual():
    index = (FOLDER.parent / "docs" / "README.md").read_text("utf-8")
    assert [path.name for path in NOTEBOOKS if f"(../notebooks/{path.name})" not in index] == []


def printed_texts(path):
    outputs = [output for cell in cells(path, "code") for output in cell["outputs"]]
    return ["".join(output.get("text") or output["data"].get("text/plain", "")) for output in outputs]


@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.stem)
def test_no_interval_is_zero(path):
    assert [text for text in printed_texts(path) if ZERO_MARGIN.search(text)] == []


@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.stem)
def test_each_comparison_has_a_significant_difference(path):
    for text in printed_texts(path):
        marks = DIFFERENCE.findall(text)
        assert not marks or not all(marks), text


def test_the_quickstart_trains_with_stable_baselines3_and_opens_tensorboard_on_its_log():
    code, prose = (
        "".join("".join(cell["source"]) for cell in cells(NOTEBOOKS[0], kind)) for kind in ("code", "markdown")
    )
    (folder,) = re.findall(r'tensorboard_log="(\w+)"', code)

    assert "from stable_baselines3 import PPO" in code
    assert "model.learn(" in code
    assert f"%tensorboard --logdir {folder}\n" in prose
