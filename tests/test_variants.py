"""A variant of any built-in problem is a fair comparison, and what it changes is used or refused."""

import pickle
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv import UserError
from allocenv.agents.config import RunConfig, config_names
from allocenv.agents.config.resolving import tree_config
from allocenv.agents.training.run_dir import read_baselines
from allocenv.checker.leakage import READS_THE_FUTURE
from allocenv.core.batch import Batch
from allocenv.evaluation import kinds
from allocenv.heuristics import random_legal
from allocenv.problems.registry import REGISTRY, solvers_of
from allocenv.problems.score_scale import scale_methods
from tests.support import variants
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS, assert_same_weights, train_briefly

every_problem = pytest.mark.parametrize("name", REGISTRY)

MODULE = variants.__name__
VM = allocenv.PROBLEMS["vm"]
OTHER_INTERFACES = [
    ("vm", {"observation": "plain"}),
    ("storage", {"mode": "migration"}),
    ("task", {"action": "entity"}),
]


@pytest.fixture(autouse=True)
def _in_temporary_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def train(config, name):
    n_envs = getattr(RunConfig.load(config).agent_params, "group_size", None) or 1
    overrides = SMALL_PARAMS[name] | SHORT_TRAINING | {"train.n_envs": 2 * n_envs}
    return Path(allocenv.train(config, overrides=overrides, progress=False))


def objectives(results, method):
    return [row.objective for row in results.rows if row.method == method]


# Inheritance


@pytest.mark.parametrize("config", [*REGISTRY, *config_names(), "vm/stable_baselines3:DQN"])
def test_a_subclass_keeps_the_recipe(config):
    config = config.replace("budget/rounds_", "budget/rounds/")  # a subclass has only the form PROBLEM/AGENT of these
    name = max((name for name in REGISTRY if config.startswith(name)), key=len)
    ending = config.removeprefix(name)
    variant = f"{variants.path_of(name)}.Same"

    assert RunConfig.load(variant + ending) == replace(RunConfig.load(config), problem=variant)


@pytest.mark.slow
@every_problem
def test_an_empty_subclass_trains_the_same_weights(name):
    for agent in ("two_stage", "maskable_ppo"):
        control = train(f"{name}/{agent}", name)
        variant = train(f"{variants.path_of(name)}.Same/{agent}", name)

        assert_same_weights(control, variant)
        assert read_baselines(variant) == read_baselines(control)


def test_a_new_default_applies_to_training_too():
    for config in (RunConfig.load(f"{MODULE}:Priced/vmr2l"), RunConfig.load("vm/vmr2l", {"problem": variants.Priced})):
        assert config.make_problem() == variants.Priced(n_pms=32, max_moves=3)


def test_list_shows_the_features_and_configs_of_a_variant(cli):
    _, out, _ = cli("list", f"{MODULE}:vm.Changed")

    assert f"{VM().sizes.bin_features}. negated" in out
    assert "Changed/plain" in out


# Rewards and features


@pytest.mark.parametrize(("name", "params"), [*((name, {}) for name in REGISTRY), *OTHER_INTERFACES])
def test_the_hooks_change_the_reward_and_append_features_and_nothing_else(name, params):
    params = SMALL_PARAMS[name] | params
    problem = pickle.loads(pickle.dumps(variants.of(name).Changed(**params)))
    variant = Batch(problem, 3, threads=2)
    control = Batch(allocenv.make_problem(name, **params), 3)
    variant.reset()
    control.reset()
    policy = random_legal(np.random.default_rng(0))

    assert problem.feature_names.slots == (*control.problem.feature_names.slots, "doubled", "legal")

    for _ in range(12):
        obs = control.observe()
        wide = variant.observe()
        np.testing.assert_equal(wide.slots, np.dstack([obs.slots, 2 * obs.slots[..., 0], obs.slot_mask]))
        np.testing.assert_equal(wide.bins, np.dstack([obs.bins, -obs.bins[..., 0]]))
        n_bins = getattr(control.state, "model", control.state).alloc.n_bins
        np.testing.assert_equal(wide.context, np.column_stack([obs.context, n_bins / 8]))
        np.testing.assert_equal((wide.slot_mask, wide.slot_bin), (obs.slot_mask, obs.slot_bin))

        actions = policy(control)
        slots = actions[:, 0]
        placements = control.placement_features(slots)
        expected = np.dstack([placements, placements[..., 0] + slots[:, None]])
        np.testing.assert_allclose(variant.placement_features(slots), expected, atol=1e-5)

        costs = control.costs()
        outcome = control.step(actions)
        bonus = costs - control.costs() + obs.slots[range(3), slots, 0] + control.observe().context[:, 0]
        np.testing.assert_allclose(
            variant.step(actions).rewards, outcome.rewards - variants.STEP_PRICE + bonus, rtol=1e-5, atol=1e-5
        )

        for batch in (control, variant):
            batch.restart(np.flatnonzero(outcome.terminated | outcome.truncated))
    variant.close()


