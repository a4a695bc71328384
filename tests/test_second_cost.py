"""The page "Keep a second cost below a limit" (second_cost.md) runs, and its policy keeps the limit."""

import re
import runpy
import shlex
import sys

import pytest

import allocenv
from allocenv.examples.inventory import base_stock, capped_base_stock
from tests.support.follow_pages import BLOCK
from tests.support.paths import DOCS

PAGE = (DOCS / "how_to" / "second_cost.md").read_text(encoding="utf-8")
COMMANDS = [line for _, code in BLOCK.findall(PAGE) for line in code.splitlines()]
(TRAINING,) = (command for command in COMMANDS if command.startswith("allocenv train"))
RESULT = re.compile(r"^(\w+) at [\d.]+: held (\d+) ± \d+, lost ([\d.]+) ± ([\d.]+)$", re.M)


@pytest.fixture(autouse=True)
def _saved_files(succeeds, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for command in COMMANDS:
        if command.startswith("allocenv export"):
            succeeds(*command.split()[1:])

    script = tmp_path / "find_price.py"
    script.write_text(script.read_text("utf-8").replace("N_INSTANCES = 1000", "N_INSTANCES = 100"), encoding="utf-8")

    yield

    sys.modules.pop("service", None)


@pytest.mark.slow
def test_at_the_examples_own_price_the_two_parts_add_up_to_its_cost():
    options = {"against": [base_stock], "limit": 3}
    example = allocenv.evaluate("allocenv.examples.inventory:Inventory", **options).to_pandas(per_instance=True)
    priced = allocenv.evaluate("service:Service", lowest_price=4.0, highest_price=4.0, **options)
    episodes = priced.to_pandas(per_instance=True)

    assert episodes.metric_lost.min() > 0
    assert (episodes.metric_held + 4 * episodes.metric_lost).tolist() == example.objective.tolist()
    assert episodes.objective.tolist() == pytest.approx(example.objective.tolist())


@pytest.mark.slow
def test_the_heuristic_of_the_table_reads_the_price():
    def ignoring_the_price(store, view):
        return capped_base_stock(store, view)

    table = allocenv.evaluate("service:Service", against=["heuristic", ignoring_the_price], limit=30).to_pandas()

    assert table.objective["priced_base_stock"] < 0.9 * table.objective["ignoring_the_price"]


@pytest.mark.long
def test_the_agent_and_the_heuristic_keep_the_limit_without_holding_far_too_much(succeeds, capsys):
    """The training has its full length, but the search has a tenth of the page's instances."""
    succeeds(*shlex.split(TRAINING)[1:])
    limit = runpy.run_path("find_price.py", run_name="__main__")["LIMIT"]

    results = RESULT.findall(capsys.readouterr().out)
    assert [name for name, *_ in results] == ["agent", "heuristic"]
    for _, _, lost, margin in results:
        assert limit - 3 * float(margin) <= float(lost) <= limit + float(margin)

    agent_stock, heuristic_stock = (int(held) for _, held, *_ in results)
    assert agent_stock < 1.1 * heuristic_stock
