"""Pictures of an instance after a plan, and animations of the plan."""

import math

import numpy as np

from allocenv.core import Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.evaluation.files.result_files import ANIMATION, PICTURE
from allocenv.utils.plotting import to_gif, to_pixels, to_png

MAX_FRAMES = 60  # longer episodes skip steps
FRAME_MILLISECONDS = 250


def draw_plan(problem: Problem, instance: Instance, actions: IntArray, animate: bool = False) -> dict[str, bytes]:
    """Draw the instance after the actions, [n, 2], and with `animate` also step by step.

    Returns:
        The content of each picture by its file name.
    """
    actions = np.asarray(actions, np.int32).reshape(-1, 2)
    steps_per_frame = max(1, math.ceil(len(actions) / (MAX_FRAMES - 1)))

    batch = Batch(problem, 1)
    batch.load([instance])
    frames = []
    if animate:
        frames.append(to_pixels(problem.render_figure(batch.state, 0)))

    for step, action in enumerate(actions, start=1):
        batch.step(action[None])
        if animate and (step % steps_per_frame == 0 or step == len(actions)):
            frames.append(to_pixels(problem.render_figure(batch.state, 0)))

    files = {PICTURE: to_png(problem.render_figure(batch.state, 0))}
    if animate:
        files[ANIMATION] = to_gif(frames, FRAME_MILLISECONDS)
    return files
