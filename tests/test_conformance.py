"""What holds for every problem, so that whoever knows one of them knows them all."""

import json
import subprocess
import sys
from itertools import islice, permutations

import gymnasium
import numpy as np
import pytest
import typer

import allocenv
from allocenv.agents.config import RunConfig, configs_for_problem
from allocenv.agents.config.train import N_EVALUATIONS
from allocenv.agents.training.loop import QUIET, train
from allocenv.agents.training.validation import Validation
from allocenv.cli.app import app
from allocenv.core.batch import Batch
from allocenv.core.resource_state import ResourceState
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import PolicySolver
from allocenv.core.solving.solver import SolverOptions
from allocenv.evaluation import kinds
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.inputs.setting import choose_setting
from allocenv.heuristics import first_fit, random_legal
from allocenv.problems.registry import REGISTRY, solvers_of, spec_of
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Weight, with_weight
from allocenv.wrappers.two_step import is_two_step
from benchmarks.leaderboard.cells import LARGE_CONFIGS
from tests.support.notes import words
from tests.support.task_configs import TASK_CONFIGS
from tests.support.training import SHORT_TRAINING, SMALL_FILE, SMALL_PARAMS, assert_same_weights

every_problem = pytest.mark.parametrize("name", REGISTRY)

PLANNING_PROBLEMS = ("vm", "storage", "missions", "budget")
OBSERVATION_KEYS = {"slots", "bins", "context", "slot_mask", "slot_bin", "stage", "chosen", "placements", "action_mask"}

#: The configs whose agents need another kind of action, observation or simulation. Each has its own charts.
OTHER_SETTINGS = {
    "vm/balance": {"objective": "balance", "view": 2},
    "vm/empty": {"objective": "empty", "view": 2},
    "vm/fill": {"objective": "fill", "view": 2, "source": "gpus"},
    "vm/general": {"objective": "empty", "view": 2},
    "missions/projects_maskable_ppo": {"preset": "plain_projects"},
    "storage/harmonia": {"loop": "open", "accounting": "background"},
    "storage/page_value": {"loop": "open", "accounting": "background"},
    "storage/saving": {"reward": "saving"},
    "storage/sibyl": {"accounting": "free_evictions"},
    "task/preassign": {"action": "entity"},
    "task/preassign_almighty": {"preset": "almighty", "action": "entity"},
    "task/preassign_sac": {"action": "entity"},
    "task/preassign_sac_almighty": {"preset": "almighty", "action": "entity"},
    "vm/plain": {"observation": "plain"},
    "vm/vmr2l_plain": {"observation": "plain"},
}

DISCOUNT = 0.99  # Stable-Baselines3's default
LONGEST_EPISODE = 500  # actions; by then a reward is discounted to less than a hundredth
N_COMPARED_INSTANCES = 8
CLEAR_DIFFERENCE = 3.0  # in standard errors


def first_legal(obs):
    return obs["action_mask"].argmax()


def commands_below(command, path=()):
    """Yield the words and the Click command of every command that has no subcommands."""
    if not hasattr(command, "list_commands"):
        yield path, command
        return

    for word in command.list_commands(None):
        yield from commands_below(command.get_command(None, word), (*path, word))


def resource_states(state):
    """Return every `ResourceState` within a problem's state."""
    if isinstance(state, ResourceState):
        return [state]
    return [found for field in state if isinstance(field, tuple) for found in resource_states(field)]


@pytest.fixture
def generated_file(name, cli):
    """The name of a file that `data generate` has written into the test's folder."""
    status, _, err = cli("data", "generate", name, "--out", "data.json", *SMALL_FILE.get(name, ()))
    assert status == 0, err
    return "data.json"


# The environment


@every_problem
def test_the_gymnasium_id_is_the_environment_of_make(name):
    registered = gymnasium.make(f"allocenv/{REGISTRY[name].env_name}")
    made = allocenv.make(name)

    assert isinstance(registered.action_space, gymnasium.spaces.Discrete)
    assert registered.action_space == made.action_space
    assert registered.observation_space == made.observation_space
    assert set(made.observation_space) == OBSERVATION_KEYS
    np.testing.assert_equal(registered.reset(seed=0)[0], made.reset(seed=0)[0])


