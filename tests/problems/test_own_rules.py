"""Under a user's rules, every method of a table plays by them, and training works as usual."""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.training.validation import Validation
from allocenv.core.problem.transition import EpisodeState
from allocenv.core.solving.replay import states_along
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import first_fit
from allocenv.problems import registry
from allocenv.problems.variants import control_class
from allocenv.utils.errors import UserError
from tests.support.own_rules import COUNTED_METRICS, COUNTING, RANDOM, SMALL, VM, Energy, RandomTask, with_hooks

MODULE = "tests.support.own_rules"
SHORT = {"agent_params.n_steps": 8, "agent_params.batch_size": 16, "train.n_envs": 2, "train.figures": False}
METHODS = {
    "vm": {"look_ahead", "linear", "two_stage", "two_stage_beam", "vmr2l"},
    "storage": {"heat", "slow_only", "two_stage"},
    "task": {"linear_cma", "patience", "tuned_patience", "greedy", "two_stage"},
    "budget": {"value_per_token", "two_stage", "maskable_ppo"},
}


@pytest.fixture(autouse=True)
def _empty_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def evaluate(problem, agents=None, **options):
    return allocenv.evaluate(problem, agents, **{"limit": 2, "seconds": 0.05, "processes": 1, **options})


def train(name, base="vm", **options):
    overrides = SHORT | SMALL[base] | {"train.n_eval_episodes": 2}
    allocenv.train(f"{MODULE}:{name}", steps=32, overrides=overrides, progress=False, processes=1, **options)
    return next(Path("runs").rglob("config.toml")).parent


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("name", [*RANDOM, "entity"])
def test_no_method_takes_a_forbidden_pair(name, seed):
    problem = RANDOM.get(name, RandomTask)(seed=seed, **SMALL.get(name, SMALL["task"] | {"action": "entity"}))

    results = evaluate(problem, against="all")

    assert METHODS.get(name, {"linear_cma", "proposed_greedy"}) <= {row.method for row in results.rows}
    assert not results.bounds
    assert "left out" in str(results)

    n_taken = 0
    for row in results.rows:
        assert row.legal, f"{row.method}: {row.refused}"
        instance = results.instance_by_label[row.instance]
        own_problem = results.problem_by_method[row.method].for_instances([instance])
        for state, action in zip(states_along(own_problem, instance, row.plan), [*row.plan, None], strict=True):
            metrics = own_problem.metrics(state, 0)
            n_taken += metrics["taken"]
            assert metrics["broken"] == 0, row.method
            if name == "storage" and action is not None:
                assert not own_problem.forbidden(own_problem.facts(EpisodeState(state, 0)))[0, action[1]]
    assert n_taken > 0


@pytest.mark.slow
@pytest.mark.parametrize("name", RANDOM)
@pytest.mark.parametrize("hook", ["forbidden", "own_metrics"])
def test_a_hook_without_an_effect_changes_no_heuristics_result(name, hook):
    results = {"forbidden": np.zeros((1, 1), bool), "own_metrics": {"seven": 7}}
    against = ",".join(METHODS[name] - {"two_stage_beam"})

    own = evaluate(with_hooks(name, **{hook: lambda self, s: results[hook]}), against=against)
    usual = evaluate(name, against=against, **SMALL[name])

    assert [row.objective for row in own.rows] == pytest.approx([row.objective for row in usual.rows])
    if hook == "own_metrics":
        assert {row.metrics["seven"] for row in own.rows} == {7}
        assert "seven" in str(own)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "method"), [("vm", "exact"), ("task", "nearest"), ("budget", "knapsack_rl")])
def test_a_method_that_ignores_the_masks_stays_only_with_metrics_alone(name, method):
    results = evaluate(with_hooks(name, own_metrics=lambda self, s: {"seven": 7}), against=method)
    assert {row.metrics["seven"] for row in results.rows} == {7}

    with pytest.raises(UserError, match=f"{method} works only under the built-in rules"):
        evaluate(RANDOM[name](**SMALL[name]), against=method)


@pytest.mark.slow
def test_under_another_objective_the_general_greedy_joins():
    results = evaluate(Energy(**SMALL["vm"]), limit=4)
    means = {name: np.mean([row.objective for row in results.rows if row.method == name]) for name in results.kinds}

    assert means.keys() == {"random", "greedy", "built_in_greedy", "best_fit", "look_ahead", "linear"}
    assert min(means, key=means.get) == "greedy"
    assert "only greedy knows your objective" in " ".join(str(results).split())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("name", COUNTING)
