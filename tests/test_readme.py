"""No figure of a README without the results it was written from: tables are compared with what is stored here.

`make readme` writes both anew; a table changed by hand, or results without their table, fail.
"""

import json
import re
import runpy
from pathlib import Path

import numpy as np
import pytest

from allocenv.core.result_files import read_results
from allocenv.evaluation.tables import markdown_table

ROOT = Path(__file__).parents[1]
STORED = Path(__file__).parent / "data" / "readme"
ELSEWHERE = {"tiny_grpo": ROOT / "notebooks" / "tiny_grpo"}  # beside what wrote them
FRONT = (ROOT / "README.md").read_text()
README = "\n".join(page.read_text() for page in sorted((ROOT / "allocenv" / "problems").glob("*/README.md")))
MARKS = re.findall(r"<!-- (\S+):start -->", README)


def between(mark):
    return README.partition(f"<!-- {mark}:start -->\n")[2].partition(f"<!-- {mark}:end -->")[0]


def told(value, text):
    """Whether the text is the value, to its own digits."""
    digits = len(text.partition(".")[2])
    return text == f"{value:.{digits}f}"


def test_every_table_has_its_results():
    assert {path.name for path in STORED.iterdir() if path.is_dir()} | set(ELSEWHERE) == set(MARKS)
    assert "vm-instances" in MARKS


@pytest.mark.parametrize("mark", [mark for mark in MARKS if mark not in ELSEWHERE])
def test_a_table_is_what_its_results_give(mark):
    assert between(mark) == markdown_table(read_results(STORED / mark))


def test_the_front_page_is_short_and_its_table_is_what_the_results_give():
    assert len(FRONT.split()) <= 700
    assert runpy.run_path(ROOT / "tests" / "benchmarks" / "headline.py")["headline"]() in FRONT


@pytest.mark.slow
def test_the_example_of_the_front_page_beats_greedy():
    (example,) = re.findall(r"```python\n(.*?)```", FRONT, re.S)
    variables = {}
    exec(example, variables)

    table = variables["results"].to_pandas()
    assert table.valid.all()
    assert table.objective["my_ppo"] < 0.8 * table.objective["greedy"]


def test_the_tiny_models_leads_are_those_of_the_stored_runs():
    stored = json.loads((ELSEWHERE["tiny_grpo"] / "results.json").read_text())
    assert f"`{stored['command']}`" in between("tiny_grpo")
    lines = [line.split("|")[1:-1] for line in between("tiny_grpo").splitlines() if line[:1] == "|"][2:]
    runs = [both[name] for both in stored["after_steps"].values() for name in ("posterior", "uniform")]
    for line, run in zip(lines, runs, strict=True):
        assert told(np.mean(run["pool"]), line[3].split()[0])
        assert told(np.mean(run["fewer"]), line[5].split()[0])