@every_problem
def test_the_vector_form_of_the_id_has_the_same_spaces(name):
    envs = gymnasium.make_vec(f"allocenv/{REGISTRY[name].env_name}", num_envs=2)
    env = allocenv.make(name)

    assert envs.single_action_space == env.action_space
    assert envs.single_observation_space == env.observation_space


@every_problem
def test_an_action_is_legal_exactly_if_the_mask_allows_it(name):
    env = allocenv.make(name)
    rng = np.random.default_rng(0)
    obs, _ = env.reset(seed=0)

    for _ in range(200):
        is_placing = obs["stage"][0] == 1
        action = rng.choice(np.flatnonzero(obs["action_mask"]))
        if is_placing and rng.random() < 0.3:
            action = rng.integers(env.action_space.n)
        is_allowed = bool(obs["action_mask"][action])

        obs, _, terminated, truncated, info = env.step(action)
        assert bool(info["illegal"]) != is_allowed
        if terminated or truncated:
            obs, _ = env.reset()


@every_problem
def test_the_assignment_is_kept_in_a_resource_state(name):
    assert len(resource_states(Batch(allocenv.make_problem(name), 1).state)) == 1


@pytest.mark.slow
@every_problem
def test_the_environment_imports_no_solver_and_opens_no_file_of_an_agent(name):
    script = f"""
import json, sys
opened = []
sys.addaudithook(lambda event, arguments: opened.append(str(arguments[0])) if event == "open" else None)
import allocenv
allocenv.make({name!r}).reset(seed=0)
print(json.dumps([*sys.modules, *opened]))
"""
    output = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout

    forbidden = (f"allocenv.problems.{name.replace('/', '.')}.solvers", "allocenv.agents", "agents/pretrained")
    assert [item for item in json.loads(output) if any(part in item for part in forbidden)] == []


# The reward


def solvers_to_compare(problem):
    """Return the naive method, the best rule, and policies that an agent could fall into, by name."""
    solvers = {
        "random": PolicySolver(lambda problem, rng: random_legal(rng)),
        "first_fit": PolicySolver(lambda problem, rng: first_fit),
    }
    if problem.may_stop:
        solvers["do_nothing"] = PolicySolver(lambda problem, rng: lambda batch: [problem.noop_action])
    for rule in spec_of(problem).observation_rules:
        solvers[f"loaded_{rule}"] = PolicySolver(lambda problem, rng, rule=rule: allocenv.load(rule).policy(problem))

    baselines = spec_of(problem).report.baselines(problem)
    return solvers | {name: solvers_of(problem)[name].solver for name in (baselines.naive, baselines.rule)}


def discounted_return(problem, rewards):
    """Return the discounted sum of the rewards in `allocenv.make`, where an action may take two steps.

    A longer episode counts as several, since its start says little about the rest.
    """
    steps_per_action = 2 if is_two_step(problem) else 1
    steps = steps_per_action * (np.arange(len(rewards)) % LONGEST_EPISODE)
    return rewards @ DISCOUNT**steps


def discounted_settings():
    """Yield each problem with its parameters. `budget/rounds` trains on single updates, and its page says why."""
    params = {"storage": {"max_requests": 8_000}, "budget/rounds": {"single_update": 64}}
    for name in REGISTRY:
        yield pytest.param(name, params.get(name, {}), id=name)