def test_a_cost_keeps_every_method_and_each_is_judged_by_the_simulators_own_count(name, seed, monkeypatch):
    monkeypatch.setattr("allocenv.checker.leakage.other_future", lambda *arguments: None)  # that check takes minutes
    problem, usual_problem = COUNTING[name](**SMALL[name]), allocenv.make_problem(name, **SMALL[name])
    instances = problem.validation_instances(2)[seed:][:1]
    options = {"against": "all", "instances": instances, "limit": 1, "seconds": 0.01, "seed": seed}

    results, usual = evaluate(problem, **options), evaluate(usual_problem, **options)

    usual_objectives = {(row.method, row.limit): row.objective for row in usual.rows}
    own_names = {"greedy": "built_in_greedy"} if name == "vm" else {}
    assert {own_names.get(row.method, row.method) for row in usual.rows} <= results.kinds.keys()
    assert not results.bounds
    assert "knows your added cost" in " ".join(str(results).split())

    sign = -1 if problem.maximises else 1
    for row in (row for row in results.rows if row.legal or row.limit == np.inf):
        built_in_cost = sign * row.metrics["built_in_objective"]
        assert row.legal, f"{row.method}: {row.refused}"
        assert not row.proven
        assert row.metrics["counted"] == pytest.approx(row.metrics[COUNTED_METRICS[name]]), row.method
        assert row.objective == pytest.approx(built_in_cost + problem.weight * row.metrics["total"]), row.method
        if results.kinds[row.method] == "heuristic" and row.method not in own_names:
            key = row.method.removeprefix("built_in_"), row.limit
            assert built_in_cost == pytest.approx(usual_objectives[key]), row.method


@pytest.mark.slow
def test_a_policy_inside_storages_simulator_takes_the_same_steps_as_in_the_environment():
    def next_data(self, before, s):
        return {"total": 0.9 * s.total + s.last_device + before.request_pages, "steps": s.steps + s.is_measured}

    simulated = type("Mine", (COUNTING["storage"],), {"next_data": next_data})
    stepped = type("Mine", (simulated,), {"forbidden": lambda self, s: np.zeros((1, 1), bool)})

    first, second = (evaluate(each(**SMALL["storage"]), against="heat").rows for each in (simulated, stepped))

    assert [row.decisions is None for row in (*first, *second)] == [True, True, False, False]
    for row, other in zip(first, second, strict=True):
        assert row.metrics == pytest.approx(other.metrics)


@pytest.mark.slow
@pytest.mark.parametrize("name", COUNTING)
def test_a_run_with_a_memory_is_the_same_if_it_is_resumed(name):
    def fail_halfway(local_values, global_values):
        if local_values["self"].num_timesteps > 40:
            raise InterruptedError
        return True

    def train_in(out, callback=None):
        overrides = SHORT | SMALL[name] | {"train.n_eval_episodes": 2, "train.checkpoint_every": 16}
        overrides |= {"agent_params.group_size": 1, "train.total_steps": 64}
        config = f"{MODULE}:{COUNTING[name].__name__}"
        with suppress(InterruptedError):
            allocenv.train(config, overrides=overrides, out=out, callback=callback, progress=False, processes=1)
        return allocenv.load(next(Path(out).rglob("config.toml")).parent / "checkpoints" / "last")

    whole, stopped, resumed = train_in("whole"), train_in("parts", fail_halfway), train_in("parts")

    assert stopped.checkpoint.step < whole.checkpoint.step == resumed.checkpoint.step
    assert all(np.array_equal(weights, resumed.weights[key]) for key, weights in whole.weights.items())


@pytest.mark.long
@pytest.mark.parametrize("name", COUNTING)
def test_a_memory_gives_the_same_rows_in_two_processes(name):
    one, two = (evaluate(COUNTING[name](**SMALL[name]), against="naive,heuristic", processes=n) for n in (1, 2))

    assert [row.metrics for row in one.rows] == [row.metrics for row in two.rows]


@pytest.mark.slow
def test_a_table_says_with_which_weight_an_agent_was_trained():
    run = train("CountingVM")

    assert "trained with" not in str(evaluate(run, against="random"))
    assert "trained with weight=0.01, not 0.5" in " ".join(str(evaluate(run, against="random", weight=0.5)).split())


@pytest.mark.long
def test_a_users_heuristic_sees_a_variants_feature_beside_the_control():
    for name in ("SeesCount", "CountingTask"):
        train(name, base="task", out=f"runs/{name}")

    results = evaluate("runs", against=f"{MODULE}:highest_number,{MODULE}:last_team")

    by_column, by_facts = ([row for row in results.rows if each in row.method] for each in ("highest", "last_team"))
    assert [row.plan.tolist() for row in by_column] == [row.plan.tolist() for row in by_facts]
    assert all(row.legal and row.metrics["done"] > 0 for row in by_column)


