"""The problems, agents and runs that are timed, and the rivals that play them."""

import json
import shutil
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
from sb3_contrib import MaskablePPO
from sb3_contrib.common.maskable.utils import get_action_masks

import allocenv
from allocenv.core import Array, Problem
from allocenv.utils.files.checksums import read_verified, with_checksum
from benchmarks.speed.table.measuring import Rival, cpu_seconds, measure

#: Each problem's parameters at the usual size, and at ten times that.
SIZES: dict[str, tuple[dict[str, Any], ...]] = {
    "vm": ({}, {"n_pms": 1000}),
    "storage": ({}, {"episode": 60_000, "min_episode": 10_000}),
    "task": ({}, {"n_entities": 600, "n_tasks": 300}),
    "budget": ({}, {"prompts": 2560, "offered": 640}),
}
N_ROWS = (16, 4)  # at each size; large rows gain nothing from a batch
TRAINED_ON = {"vm": {"n_pms": 20}, "budget": {"offered": 16}}  # as in the configs of `maskable_ppo`


def first_legal(obs: Mapping[str, Array]) -> int:
    """The cheapest function that `evaluate` takes."""
    return int(obs["action_mask"].argmax())


def steps_in_decision(problem: Problem) -> int:
    """Return the number of steps that a Gymnasium environment needs for one decision."""
    return 2 if problem.sizes.slots > 1 else 1


def untrained_sb3_model(name: str) -> allocenv.Agent:
    """Return MaskablePPO with `SetPolicy`, as a user would load their own model."""
    envs = allocenv.make_sb3(name, 1, **TRAINED_ON.get(name, {}))
    return allocenv.load(MaskablePPO(allocenv.SetPolicy, envs, n_steps=64, seed=0))


def kernel_player(problem: Problem, n_rows: int) -> Rival:
    """Return the limit for any environment: a batch that observes and steps, and does nothing else."""
    rng = np.random.default_rng(0)
    batch = allocenv.Batch(problem, n_rows)
    batch.reset(0)

    def decide() -> tuple[float, float]:
        obs, observing = _timed(batch.observe)
        slots = _any_legal(obs.slot_mask, rng)
        (masks, _), describing = _timed(lambda: (batch.placement_mask(slots), batch.placement_features(slots)))
        outcome, stepping = _timed(batch.step, np.column_stack([slots, _any_legal(masks, rng)]))
        batch.restart(np.flatnonzero(outcome.terminated | outcome.truncated))
        return observing + describing + stepping, n_rows

    return decide


def policy_player(agent: allocenv.Agent, problem: Problem) -> Rival:
    """Return the limit for `predict`: the agent's policy on one row, less the observation, which `predict` is given."""
    policy = agent.policy(problem)
    batch = allocenv.Batch(problem, 1)
    batch.reset(0)
    observe = batch.graph if agent.graph else batch.observe

    def decide() -> tuple[float, float]:
        observe()  # the first call after a step also fills the caches
        _, observing = _timed(observe)
        actions, choosing = _timed(policy, batch)
        outcome = batch.step(actions)
        batch.restart(np.flatnonzero(outcome.terminated | outcome.truncated))
        return choosing - observing, 1

    return decide


def env_player(env: Any, n_steps: int) -> Rival:
    """Return a rival that times a decision of `n_steps` in any kind of environment. Steps that reset are left out."""
    rng = np.random.default_rng(0)
    is_sb3 = hasattr(env, "env_method")
    is_vector = hasattr(env, "num_envs")
    obs = env.reset() if is_sb3 else env.reset(seed=0)[0]
    will_reset = False

    def step(action: Array) -> Any:
        if is_sb3:
            get_action_masks(env)  # as MaskablePPO does
        return env.step(action)

    def decide() -> tuple[float, float]:
        nonlocal obs, will_reset
        times = []
        for _ in range(n_steps):
            (obs, _, *ends, _), seconds = _timed(step, _any_legal(obs["action_mask"], rng))
            has_ended = bool(np.any(ends))
            if not (has_ended or will_reset):
                times.append(seconds)

            will_reset = has_ended and is_vector and not is_sb3
            if has_ended and not is_vector:
                obs, _ = env.reset()
        return sum(times), getattr(env, "num_envs", 1) * len(times) / n_steps

    return decide


def predict_player(agent: Any, env: Any, n_steps: int) -> Rival:
    """Return a rival that times only the calls of `predict` for a decision of `n_steps`."""
    obs, _ = env.reset(seed=0)

    def decide() -> tuple[float, float]:
        nonlocal obs
        total = 0.0
        for _ in range(n_steps):
            (action, _), seconds = _timed(agent.predict, obs)
            total += seconds
            obs, _, terminated, truncated, _ = env.step(action)
            if terminated or truncated:
                obs, _ = env.reset()
        return total, 1

    return decide


def evaluation_player(problem: str | Problem, agent: object, **options: Any) -> Rival:
    """Return a rival that times a whole evaluation, and counts the agent's decisions."""

    def evaluate() -> tuple[float, float]:
        results, seconds = _timed(lambda: allocenv.evaluate(problem, {"agent": agent}, **options))
        return seconds, sum(row.decisions for row in results.rows)

    return evaluate


def short_run(config: str, out: str, settings: Mapping[str, Any]) -> Path:
    """Train for a moment, and return the folder of the run."""
    measure(lambda: allocenv.train(config, overrides=settings, out=out, progress=False))
    return next(Path(out).rglob("config.toml")).parent


@cache
def budget_run() -> Path:
    """Return the folder of a short run on `budget`."""
    settings = {"train.total_steps": 800, "train.n_envs": 8, "train.eval_every": 32, "train.n_eval_episodes": 2}
    settings |= {"agent_params.n_steps": 4, "agent_params.batch_size": 32, "prompts": 32, "offered": 8}
    return short_run("budget", "one_run", settings)


@cache
def folder_of_runs(n_runs: int) -> Path:
    """Return a folder with this many seeds of `budget_run`. They are copies, with the seed rewritten."""
    run = budget_run()
    folder = Path(f"runs{n_runs}")
    for seed in range(n_runs):
        name = run.name.replace("seed0", f"seed{seed}")
        copy = Path(shutil.copytree(run, folder.joinpath(*run.parts[1:-1], name)))

        config = (run / "config.toml").read_text()
        (copy / "config.toml").write_text(config.replace("seed = 0", f"seed = {seed}").replace(run.name, name))
        manifest = read_verified(run / "run.json")
        manifest["settings"]["seed"] = seed
        (copy / "run.json").write_text(json.dumps(with_checksum(manifest)))
    return folder


def _any_legal(masks: Array, rng: np.random.Generator) -> Array:
    return (masks * (1 + rng.random(masks.shape))).argmax(axis=-1)


def _timed(function: Callable[..., Any], *arguments: object) -> tuple[Any, float]:
    start = cpu_seconds()
    result = function(*arguments)
    return result, cpu_seconds() - start
