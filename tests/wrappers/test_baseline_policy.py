"""The baselines play in a user's own loop as they do in an evaluation."""

import copy
import re

import gymnasium
import numpy as np
import pytest

import allocenv
from allocenv.problems.registry import REGISTRY
from allocenv.problems.score_scale import scale_methods
from tests.support import variants
from tests.support.paths import DOCS
from tests.support.training import SMALL_PARAMS

OWN_PROBLEM = "allocenv.examples.job_shop:JobShop"
SMALL_VMS = {"n_pms": 12, "max_moves": 8}
SMALL_DAYS = {"n_entities": 20, "n_tasks": 12}
SHORT_TRACES = {"episode": 200, "max_requests": 1_500}

#: A problem, its parameters, and the baselines to try besides the naive one and the best heuristic
SETTINGS = [
    ("vm", SMALL_VMS, "look_ahead linear best_fit filter_score"),
    ("vm", SMALL_VMS | {"observation": "plain", "move_price": 0.3}, "look_ahead"),
    ("vm", SMALL_VMS | {"objective": "empty"}, "greedy fewest_first"),
    ("storage", SHORT_TRACES, "heat"),
    ("storage", SHORT_TRACES | {"devices": "H,M,L", "heat_settings": "read_margin=0.5"}, "tuned_heat"),
    ("storage", SHORT_TRACES | {"mode": "migration"}, "heat readahead linear"),
    ("task", SMALL_DAYS, "linear_cma tuned_patience"),
    ("task", SMALL_DAYS | {"action": "member"}, "linear_cma proposed_greedy tuned_patience rate"),
    ("task", SMALL_DAYS | {"action": "member", "preset": "plain"}, "proposed_greedy proposed_patience nearest"),
    ("task", SMALL_DAYS | {"action": "entity"}, "linear_cma tuned_patience"),
    ("missions", SMALL_PARAMS["missions"], "linear critical_path"),
    ("budget", SMALL_PARAMS["budget"], "value_per_token equal_3"),
    ("budget/rounds", SMALL_PARAMS["budget/rounds"] | {"reserve": 0.0}, "tuned_retry"),
    ("voting", SMALL_PARAMS["voting"], "index gittins"),
    (OWN_PROBLEM, {}, "first_fit"),
]
every_setting = pytest.mark.parametrize(("problem", "params", "names"), SETTINGS)


def play(env, policy, **reset_options):
    """Return the objective of an episode, in which every action must be legal."""
    obs, info = env.reset(**reset_options)
    terminated = truncated = False
    while not (terminated or truncated):
        action = policy(obs)
        assert env.action_space.contains(action)
        obs, _, terminated, truncated, info = env.step(action)
        assert not info["illegal"]
    return float(info["metrics/objective"])


def evaluated(problem, name, instances):
    """Return the objectives that `evaluate` reports for a baseline."""
    results = allocenv.evaluate(problem, against=name, instances=instances, processes=1, progress=False)
    return [abs(row.objective) for row in results.rows if row.method == name]


@pytest.mark.slow
@every_setting
def test_a_baseline_reaches_the_objective_that_it_has_in_evaluate(problem, params, names):
    problem = allocenv.make_problem(problem, **params)
    instances = problem.validation_instances(3)
    env = gymnasium.make(allocenv.make(problem.for_instances(instances)).spec)
    naive, _ = scale_methods(problem)

    for name in ["heuristic", *names.split(), *([] if naive == "random" or "reserve" in params else ["naive"])]:
        policy = allocenv.baseline_policy(env, name)
        objectives = [abs(play(env, policy, options={"instance": instance})) for instance in instances]

        assert objectives == pytest.approx(evaluated(problem, policy.name, instances), rel=1e-6), name


@pytest.mark.slow
@every_setting
@pytest.mark.parametrize("two_step", [True, False])
def test_a_baseline_can_take_turns_with_another_policy_and_forgets_that_on_reset(problem, params, names, two_step):
    env = allocenv.make(problem, two_step=two_step, **params)
    other = allocenv.baseline_policy(env, "random")
    rng = np.random.default_rng(0)

    for name in names.split():
        policy = acting = allocenv.baseline_policy(env, name)
        objective = play(env, policy, seed=1)

        def mixed(obs, policy=policy):
            nonlocal acting
            is_forming = params.get("action") == "member" and env.batch.state.forming.task_bin[0] >= 0
            if not is_forming and (not two_step or env.problem.sizes.slots == 1 or obs["stage"][0] == 0):
                policy(obs)  # as for a label
                acting = other if rng.random() < 0.3 else policy
            return acting(obs)

        play(env, mixed, seed=2)
        env.step(policy(env.reset(seed=3)[0]))
        assert play(env, policy, seed=1) == objective, name