@pytest.mark.slow
@pytest.mark.parametrize("name", COUNTING)
def test_a_heuristic_gets_the_same_facts_with_hooks_and_without(name):
    def facts_seen(problem):
        seen = []

        def rule(obs, s):
            seen.append({key: np.asarray(getattr(s, key)).tolist() for key in dir(s)})
            return obs["action_mask"].argmax()

        instances = problem.validation_instances(2)
        problem = problem.for_instances(instances)
        assert all(episode.valid for episode in rollout(problem, instances, allocenv.load(rule).policy(problem)))
        return seen

    seen = facts_seen(allocenv.make_problem(name, **SMALL[name]))

    assert seen[0] != seen[-2]
    assert seen == facts_seen(with_hooks(name, own_metrics=lambda self, s: {}))


@pytest.mark.slow
def test_a_reward_that_is_shaped_beside_the_rules_alters_no_baseline():
    members = {"minimises": "power", "own_objective": Energy.own_objective}
    shaped = with_hooks("vm", **members, shape_reward=lambda self, step: -1.0)

    results = [evaluate(each, against="greedy,look_ahead") for each in (shaped, with_hooks("vm", **members))]

    assert [row.objective for row in results[0].rows] == [row.objective for row in results[1].rows]


@pytest.mark.parametrize(("name", "method"), [("vm", "look_ahead"), ("storage", "heat"), ("task", "greedy")])
def test_a_baseline_policy_obeys_the_constraint(name, method):
    env = allocenv.make(RANDOM[name](**SMALL[name]))
    policy = allocenv.baseline_policy(env, method)
    obs, _ = env.reset(seed=0)

    is_over = False
    while not is_over:
        obs, _, terminated, truncated, info = env.step(policy(obs))
        is_over = terminated or truncated
        assert not info["illegal"]


def test_a_subclass_shares_its_table_only_if_it_cannot_have_changed_the_rules():
    class Limited(VM):
        limit = 0.9

        def forbidden(self, s):
            return (s.used_cores > self.limit * s.cores)[None]

    class Shaped(Limited):
        def shape_reward(self, step):
            return 0.0

    class Stricter(Limited):
        limit = 0.5

    assert [control_class(each) for each in (Limited, Shaped, Stricter)] == [Limited, Limited, Stricter]


def test_only_another_objective_leaves_the_mixed_source():
    sources = [RunConfig.load(f"{MODULE}:{name}").make_problem().source for name in ("Zones", "Energy")]

    assert sources == ["blended", "calibrated"]


@pytest.mark.slow
@pytest.mark.parametrize("config", ["ZonedEnergy", "ZonedEnergy/maskable_ppo", "ZonedEnergy/vmr2l"])
def test_a_run_trains_and_is_judged_by_its_rules(config):
    results = evaluate(train(config), against="greedy")

    assert len(results.kinds) == 2
    assert all(row.legal and row.objective > 500 and row.metrics["strays"] == 0 for row in results.rows)


@pytest.mark.slow
@pytest.mark.parametrize(("config", "init"), [("Energy", "vm_two_stage"), ("Energy/vmr2l", "vm_vmr2l")])
def test_a_pretrained_agent_is_the_start_under_another_objective_too(config, init):
    weights = allocenv.load(train(config, init=init) / "checkpoints" / "last").weights
    name = "embed.0.weight" if init == "vm_two_stage" else "embed_slot.0.weight"
    pretrained = allocenv.load(init).weights[name]

    assert weights[name].shape[1] > pretrained.shape[1]
    assert np.allclose(weights[name][:, : pretrained.shape[1]], pretrained, atol=0.05)


@pytest.mark.slow
def test_the_evaluation_that_ends_a_training_is_not_reused_after_the_users_data_is_edited(succeeds):
    for seed in range(4):
        succeeds("data", "generate", "vm", "--machines", 6, "--seed", seed, "--out", f"days/{seed}.json")
    Path("marks.txt").write_text("vm_0")
    overrides = SHORT | {"max_moves": 4}
    allocenv.train(f"{MODULE}:Marked", input="days", steps=32, overrides=overrides, progress=False, processes=1)

    Path("marks.txt").write_text("vm_0 vm_1")

    assert {row.metrics["marked"] for row in allocenv.evaluate("runs", save=True, processes=1).rows} == {2}


def test_register_alone_lets_a_class_override_the_cost_which_validation_then_reads(monkeypatch):
    @dataclass(frozen=True)
    class Mine(VM):
        def cost(self, state, row):
            return 1000.0

        def metrics(self, state, row):
            return {"objective": 0.0}

    with pytest.raises(UserError, match="define `added_cost` or `own_objective`"):
        registry.validate_subclass(Mine)

    monkeypatch.setitem(registry._user_specs, Mine, allocenv.ProblemSpec(Mine))
    registry.validate_subclass(Mine)
    assert Validation(Mine(**SMALL["vm"]), 2)(first_fit)["objective"] == 1000


@pytest.mark.parametrize("name", RANDOM)
def test_the_list_describes_what_the_hooks_see(succeeds, name):
    output = succeeds("list", name, "--details")

    assert all(f"`s.{field}`" in output for field in RANDOM[name].rule_support.facts_class._fields)