def test_an_added_feature_does_not_turn_padding_into_machines():
    class Constant(VM):
        def extra_bin_features(self, obs, state):
            return {"one": np.ones(len(obs["bins"]))}

    clusters = [VM(n_pms=n_pms).sample_instance(np.random.default_rng(0)) for n_pms in (4, 6)]
    batch = Batch(Constant(source=clusters), 2)
    batch.load(clusters)

    assert batch.observe().bins[..., -1].sum(axis=1).tolist() == [4, 6]


def test_variants_can_be_combined_and_extended():
    class Counting(VM):
        def extra_bin_features(self, obs, state):
            return {"VMs": state["alloc.n_held"]}

    class Both(variants.Priced, Counting):
        def shape_reward(self, step):
            return 3 * super().shape_reward(step)

    problem = Both(n_pms=4)
    env = allocenv.make(problem, two_step=False)
    env.reset(seed=0)
    obs, reward, *_ = env.step(np.array(problem.noop_action))

    assert reward == -3
    assert obs in env.observation_space
    assert obs["bins"][:, -1].sum() == (obs["slot_bin"] >= 0).sum()


def test_storage_plays_compiled_only_where_that_ignores_nothing():
    class Shaped(allocenv.PROBLEMS["storage"]):
        def shape_reward(self, step):
            return 0.0

    assert variants.storage.Same().can_play_compiled
    assert Shaped().without_shaping().can_play_compiled
    assert not Shaped().can_play_compiled
    assert not variants.storage.Changed().without_shaping().can_play_compiled


# One table


@pytest.mark.slow
@every_problem
def test_a_variant_shares_a_table_with_its_control(name):
    changed = f"{variants.path_of(name)}.Changed"
    configs = {"control": name, "variant": tree_config(changed) or changed}  # for its placement features
    runs = {role: train(config, name) for role, config in configs.items()}
    naive, rules = scale_methods(allocenv.make_problem(name))
    options = {"against": [naive, *rules], "limit": 2, "seconds": 0.01}

    named = allocenv.evaluate(name, runs, **options, **SMALL_PARAMS[name])
    found = allocenv.evaluate("runs", **options)
    alone = allocenv.evaluate(runs["variant"], **options)

    assert read_baselines(runs["variant"]) == read_baselines(runs["control"])
    assert named.fingerprints == found.fingerprints == alone.fingerprints
    assert all(row.legal for row in named.rows)
    assert not named.warnings
    assert sorted(row.objective for row in found.rows) == sorted(row.objective for row in named.rows)
    assert objectives(named, "variant") == objectives(alone, runs["variant"].name)


def test_the_reward_of_a_variant_does_not_alter_the_baselines():
    options = {"against": "look_ahead,two_stage", "limit": 3, "n_pms": 8, "max_moves": 3}
    control = allocenv.evaluate("vm", **options)
    variant = allocenv.evaluate(f"{MODULE}:Priced", price=100.0, **options)

    assert any(row.objective < row.start for row in control.rows)
    assert [row.objective for row in variant.rows] == [row.objective for row in control.rows]


@pytest.mark.slow
def test_runs_may_differ_in_a_parameter_of_the_variant():
    cheap = train_briefly({"name": "cheap", "price": 0.0}, f"{MODULE}:Priced/vmr2l")
    dear = train_briefly({"name": "dear"}, f"{MODULE}:Priced/vmr2l")

    assert {"cheap", "dear"} <= set(allocenv.evaluate("runs", against=[], limit=1, seconds=0.01).kinds)
    with pytest.raises(AssertionError, match="not equal"):
        assert_same_weights(cheap, dear)
    with pytest.raises(UserError, match="has no effect on cheap"):
        allocenv.evaluate(cheap, price=2.0)


def test_a_feature_that_reads_the_future_is_found():
    class Peeking(allocenv.PROBLEMS["budget"]):
        def extra_context_features(self, obs, state):
            return {"easiest": state["rates"][:, 0].argmax()}

    def peek(obs):
        legal_actions = np.flatnonzero(obs["action_mask"])
        return legal_actions[int(obs["context"][-1]) % len(legal_actions)]

    results = allocenv.evaluate(Peeking(**SMALL_PARAMS["budget"]), against=peek, limit=2)
    assert results.warnings == {"peek": READS_THE_FUTURE}


