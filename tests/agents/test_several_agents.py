"""`train` takes several agents, trains both learners on a user's problem, and names the better run."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config import parse_assignments
from allocenv.agents.config.several import configs_named
from allocenv.agents.engines import trainings
from allocenv.agents.training.run_dir import lock_folder
from tests.support.due_dates import DueDates, earliest_due_date
from tests.support.machines import MACHINES, Machines
from tests.support.training import assert_same_weights

BOTH = [f"{MACHINES}/two_stage", f"{MACHINES}/cma_es"]


class Ruled(DueDates):
    pass


allocenv.register(allocenv.ProblemSpec(Ruled, rules={"edd": earliest_due_date}))


class Shaped(Machines):
    def shape_reward(self, step):
        return 2 * step.reward


class Featureless(Machines):
    def view(self, state):
        return replace(super().view(state), places={}, pairs={})


@pytest.mark.parametrize(
    ("config", "overrides", "expected"),
    [
        (MACHINES, {}, BOTH),
        (MACHINES, {"unit": 2.0, "train.total_steps": 9, "name": "mine"}, BOTH),
        (MACHINES, {"train.n_envs": 16}, [MACHINES]),
        (MACHINES, {"train": {"learning_rate": 0.1}}, [MACHINES]),
        (MACHINES, {"agent_params.gamma": 0.9}, [MACHINES]),
        (MACHINES, {"agent_params.population_size": 8}, BOTH[1:]),
        (MACHINES, {"agent": "maskable_ppo"}, [MACHINES]),
        (BOTH[0], {}, BOTH[:1]),
        (f"{__name__}:Shaped", {}, [f"{__name__}:Shaped"]),
        (f"{__name__}:Featureless", {}, [f"{__name__}:Featureless"]),
        ("vm", {}, ["vm"]),
        ("vm/two_stage,maskable_ppo", {}, ["vm/two_stage", "vm/maskable_ppo"]),
    ],
)
def test_a_users_problem_stands_for_both_learners_unless_a_setting_belongs_to_one(config, overrides, expected):
    assert configs_named(config, overrides, needs_ppo=False) == expected


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([f"{MACHINES}/cma_es,cma_es"], "Name each agent once"),
        (["vm/two_stage,vmr2l", "--set", "name=mine"], "expected runs of different names"),
        (["vm/two_stage,cma_es", "--set", "agent_params.gamma=0.9"], "gamma"),
        (["vm", "budget", "--set", "n_pms=5"], "budget: --set: budget has no parameter n_pms"),
        (["vm", "budget/cma_es", "--widen", 2], "budget/cma_es: cma_es-widen=2-seed0: shards do not work"),
    ],
)
def test_agents_that_cannot_train_together_are_refused(arguments, message, fails):
    assert message in fails("train", *arguments)
    assert not Path("runs").exists()


@pytest.mark.long
def test_the_command_names_the_better_run_and_processes_change_nothing(cli, monkeypatch):
    n_baselines = []
    start_baselines = trainings.start_baselines
    monkeypatch.setattr(trainings, "start_baselines", lambda *args: n_baselines.append(1) or start_baselines(*args))
    command = ("train", f"{__name__}:Ruled", "--steps", 2_400, "--set", "train.figures=false", "--set", "shown_count=7")

    _, out, _ = cli(*command, "--out", "one")
    _, _, err = cli(*command, "--out", "two", "--processes", 2)

    chosen = Path(re.search(r"Saved in (\S+)\. Next", out)[1])
    assert chosen.name == "cma_es-shown_count=7-seed0"  # PPO has had a single update
    assert f"is two/{chosen.relative_to('one').as_posix()}, judged on " in err
    assert re.search(r"cma_es-shown_count=7-seed0 +yours .* [\d.]+% ± [\d.]+ better", err)
    assert err.count("context['count'] is 7") == 1
    assert len(n_baselines) == 1  # the runs in one process share them
    for run in Path("one").glob("*/*/*-seed0"):
        assert_same_weights(run, "two" / run.relative_to("one"))


def train(config, steps, out, overrides=(), **options):
    settings = {"train.total_steps": steps, "train.figures": False, **parse_assignments(overrides)}
    return allocenv.train(config, overrides=settings, out=out, progress=False, **options)


@pytest.mark.slow
def test_a_quiet_call_returns_the_better_run_and_the_same_verdict_when_it_is_repeated(tmp_path, monkeypatch):
    monkeypatch.setattr("allocenv.agents.training.validation.CHOICE_DECISIONS", 600)

    first, repeated = (train(f"{__name__}:Ruled", 2_400, tmp_path) for _ in range(2))

    assert [run.config.agent for run in first.runs] == ["two_stage", "cma_es"]
    assert Path(first) == first.runs[1].folder
    assert first.verdict is not None
    assert repeated == first


@pytest.mark.slow
def test_a_longer_run_keeps_its_length_while_the_others_go_on(tmp_path):
    train(BOTH[1], 800, tmp_path, ["train.n_eval_episodes=2"])

    result = train(BOTH[1], 400, tmp_path, ["train.n_eval_episodes=2"], seeds=2)

    assert [run.config.train.total_steps for run in result.runs] == [800, 400]
    with pytest.raises(allocenv.UserError, match="this run has already taken"):
        train(BOTH[1], 200, tmp_path, ["train.n_eval_episodes=2"], seeds=2)


@pytest.mark.slow
def test_a_later_run_is_refused_before_an_earlier_one_has_written_anything(tmp_path):
    run = train(BOTH[1], 1, tmp_path, ["name=mine"])
    files = set(tmp_path.rglob("*.*"))

    with pytest.raises(allocenv.UserError, match="you asked for unit=2"):
        train(MACHINES, 1, tmp_path, ["name=mine", "unit=2.0"])
    with lock_folder(Path(run)), pytest.raises(allocenv.UserError, match="another training"):
        train(MACHINES, 1, tmp_path, ["name=mine"])

    assert set(tmp_path.rglob("*.*")) == files


@pytest.mark.slow
def test_the_weights_of_cma_es_select_that_learner(tmp_path):
    assert configs_named(MACHINES, {"init": train(BOTH[1], 1, tmp_path)}, needs_ppo=False) == BOTH[1:]
