"""Titles for matplotlib figures, and their conversion to images, without a window or global state."""

import io
import warnings
from collections.abc import Sequence
from importlib import import_module
from threading import Thread
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

from allocenv.utils.display.escaping import chart_text

if TYPE_CHECKING:
    from matplotlib.figure import Figure
    from matplotlib.text import Text

DPI = 110
GIF_COLOURS = 128
LAST_FRAME_MILLISECONDS = 3000
TITLE_INCHES = 0.4
RIGHT_MARGIN = 0.98  # as a share of the figure's width


def name_figure(figure: "Figure", title: str) -> None:
    """Write a title, such as the method that played an episode, into a new band above all that the figure shows."""
    width, height = figure.get_size_inches()
    figure.set_size_inches(width, height + TITLE_INCHES)

    if figure.get_layout_engine() is not None:  # it makes room by itself
        figure.suptitle(f"{chart_text(title)}\n{figure.get_suptitle()}".strip(), weight="bold", wrap=True)
        return

    # Positions are shares of the figure, so they must shrink for everything to stay where it was.
    share = height / (height + TITLE_INCHES)
    for axes in figure.axes:
        box = axes.get_position(original=True)
        axes.set_position((box.x0, box.y0 * share, box.width, box.height * share))
    for text in figure.texts:
        text.set_y(text.get_position()[1] * share)

    text = figure.text(0.02, (1 + share) / 2, chart_text(title), fontsize=14, weight="bold", va="center")
    shrink_to_fit(text, figure)


def shrink_to_fit(text: "Text", figure: "Figure") -> None:
    """Make a left-aligned text smaller until it ends within its figure. The user's names can have any length."""
    while text.get_window_extent().x1 > RIGHT_MARGIN * figure.bbox.width and float(text.get_fontsize()) > 1:
        text.set_fontsize(0.95 * float(text.get_fontsize()))


def to_png(figure: "Figure") -> bytes:
    """Return the figure as the content of a PNG file."""
    buffer = io.BytesIO()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # names may have characters that the font lacks
        figure.savefig(buffer, format="png", dpi=DPI)
    return buffer.getvalue()


def to_pixels(figure: "Figure") -> NDArray[np.uint8]:
    """Return the figure as an RGB image, [height, width, 3]."""
    from matplotlib.backends.backend_agg import FigureCanvasAgg

    canvas = FigureCanvasAgg(figure)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # names may have characters that the font lacks
        canvas.draw()  # type: ignore[no-untyped-call]
    rgba = np.asarray(canvas.buffer_rgba())  # type: ignore[no-untyped-call]
    return rgba[..., :3].copy()


def pixels_to_png(image: NDArray[np.uint8]) -> bytes:
    """Return an image, [height, width, 3], as the content of a PNG file."""
    from PIL import Image

    buffer = io.BytesIO()
    Image.fromarray(image).save(buffer, "PNG")
    return buffer.getvalue()


def side_by_side(images: Sequence[NDArray[np.uint8]]) -> NDArray[np.uint8]:
    """Return the images, each [height, width, 3], in one row. Lower ones are padded with white."""
    height = max(len(image) for image in images)
    padded = [np.pad(image, ((0, height - len(image)), (0, 0), (0, 0)), constant_values=255) for image in images]
    return np.hstack(padded)


def to_gif(frames: Sequence[NDArray[np.uint8]], milliseconds: int) -> bytes:
    """Return the frames, each [height, width, 3], as a looping GIF that rests on the last one."""
    from PIL import Image

    first, *others = [Image.fromarray(frame).quantize(GIF_COLOURS) for frame in frames]
    durations = [milliseconds] * len(others) + [LAST_FRAME_MILLISECONDS]

    buffer = io.BytesIO()
    first.save(buffer, "GIF", save_all=True, append_images=others, duration=durations, loop=0, optimize=True)
    return buffer.getvalue()


def prepare_drawing() -> None:
    """Import matplotlib in the background, so that the one-second import overlaps with a compiled search."""
    Thread(target=import_module, args=("matplotlib.figure",), daemon=True).start()
