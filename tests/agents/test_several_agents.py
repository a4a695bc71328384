"""`train` takes several agents, trains both learners on a user's problem, and names the better run."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config.several import configs_named
from allocenv.agents.engines import trainings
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
        (MACHINES, [], BOTH),
        (MACHINES, ["unit=2.0", "train.total_steps=9", "name=mine"], BOTH),
        (MACHINES, ["train.n_envs=16"], [MACHINES]),
        (MACHINES, {"train": {"learning_rate": 0.1}}, [MACHINES]),
        (MACHINES, ["agent_params.gamma=0.9"], [MACHINES]),
        (MACHINES, ["agent_params.population_size=8"], BOTH[1:]),
        (MACHINES, ["agent=maskable_ppo"], [MACHINES]),
        (BOTH[0], [], BOTH[:1]),
        (f"{__name__}:Shaped", [], [f"{__name__}:Shaped"]),
        (f"{__name__}:Featureless", [], [f"{__name__}:Featureless"]),
        ("vm", [], ["vm"]),
        ("vm/two_stage,maskable_ppo", [], ["vm/two_stage", "vm/maskable_ppo"]),
    ],
)
def test_a_users_problem_stands_for_both_learners_unless_a_setting_belongs_to_one(config, overrides, expected):
    assert configs_named(config, overrides, init=None, needs_ppo=False) == expected


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([f"{MACHINES}/cma_es,cma_es"], "expected each agent once"),
        (["vm/two_stage,vmr2l", "--set", "name=mine"], "expected runs of different names"),
        (["vm/two_stage,cma_es", "--set", "agent_params.gamma=0.9"], "gamma"),
    ],
)
def test_agents_that_cannot_train_together_are_refused(arguments, message, fails):
    assert message in fails("train", *arguments)


@pytest.mark.slow
def test_the_command_names_the_better_run_and_processes_change_nothing(cli, monkeypatch):
    n_baselines = []
    start_baselines = trainings.start_baselines
    monkeypatch.setattr(trainings, "start_baselines", lambda *args: n_baselines.append(1) or start_baselines(*args))
    command = ("train", f"{__name__}:Ruled", "--steps", 2_400, "--set", "train.figures=false", "--set", "shown_count=7")

    _, out, _ = cli(*command, "--out", "one")
    _, _, err = cli(*command, "--out", "two", "--processes", 2)

    chosen = Path(re.search(r"Finished: (\S+)", out)[1])
    assert chosen.name == "cma_es-seed0"  # PPO has had a single update
    assert f"Use two/{chosen.relative_to('one').as_posix()}." in err
    assert re.search(r"cma_es +[\d.]+ +[\d.]+ +[+-][\d.]+ % ± [\d.]+ +\w+", err)
    assert err.count("context['count'] is 7") == 1
    assert len(n_baselines) == 2  # once for each command
    for run in Path("one").glob("*/*/*-seed0"):
        assert_same_weights(run, "two" / run.relative_to("one"))
