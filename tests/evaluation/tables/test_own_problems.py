"""What the table says about a user's problem: its metrics, and what to do if no method can finish."""

from dataclasses import dataclass, replace
from pathlib import Path

import pytest

import allocenv
from tests.support.desk import Jobs

pytestmark = pytest.mark.usefixtures("cli")


@dataclass(frozen=True)
class MeteredJobs(Jobs):
    n_jobs: int = 3

    def metrics(self, state, row):
        return super().metrics(state, row) | {"joules": 417.0}


@dataclass(frozen=True)
class ClosingDesk(Jobs):
    """It closes after the first job, whatever is left."""

    n_jobs: int = 5

    def view(self, desk):
        view = super().view(desk)
        return replace(view, legal=view.legal & (desk.n_served == 0))


@pytest.mark.parametrize("methods", ["first_fit", "first_fit,random"], ids=["one method", "the same for two"])
def test_a_users_metrics_are_in_the_details_and_the_markdown_table(methods, succeeds):
    command = ("evaluate", f"{__name__}:MeteredJobs", "--against", methods, "--limit", 2)

    assert "joules" not in succeeds(*command)
    for text in (succeeds(*command, "--details", "--out", "out"), Path("out/table.md").read_text(encoding="utf-8")):
        assert "joules" in text
        assert "417" in text


def test_evaluations_with_such_columns_still_share_a_table(succeeds):
    for method in ("random", "first_fit"):
        succeeds("evaluate", f"{__name__}:MeteredJobs", "--against", method, "--limit", 2, "--out", method)

    assert succeeds("compare", "random", "first_fit").count("method") == 1


def test_if_every_method_meets_a_dead_end_it_names_the_remedy_for_a_closing_time():
    results = allocenv.evaluate(ClosingDesk(), against="random,first_fit", limit=2, progress=False, processes=1)

    assert "set `missing` to 0 in the last view" in " ".join(str(results).split())
