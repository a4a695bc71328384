"""TensorBoard shows the best rule wherever it shows the agent, and has the summary."""

from dataclasses import dataclass
from pathlib import Path

import pytest
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

import allocenv
from allocenv.agents.files.runs import BASELINES_FOLDER
from allocenv.agents.registry import AGENTS
from allocenv.agents.training import pictures
from allocenv.agents.training.baselines import start_baselines
from allocenv.agents.training.tensorboard import SUMMARY_TAG
from allocenv.agents.training.validation import OBJECTIVE, Validation
from allocenv.core.solving.rollout import rollout
from allocenv.problems.budget.solvers.value_per_token import TUNED_RULE
from allocenv.problems.registry import make_problem
from allocenv.problems.storage.solvers.registry import replay_policy
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.utils.display.plotting import name_figure
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

pytestmark = pytest.mark.slow

WITH_PICTURES = {"train.figures": True, "train.total_steps": 128}


@dataclass(frozen=True)
class WithOwnMetric(VMRescheduling):
    def metrics(self, state, row):
        metrics = super().metrics(state, row)
        return metrics | {"score": 2 * metrics["moves"]}


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def train(name, settings):
    """Train briefly, and return the result with the events of the agent and of the best rule."""
    small_params = SMALL_PARAMS[name.partition("/")[0]]
    result = allocenv.train(name, overrides=small_params | SHORT_TRAINING | settings, progress=False)

    (rule_folder,) = Path("runs").glob(f"**/{BASELINES_FOLDER}*/best_heuristic-{result.best.validation.heuristic}")
    return result, EventAccumulator(str(result.best.folder)).Reload(), EventAccumulator(str(rule_folder)).Reload()


def behaviour_tags(events):
    return {tag for tag in events.Tags()["scalars"] if tag.startswith("eval_other/")}


def only_pictures(events):
    (tag,) = events.Tags()["images"]
    return events.Images(tag)


@pytest.mark.parametrize("name", ["vm", "storage", "storage/migration", "task", "budget"])
def test_the_rule_is_in_every_chart_of_behaviour_and_has_a_picture(name, monkeypatch):
    titles = []

    def record_title(figure, title):
        titles.append(title)
        name_figure(figure, title)

    monkeypatch.setattr(pictures, "name_figure", record_title)
    result, agent, rule = train(name, WITH_PICTURES | {"agent_params.group_size": 1})

    assert behaviour_tags(rule) == behaviour_tags(agent) != set()
    assert rule.Tags()["images"] == agent.Tags()["images"]
    assert [picture.step for picture in only_pictures(agent)] == [0, 64, 128]
    assert titles[0] == f"The best heuristic, {result.best.validation.heuristic}; synthetic data"
    assert titles[-1] == f"The agent {result.best.config.name}, after 128 decisions; synthetic data"


def test_an_agent_that_plays_as_the_rule_has_its_metrics_and_its_picture(monkeypatch):
    monkeypatch.setattr(pictures, "name_figure", lambda figure, title: None)
    validation = Validation(make_problem("budget", **SMALL_PARAMS["budget"]), 3)
    (baselines,) = start_baselines(validation)

    metrics = validation(TUNED_RULE)
    picture = pictures.draw_agent(validation, metrics.first_episode, "agent", 0)

    assert baselines.behaviour == pytest.approx({name: metrics[name] for name in metrics if name != OBJECTIVE})
    assert (picture == pictures.draw_rule(validation, baselines.rule)).all()


def test_a_rule_in_the_simulator_has_the_return_that_the_environment_would_give():
    validation = Validation(make_problem("storage", mode="migration", max_requests=2_000), 2)
    problem = validation.problem

    simulated = rollout(problem, validation.instances, replay_policy("no_prefetch", problem))
    stepped = rollout(problem, validation.instances, lambda batch: batch.n * [problem.noop_action])

    for first, second in zip(simulated, stepped, strict=True):
        assert first.rewards.sum() == pytest.approx(second.rewards.sum(), rel=1e-4)
        assert abs(first.rewards.sum()) > 1


def test_the_rule_is_measured_by_the_metrics_that_a_variant_adds():
    (baselines,) = start_baselines(Validation(WithOwnMetric(n_pms=10, max_moves=4), 2))

    assert baselines.behaviour["score"] == 2 * baselines.behaviour["moves"] > 0


def test_a_run_without_pictures_leaves_the_rules_picture_to_the_others():
    _, _, before = train("budget", WITH_PICTURES)
    _, agent, after = train("budget", {"name": "plain"})

    assert agent.Tags()["images"] == []
    assert only_pictures(after)[0].encoded_image_string == only_pictures(before)[0].encoded_image_string


def test_each_length_of_a_run_gets_one_summary():
    for total_steps in (32, 32, 64):
        result, agent, _ = train("budget", {"train.total_steps": total_steps})

    summaries = agent.Tensors(f"{SUMMARY_TAG}/text_summary")
    shown_lines = summaries[-1].tensor_proto.string_val[0].decode().splitlines()

    assert [summary.step for summary in summaries] == [32, 64]
    assert "value_per_token" in shown_lines[1]
    assert str(result.best.validation) in shown_lines[0]


def test_the_agents_come_before_the_baselines_in_a_legend():
    assert max([*AGENTS, "zoo", "MyPPO"]) < BASELINES_FOLDER
