"""Stepping the environments, and acting on or drawing one observation."""

from collections.abc import Iterator
from functools import partial

import gymnasium as gym
from matplotlib.figure import Figure
from stable_baselines3 import PPO
from stable_baselines3.common.env_util import make_vec_env

import allocenv
from allocenv.agents.acting.observations import as_observations
from allocenv.utils.display.plotting import DPI, to_pixels
from allocenv.wrappers.conversion import ObsDict
from benchmarks.speed.table.measuring import Cost, Timing, alone, calling, measure, races, repeated, timings
from benchmarks.speed.table.players import (
    N_ROWS,
    SIZES,
    env_player,
    kernel_player,
    policy_player,
    predict_player,
    steps_in_decision,
    untrained_sb3_model,
)


def step() -> Iterator[Timing]:
    for name, sizes in SIZES.items():
        env_id = allocenv.make(name).spec.id
        steps, resets = [], []
        for params, n_rows in zip(sizes, N_ROWS, strict=True):
            problem = allocenv.make_problem(name, **params)
            envs = {
                "gym.make": gym.make(env_id, **params),
                "gym.make_vec": gym.make_vec(env_id, n_rows, **params),
                "make_sb3": allocenv.make_sb3(name, n_rows, **params),
                "SB3's make_vec_env": make_vec_env(partial(gym.make, env_id, **params), n_rows, seed=0),
            }
            players = {interface: env_player(env, steps_in_decision(problem)) for interface, env in envs.items()}
            steps.append({"kernel": kernel_player(problem, n_rows), **players})

            kernel_reset = calling(_reset_and_observe, allocenv.Batch(problem, 1))
            resets.append({"kernel's reset": kernel_reset, "reset": calling(envs["gym.make"].reset)})

        yield from timings(name, races(steps), "kernel")
        yield from timings(name, races(resets), "kernel's reset")


def act() -> Iterator[Timing]:
    cartpole = predict_player(PPO("MlpPolicy", "CartPole-v1"), gym.make("CartPole-v1"), n_steps=1)
    yield Timing("CartPole: SB3's predict", alone(cartpole))

    for name, sizes in SIZES.items():
        pretrained = allocenv.load(f"{name}_two_stage")
        model = untrained_sb3_model(name)
        first_calls, acting, drawing = [], [], []
        for params in sizes:
            problem = allocenv.make_problem(name, **params)
            n_steps = steps_in_decision(problem)
            obs, _ = allocenv.make(problem).reset(seed=0)
            first_calls.append(partial(_first_predict, name, obs))

            graph_env = allocenv.make(problem, graph=pretrained.graph)
            players = {
                "batch policy": policy_player(pretrained, problem),
                "predict, pretrained": predict_player(pretrained, graph_env, n_steps),
                "predict, SB3 model": predict_player(model, allocenv.make(problem), n_steps),
                "the check within predict": calling(as_observations, name, obs, ()),
            }
            acting.append(players)

            image_env = allocenv.make(problem, "rgb_array")
            image_env.reset(seed=0)
            drawing.append({"an empty chart": calling(_draw_empty_chart), "render": calling(image_env.render)})

        acting_costs = races(acting)
        yield from timings(name, acting_costs, "batch policy")
        later_calls = [costs["predict, SB3 model"] for costs in acting_costs]
        yield Timing(f"{name}: first predict, SB3 model", repeated(first_calls), "a later decision", later_calls)
        _, render = timings(name, races(drawing), "an empty chart")
        yield render


def _first_predict(name: str, obs: ObsDict) -> Cost:
    return measure(partial(untrained_sb3_model(name).predict, obs))


def _reset_and_observe(batch: allocenv.Batch) -> None:
    batch.reset()
    batch.observe()


def _draw_empty_chart() -> None:
    figure = Figure(figsize=(8, 4.8), dpi=DPI)
    figure.subplots()
    to_pixels(figure)