@pytest.mark.long
@pytest.mark.parametrize(("name", "params"), [*discounted_settings()])
def test_discounted_rewards_order_policies_as_the_objective_does(name, params):
    problem = allocenv.make_problem(name, **params)
    instances = [instance for _, instance in islice(problem.instance_set("test"), N_COMPARED_INSTANCES)]
    problem = problem.for_instances(instances)
    options = SolverOptions(1.0, np.random.default_rng(0))

    objectives = {}
    returns = {}
    for method, solver in solvers_to_compare(problem).items():
        plans = [solver(problem, instance, options) for instance in instances]
        if any(plan.measurement is not None for plan in plans):  # it runs inside the simulator, without rewards
            continue

        episodes = [replay(problem, instance, plan.actions) for instance, plan in zip(instances, plans, strict=True)]
        objectives[method] = np.array([episode.costs[-1] for episode in episodes])
        returns[method] = np.mean([discounted_return(problem, episode.rewards) for episode in episodes])

    clear_wins = []
    for winner, loser in permutations(objectives, 2):
        gains = objectives[loser] - objectives[winner]
        standard_error = gains.std(ddof=1) / np.sqrt(len(gains))
        if (gains > 0).all() or gains.mean() > CLEAR_DIFFERENCE * standard_error:
            clear_wins.append((winner, loser))

    assert clear_wins, objectives
    assert [(winner, loser) for winner, loser in clear_wins if returns[winner] <= returns[loser]] == [], returns


# Training


@every_problem
@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo", "ppo", "stable_baselines3:DQN"])
def test_any_agent_can_be_named_without_writing_a_config(name, agent):
    config = RunConfig.load(f"{name}/{agent}")

    assert (config.problem, config.agent) == (name, agent)
    assert RunConfig.load(name, {"agent": agent}) == config


@every_problem
def test_a_problem_alone_names_its_two_stage_agent_and_maskable_ppo_has_a_config_too(name):
    assert RunConfig.load(name) == RunConfig.load(f"{name}/two_stage")
    assert {"two_stage", "maskable_ppo"} <= set(configs_for_problem(name).values())


@every_problem
def test_all_configs_of_an_environment_validate_as_evaluate_does_by_default(name):
    environments = REGISTRY[name].environments.values()

    for config_name in configs_for_problem(name):
        config = RunConfig.load(config_name)

        if config_name == "task/varied":  # its days differ so much that it needs more of them
            assert config.params == {"source": "varied"}
            continue

        assert config.train.n_eval_episodes is None, config_name
        if task_name := {large: task for task, large in LARGE_CONFIGS.items()}.get(config_name):
            assert config.params == RunConfig.load(TASK_CONFIGS[task_name]).params, config_name
        elif config_name not in TASK_CONFIGS.values():  # those validate on their tasks, as test_task_configs.py checks
            assert config.params in environments or config.params == OTHER_SETTINGS.get(config_name), config_name


@every_problem
def test_training_validates_on_the_set_validation(name):
    overrides = {"params.max_requests": 400} if name == "storage" else {}
    config = RunConfig.load(name, overrides | {"train.n_eval_episodes": 2})

    setting = choose_setting(name, config.params, "validation", limit=2, agent_groups={})

    assert fingerprint(Validation.of(config).instances) == fingerprint([instance for _, instance in setting.instances])


@every_problem
@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo"])
def test_a_recommended_config_has_enough_iterations_for_a_dense_curve_and_draws_pictures(name, agent):
    config = RunConfig.load(f"{name}/{agent}")
    longest_iteration = config.train.n_envs * config.agent_params.n_steps

    assert config.train.total_steps // longest_iteration >= N_EVALUATIONS - 1
    assert config.train.eval_every is None
    assert config.train.figures


@pytest.mark.parametrize("name", ["storage", "budget"])
def test_a_costly_validation_runs_only_ten_times_unless_the_training_is_long(name):
    config = RunConfig.load(name)
    validation = Validation.of(config)

    assert validation.n_affordable(config.train.total_steps) == 10
    assert validation.n_affordable(10_000 * config.train.total_steps) == N_EVALUATIONS


@every_problem
@pytest.mark.slow
def test_a_resumed_training_ends_with_the_weights_of_an_uninterrupted_one(name, tmp_path):
    overrides = SHORT_TRAINING | {f"params.{key}": value for key, value in SMALL_PARAMS[name].items()}
    overrides |= {"agent_params.group_size": 1, "agent_params.critic": True}
    first_half = RunConfig.load(f"{name}/two_stage", overrides)
    whole = RunConfig.load(f"{name}/two_stage", overrides | {"train.total_steps": 64})

    train(whole, tmp_path / "uninterrupted", display=QUIET)
    train(first_half, tmp_path / "resumed", display=QUIET)
    result = train(whole, tmp_path / "resumed", display=QUIET)

    assert result.step == 64
    assert_same_weights(tmp_path / "resumed", tmp_path / "uninterrupted")


