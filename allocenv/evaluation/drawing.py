"""Pictures of an instance after a plan, and animations of the plan."""

import math
from collections.abc import Sequence
from io import BytesIO

import numpy as np

from allocenv.core import Array, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.evaluation.result_files import PICTURE
from allocenv.utils.plotting import to_pixels, to_png

ANIMATION = "episode.gif"
MAX_FRAMES = 60  # longer episodes skip steps
FRAME_MILLISECONDS = 250
LAST_FRAME_MILLISECONDS = 2000
N_COLOURS = 128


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
        files[ANIMATION] = _to_gif(frames)
    return files


def _to_gif(frames: Sequence[Array]) -> bytes:
    """Return the frames, each uint8 [height, width, 3], as a looping GIF."""
    from PIL import Image

    first, *others = [Image.fromarray(frame).quantize(N_COLOURS) for frame in frames]
    durations = [FRAME_MILLISECONDS] * len(others) + [LAST_FRAME_MILLISECONDS]

    buffer = BytesIO()
    first.save(buffer, "GIF", save_all=True, append_images=others, duration=durations, loop=0, optimize=True)
    return buffer.getvalue()
