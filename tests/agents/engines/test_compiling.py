"""While `train` checks several problems, helpers compile the later ones. None outlives the checks."""

import psutil
import pytest

import allocenv
from allocenv.agents.engines.compiling import compiling_ahead
from allocenv.utils.processes.workers import Workers
from tests.support.waiting import HUNG


@pytest.fixture
def futures(monkeypatch):
    """The future of each problem that was given to a helper, by its name."""
    futures = {}
    submit = Workers.submit
    monkeypatch.setattr(Workers, "submit", lambda workers, name: futures.setdefault(name, submit(workers, name)))
    return futures


@pytest.mark.parametrize(
    ("names", "processes"), [(["vm", "vm"], 8), (["vm", "task"], 1), (["vm", "mine:Mine"], 8), (["mine:Mine"], 8)]
)
def test_no_helper_starts_without_a_second_problem_and_a_second_process(futures, names, processes):
    with compiling_ahead(names, processes):
        assert not futures


@pytest.mark.slow
def test_a_helper_plays_the_problems_from_the_last_on(futures):
    with compiling_ahead(["budget", "storage/migration"], processes=2):
        assert list(futures) == ["storage/migration", "budget"]
        assert [future.exception(HUNG) for future in futures.values()] == [None, None]


@pytest.mark.slow
def test_a_refusal_leaves_no_helper_and_no_file(futures, tmp_path):
    earlier = set(psutil.Process().children())

    with pytest.raises(allocenv.UserError, match="a device that PyTorch finds"):
        allocenv.train(["budget", "voting"], overrides={"train.device": "cuda:99"}, processes=8, out=tmp_path / "runs")

    assert futures
    assert all("tracker" in " ".join(child.cmdline()) for child in set(psutil.Process().children()) - earlier)
    assert not any(tmp_path.iterdir())