# Instances


@every_problem
def test_the_sets_test_and_validation_exist_and_differ(name):
    problem = allocenv.make_problem(name)
    test, validation = (
        {fingerprint(instance) for _, instance in islice(problem.instance_set(set_name), 3)}
        for set_name in ("test", "validation")
    )

    assert {"test", "validation"} <= set(spec_of(problem).instance_sets)
    assert len(test) == len(validation) == 3
    assert test.isdisjoint(validation)


def listed_sets():
    """Yield each problem with each of its sets. Those that are not synthetic, or that others made, need files."""
    published_sets = {"published", "dcmrta", "heteromrta"}
    for name in REGISTRY:
        spec = spec_of(allocenv.PROBLEMS[name])
        for set_name in spec.instance_sets:
            needs_data = set_name in spec.origins or set_name in published_sets
            yield pytest.param(name, set_name, marks=pytest.mark.data if needs_data else ())


@pytest.mark.slow
@pytest.mark.parametrize(("name", "set_name"), [*listed_sets()])
def test_the_objective_differs_between_the_instances_of_a_listed_set(name, set_name):
    """An objective that is compiled for other instances is easily the same for all."""
    rows = allocenv.evaluate(name, instances=set_name, against="naive", limit=3, progress=False, processes=1).rows

    assert all(row.legal and np.isfinite(row.objective) for row in rows)
    assert len(rows) == 1 or len({row.objective for row in rows}) > 1


@pytest.mark.slow
@every_problem
def test_a_loop_over_the_test_set_agrees_with_evaluate(name):
    params = {"max_requests": 400} if name == "storage" else {}
    problem = allocenv.make_problem(name, **params)
    _, instance = next(problem.instance_set("test"))

    env = allocenv.make(problem.for_instances([instance]))
    obs, info = env.reset(options={"instance": instance})
    terminated = truncated = False
    while not (terminated or truncated):
        obs, _, terminated, truncated, info = env.step(first_legal(obs))

    results = allocenv.evaluate(name, {"mine": first_legal}, against=[], limit=1, **params)
    assert results.to_pandas().objective["mine"] == pytest.approx(info["metrics/objective"])


# From a file to a table and a plan


@every_problem
def test_a_generated_file_trains_and_the_agent_has_no_say_in_the_test_set(name, generated_file):
    overrides = SHORT_TRAINING | {"params.source": generated_file}
    run = allocenv.train(f"{name}/maskable_ppo", overrides=overrides, progress=False)
    params = {"max_requests": 400} if name == "storage" else {}

    with_agent = allocenv.evaluate(name, {"mine": run}, against=[], limit=1, **params)
    without_agent = allocenv.evaluate(name, against="random", limit=1, **params)

    assert with_agent.fingerprints == without_agent.fingerprints
    assert with_agent.params == without_agent.params
    assert with_agent.kinds == {"mine": kinds.YOURS}


@every_problem
def test_evaluate_plays_the_main_baselines_on_a_generated_file(name, generated_file, cli, tmp_path):
    options = ("--instances", generated_file, "--limit", 1, "--seconds", 0.05, "--out", "results")
    status, out, err = cli("evaluate", name, *options)
    assert status == 0, err

    problem = allocenv.make_problem(name)
    baselines = spec_of(problem).report.baselines(problem)
    further_methods = {*baselines.rivals, *baselines.also_shown}  # rivals play on a user's data
    expected = {*baselines._replace(rivals=None, also_shown=None), *further_methods} - {None}
    assert set(read_results(tmp_path / "results").methods) == expected
    assert f"{generated_file} (user-supplied data)" in " ".join(out.split())
    assert max(len(line) for line in out.splitlines() if "─" in line) <= 100


