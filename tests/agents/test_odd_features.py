"""Neither a constant feature nor a few huge values spoil an agent."""

from dataclasses import dataclass, replace

import numpy as np
import pytest

import allocenv
from allocenv.agents.loading.onnx_file import inputs_of_view
from tests.support.due_dates import DUE_DATES, DueDates, earliest_due_date

BRIEF = {"train.n_eval_episodes": 2, "train.figures": False, "train.eval_every": 10**6}
AGENTS = [{"agent": "cma_es"}, {"agent_params.network": "graph"}, {"agent_params.network": "tree"}]


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def train(problem, steps, settings):
    return allocenv.train(problem, overrides={**BRIEF, "train.total_steps": steps, **settings}, progress=False)


def views_with_count(count):
    problem = DueDates(shown_count=count)
    instances = (problem.sample_instance(np.random.default_rng(seed)) for seed in range(30))
    return [problem.view(problem.start(instance)) for instance in instances]


@pytest.mark.slow
@pytest.mark.parametrize("settings", [*AGENTS, {"agent": "maskable_ppo"}], ids=str)
def test_a_feature_that_was_constant_in_training_keeps_its_value(settings):
    run = train(DUE_DATES, 2_000, {"shown_count": 20, **settings})
    agent = allocenv.load(run / "checkpoints" / "last")

    def plans(count):
        results = allocenv.evaluate(DueDates(shown_count=count), {"agent": agent}, against=[], limit=5)
        return [results.plan("agent", label).tolist() for label in results.labels]

    assert plans(-500) == plans(20)
    for view, other_view in zip(views_with_count(20), views_with_count(-500), strict=True):
        np.testing.assert_array_equal(agent.decision_probabilities(other_view), agent.decision_probabilities(view))
    assert "count" not in agent.build().summary()


@pytest.mark.long
@pytest.mark.parametrize("settings", AGENTS, ids=str)
def test_so_it_does_in_the_onnx_file(settings, succeeds):
    onnxruntime = pytest.importorskip("onnxruntime")
    checkpoint = train(DUE_DATES, 2_000, {"shown_count": 20, **settings}) / "checkpoints" / "last"
    succeeds("export", "onnx", checkpoint)
    session = onnxruntime.InferenceSession("policy.onnx")

    served = [tuple(map(int, session.run(None, inputs_of_view(view)))) for view in views_with_count(-500)]

    assert served == list(map(allocenv.load(checkpoint).decide, views_with_count(20)))


@dataclass(frozen=True)
class Praised(DueDates):
    """A feature that changes only if no job is late near the end, which random play never achieves."""

    def view(self, queue):
        deserves_praise = queue.waits.sum() == 2 and queue.tardiness == 0
        return replace(super().view(queue), context={"praise": 7.0 * deserves_praise})

    def sample_instance(self, rng):
        return np.ones(12), rng.permutation(12) + 1.0, 0.0


@pytest.mark.slow
def test_cma_es_takes_up_a_feature_that_only_its_own_play_varies(monkeypatch):
    monkeypatch.setattr(
        "allocenv.agents.cma_es.agent.FINAL_SHARE", 0
    )  # or the due date alone, which is optimal, is kept
    run = train(f"{__name__}:Praised/cma_es", 6_000, {})

    assert "praise" not in allocenv.load(run / "checkpoints" / "step-0000000000").build().summary()
    assert "praise" in allocenv.load(run / "checkpoints" / "last").build().summary()


@pytest.mark.parametrize(
    ("agent", "steps"),
    [pytest.param("cma_es", 10_000, marks=pytest.mark.slow), pytest.param("two_stage", 36_000, marks=pytest.mark.long)],
)
def test_an_agent_learns_although_a_huge_number_stands_for_no_due_date(agent, steps):
    run = train(f"{DUE_DATES}/{agent}", steps, {"share_without": 0.2})

    table = allocenv.evaluate(run, against=[earliest_due_date], limit=50).to_pandas()

    assert table.objective.max() < 1.3 * table.objective["earliest_due_date"]
