"""The page "Keep a second cost below a limit" (second_cost.md) runs, and its policy keeps the limit."""

import re
import runpy
import shlex
import sys

import pytest

import allocenv
from tests.support.follow_pages import BLOCK
from tests.support.paths import DOCS

PAGE = (DOCS / "how_to" / "second_cost.md").read_text(encoding="utf-8")
FILES = {code.split()[1]: code for language, code in BLOCK.findall(PAGE) if language == "python"}
(TRAINING,) = (code for language, code in BLOCK.findall(PAGE) if language == "bash")
RESULT = re.compile(r"^(\w+) at [\d.]+: held (\d+) ± \d+, lost ([\d.]+) ± ([\d.]+)$", re.M)


@pytest.fixture(autouse=True)
def _saved_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for name, code in FILES.items():
        (tmp_path / name).write_text(code.replace("N_INSTANCES = 1000", "N_INSTANCES = 100"), encoding="utf-8")

    yield

    sys.modules.pop("service", None)


@pytest.mark.slow
def test_at_the_examples_own_price_the_two_parts_add_up_to_its_cost():
    options = {"against": "base_stock", "limit": 3}
    example = allocenv.evaluate("allocenv.examples.inventory:Inventory", **options).to_pandas(per_instance=True)
    priced = allocenv.evaluate("service:Service", lowest_price=4.0, highest_price=4.0, **options)
    episodes = priced.to_pandas(per_instance=True)

    assert episodes.metric_lost.min() > 0
    assert (episodes.metric_held + 4 * episodes.metric_lost).tolist() == example.objective.tolist()
    assert episodes.objective.tolist() == pytest.approx(example.objective.tolist())


@pytest.mark.long
def test_the_agent_and_the_heuristic_keep_the_limit_without_holding_far_too_much(succeeds, capsys):
    """The training has its full length, but the search has a tenth of the page's instances."""
    succeeds(*shlex.split(TRAINING)[1:])
    limit = runpy.run_path("find_price.py")["LIMIT"]

    results = RESULT.findall(capsys.readouterr().out)
    assert [name for name, *_ in results] == ["agent", "heuristic"]
    for _, _, lost, margin in results:
        assert limit - 3 * float(margin) <= float(lost) <= limit + float(margin)

    agent_stock, heuristic_stock = (int(held) for _, held, *_ in results)
    assert agent_stock < 1.1 * heuristic_stock