@pytest.mark.slow
@pytest.mark.parametrize("name", REGISTRY)
def test_a_variant_or_a_wrapper_does_not_change_the_baseline(name):
    control = allocenv.make(name, **SMALL_PARAMS[name])
    env = gymnasium.wrappers.FlattenObservation(
        allocenv.make(f"{variants.path_of(name)}.Changed", **SMALL_PARAMS[name])
    )

    for role in ("naive", "heuristic"):
        expected = play(control, allocenv.baseline_policy(control, role), seed=0)
        assert play(env, allocenv.baseline_policy(env, role), seed=0) == expected


@pytest.mark.slow
def test_the_best_heuristic_is_that_of_an_evaluation_on_the_validation_instances():
    for params in ({"objective": "cpu:32"}, {"source": "varied"}):
        env = allocenv.make("vm", **SMALL_VMS, **params)
        instances = env.problem.validation_instances(10)
        _, rules = scale_methods(env.problem)
        costs = {rule: sum(evaluated(env.problem, rule, instances)) for rule in rules}

        assert costs[allocenv.baseline_policy(env).name] == min(costs.values()) < max(costs.values())


@pytest.mark.slow
def test_without_prefetching_heat_places_as_no_prefetch_does():
    problem = allocenv.make_problem("storage", loop="open", **SHORT_TRACES)
    instances = problem.validation_instances(1)
    env = allocenv.make(problem.for_instances(instances))

    objective = play(env, allocenv.baseline_policy(env, "heat"), options={"instance": instances[0]})

    assert [objective] == pytest.approx(evaluated(problem, "no_prefetch", instances))


@pytest.mark.parametrize(
    ("problem", "name", "reason"),
    [
        ("missions", "annealing", "annealing plans a whole episode"),
        ("missions", "linaer", "did you mean `linear`"),
        ("missions", "planner", "no baseline that decides step by step"),
        ("budget", "oracle_rates", "is an oracle"),
        ("budget", "dapo", "needs an environment with max_group=16"),
        ("budget/rounds", "retry", "this environment's actions cannot express"),
        ("storage", "lru", "this environment's actions cannot express"),
        ("task", "rate", "needs an environment with action=entity"),
    ],
)
def test_any_other_method_is_refused_in_one_line(problem, name, reason):
    with pytest.raises(allocenv.UserError, match=f"{reason}.*Choose from heuristic, naive, "):
        allocenv.baseline_policy(allocenv.make(problem, **SMALL_PARAMS[problem]), name)


def test_it_needs_a_single_environment_that_has_been_reset():
    with pytest.raises(allocenv.UserError, match="expected a single environment"):
        allocenv.baseline_policy(allocenv.make_vec("budget", 2))
    with pytest.raises(allocenv.UserError, match="expected a call of `reset`"):
        allocenv.baseline_policy(allocenv.make("budget"))({})


def test_it_does_not_make_up_a_placement_for_the_slot_of_another_policy():
    env = allocenv.make("budget")
    policy = allocenv.baseline_policy(env)
    obs, _ = env.reset(seed=0)
    obs, *_ = env.step(int(policy(obs) == 0))

    with pytest.raises(allocenv.UserError, match="has no placement for another one"):
        policy(obs)


@pytest.mark.slow
def test_the_lines_of_the_manual_record_an_episode_and_a_copy_goes_on_alike():
    section = (DOCS / "how_to" / "load.md").read_text("utf-8").partition("## Let a baseline play")[2]
    code = re.search(r"```python\n(.*?)```", section, re.S)[1]
    variables = {"allocenv": allocenv}

    exec(code, variables)

    assert len(code.splitlines()) <= 10
    assert all(obs["action_mask"][action] for obs, action in variables["demonstrations"])
    env = copy.deepcopy(variables["env"])
    assert play(env, allocenv.baseline_policy(env), seed=0) == variables["info"]["metrics/objective"]