@pytest.mark.parametrize(
    ("against", "row"),
    [(f"greedy,{MODULE}:first_legal", f"{MODULE}:first_legal"), (["greedy", variants.first_legal], "first_legal")],
)
def test_an_own_rule_is_a_baseline(against, row):
    results = allocenv.evaluate(
        "vm", {"mine": variants.first_legal}, against=against, reference=row, limit=2, **SMALL_PARAMS["vm"]
    )

    assert results.kinds == {"mine": kinds.YOURS, row: kinds.HEURISTIC, "greedy": kinds.NAIVE}
    assert objectives(results, row) == objectives(results, "mine")


# Refusals


@every_problem
@pytest.mark.parametrize(
    ("method", "advice"),
    [
        ("cost", "would not follow"),
        ("step", "define `shape_reward`"),
        ("reward", "shape_reward"),
        ("shape_rewards", "did you mean `shape_reward`"),
        ("sample_instance", "parameter `source`"),
        ("placement_mask", "would not follow"),
        ("is_over", "would not follow"),
    ],
)
def test_a_method_that_would_be_ignored_is_refused(name, method, advice):
    variant = type("Mine", (variants.of(name).Changed,), {method: lambda self: 0})

    with pytest.raises(UserError, match=rf"^Mine\.{method}: .*{advice}"):
        allocenv.make(variant())


def test_the_check_names_a_method_that_nothing_calls():
    variant = type("Mine", (VM,), {"features": lambda self: 0, "shape_reward": lambda self, step: step.reward})

    note, *_ = allocenv.check_problem(variant(**SMALL_PARAMS["vm"]), episodes=1)

    assert note.startswith("Mine.features: nothing calls")
    assert "extra_bin_features" in note


def test_a_parameter_that_would_be_ignored_is_refused():
    class Undecorated(VM):
        n_pms: int = 4

    @dataclass(frozen=True)
    class Untyped(VM):
        n_pms = 4

    @dataclass(frozen=True)
    class Misspelt(VM):
        max_move: int = 4

    for variant, advice in ((Undecorated, "Write @dataclass"), (Untyped, "n_pms: int"), (Misspelt, "`max_moves`")):
        with pytest.raises(UserError, match=advice):
            allocenv.make(variant())


def test_helpers_and_constants_are_allowed():
    class Helped(VM):
        PRICE = 0.5

        def price_of(self, step):
            return self.PRICE

        def shape_reward(self, step):
            return -self.price_of(step)

    allocenv.check_problem(Helped(**SMALL_PARAMS["vm"]), episodes=1)


def test_a_class_with_its_own_dynamics_and_spec_is_a_new_problem():
    class Doubled(VM):
        def step(self, state, actions, out, lo, hi):
            super().step(state, actions, out, lo, hi)
            out.rewards[lo:hi] *= 2

        def cost(self, state, row):
            return 2 * super().cost(state, row)

    allocenv.register(allocenv.ProblemSpec(Doubled))

    allocenv.make(Doubled(n_pms=4))
    assert list(solvers_of(Doubled())) == ["random", "first_fit", "greedy"]


@pytest.mark.parametrize(
    ("method", "result", "message"),
    [
        ("shape_reward", None, "a finite number, got None"),
        ("shape_reward", np.zeros(2), "a finite number, got an array"),
        ("extra_bin_features", np.zeros(4), "a dictionary"),
        ("extra_bin_features", {"short": np.zeros(3)}, "each of the 4 rows"),
        ("extra_context_features", {"ratio": np.nan}, "'ratio' is not finite"),
    ],
)
def test_a_wrong_result_of_a_hook_is_named(method, result, message):
    variant = type("Mine", (VM,), {method: lambda *arguments: result})

    with pytest.raises(UserError, match=rf"^Mine\.{method}: .*{message}"):
        allocenv.check_problem(variant(**SMALL_PARAMS["vm"]))


@pytest.mark.parametrize(
    ("name", "config"),
    [("storage", "sibyl"), ("storage", "harmonia"), ("storage", "page_value"), ("task", "preassign")],
)
def test_an_agent_that_bypasses_the_hooks_refuses_them(name, config):
    with pytest.raises(UserError, match="computes its own rewards and features"):
        allocenv.train(
            f"{variants.path_of(name)}.Changed/{config}", overrides=SMALL_PARAMS[name] | {"train.n_eval_episodes": 1}
        )