@pytest.mark.parametrize("name", PLANNING_PROBLEMS)
def test_the_function_plan_writes_what_the_command_writes(name, generated_file, cli, tmp_path):
    status, _, err = cli("plan", name, "--input", generated_file, "--out", "by_command")
    assert status == 0, err
    allocenv.plan(name, generated_file, out="by_function")

    by_command, by_function = (
        sorted(path.name for path in (tmp_path / folder).iterdir()) for folder in ("by_command", "by_function")
    )
    assert by_function == by_command != []


@pytest.mark.parametrize("name", sorted(set(REGISTRY) - set(PLANNING_PROBLEMS)))
def test_a_problem_that_cannot_plan_has_no_such_command(name):
    assert ("plan", name) not in dict(commands_below(typer.main.get_command(app)))
    with pytest.raises(ValueError, match="missions"):
        allocenv.plan(name, "data.json")


def test_an_option_has_one_name_everywhere():
    commands = dict(commands_below(typer.main.get_command(app)))
    options = [parameter.opts for command in commands.values() for parameter in command.params]

    assert [names for names in options if len(names) > 1] == []
    assert ["--time"] not in options

    evaluate_options = {tuple(option.name for option in commands["evaluate", name].params) for name in REGISTRY}
    assert len(evaluate_options) == 1


# Tables


@pytest.mark.slow
def test_a_row_is_one_episode_and_its_searches_are_no_worse():
    results = allocenv.evaluate(
        "vm",
        {"mine": "vm_two_stage"},
        against="two_stage,two_stage_sampled,two_stage_beam",
        sampled=True,
        beam=True,
        limit=2,
        seconds=0.05,
        n_pms=10,
        max_moves=5,
    )
    objectives = results.to_pandas().objective

    assert objectives["mine"] == pytest.approx(objectives["two_stage"])
    for search in ("sampled", "beam"):
        assert objectives[f"mine_{search}"] == pytest.approx(objectives[f"two_stage_{search}"])
        assert objectives[f"two_stage_{search}"] <= objectives["two_stage"]
        assert {row.limit for row in results.rows if row.method.endswith(search)} == {0.05}
        assert f"NAME_{search} " in words(with_weight(results.notes, Weight.DETAIL))


@pytest.mark.slow
def test_the_best_of_many_episodes_has_at_least_one_whole_episode():
    results = allocenv.evaluate("vm", against="two_stage,two_stage_sampled", limit=1, seconds=0.001, n_pms=20)
    objectives = results.to_pandas().objective

    assert objectives["two_stage_sampled"] <= objectives["two_stage"]


def test_a_bound_is_among_the_notes_of_the_table_and_not_ranked():
    results = allocenv.evaluate("task", against="greedy", limit=2)

    assert results.methods == ["greedy"]
    assert all(results.bounds[row.instance] < row.objective for row in results.rows)
    assert f"above {-np.mean([*results.bounds.values()]):.2f}" in results.to_markdown()


@pytest.mark.slow
def test_an_exact_solver_says_when_it_has_run_out_of_time():
    hurried = allocenv.evaluate("vm", against="exact", instances="pods", limit=1, seconds=0.001)
    unhurried = allocenv.evaluate("vm", against="exact", limit=1, seconds=5, n_pms=6)

    assert "exact ran out of time in 1 of 1 runs" in hurried.to_markdown()
    assert "out of time" not in str(unhurried)


def test_a_rule_that_needs_only_the_observation_loads_as_an_agent():
    results = allocenv.evaluate("vm", {"loaded": "look_ahead"}, against="look_ahead", limit=2, n_pms=10, max_moves=4)

    objectives = results.to_pandas().objective
    assert objectives["loaded"] == pytest.approx(objectives["look_ahead"])


def test_a_rule_refuses_the_observations_of_another_problem():
    obs, _ = allocenv.make("voting").reset(seed=0)
    with pytest.raises(ValueError, match="It is a heuristic for vm"):
        allocenv.load("look_ahead").predict(obs)


@pytest.mark.slow
def test_evaluating_rules_loads_no_torch():
    script = (
        "import sys, allocenv; str(allocenv.evaluate('vm', against='greedy', limit=2));"
        "print('torch' in sys.modules or 'scipy.stats' in sys.modules)"
    )
    assert (
        subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout == "False\n"
    )
