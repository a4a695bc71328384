"""Stepping the environments, and acting on or drawing one observation."""

from collections.abc import Iterator
from functools import partial

import gymnasium as gym
from matplotlib.figure import Figure
from stable_baselines3 import PPO
from stable_baselines3.common.env_util import make_vec_env

import allocenv
from allocenv.utils.display.plotting import DPI, to_pixels
from benchmarks.speed.table.measuring import Timing, alone, calling, measure, race, timings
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
            steps.append(race({"kernel": kernel_player(problem, n_rows), **players}))

            kernel_reset = calling(_reset_and_observe, allocenv.Batch(problem, 1))
            resets.append(race({"kernel's reset": kernel_reset, "reset": calling(envs["gym.make"].reset)}))

        yield from timings(name, steps, "kernel")
        yield from timings(name, resets, "kernel's reset")


def act() -> Iterator[Timing]:
    cartpole = predict_player(PPO("MlpPolicy", "CartPole-v1"), gym.make("CartPole-v1"), n_steps=1)
    yield Timing("CartPole: SB3's predict", [alone(cartpole)])

    for name, sizes in SIZES.items():
        pretrained = allocenv.load(f"{name}_two_stage")
        model = untrained_sb3_model(name)
        first_calls, acting, drawing = [], [], []
        for params in sizes:
            problem = allocenv.make_problem(name, **params)
            n_steps = steps_in_decision(problem)
            first_calls.append(measure(partial(model.predict, allocenv.make(problem).reset(seed=0)[0])))

            graph_env = allocenv.make(problem, graph=pretrained.graph)
            players = {
                "batch policy": policy_player(pretrained, problem),
                "predict, pretrained": predict_player(pretrained, graph_env, n_steps),
                "predict, SB3 model": predict_player(model, allocenv.make(problem), n_steps),
            }
            acting.append(race(players))

            image_env = allocenv.make(problem, "rgb_array")
            image_env.reset(seed=0)
            drawing.append(race({"an empty chart": calling(_draw_empty_chart), "render": calling(image_env.render)}))

        yield from timings(name, acting, "batch policy")
        later_calls = [costs["predict, SB3 model"] for costs in acting]
        yield Timing(f"{name}: first predict, SB3 model", first_calls, "a later decision", later_calls)
        _, render = timings(name, drawing, "an empty chart")
        yield render


def _reset_and_observe(batch: allocenv.Batch) -> None:
    batch.reset()
    batch.observe()


def _draw_empty_chart() -> None:
    figure = Figure(figsize=(8, 4.8), dpi=DPI)
    figure.subplots()
    to_pixels(figure)
