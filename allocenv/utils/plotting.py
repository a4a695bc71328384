"""Conversion of matplotlib figures to images, without a window or global state."""

import io
import warnings
from importlib import import_module
from threading import Thread
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    from matplotlib.figure import Figure

DPI = 110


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
    canvas.draw()  # type: ignore[no-untyped-call]
    rgba = np.asarray(canvas.buffer_rgba())  # type: ignore[no-untyped-call]
    return rgba[..., :3].copy()


def prepare_drawing() -> None:
    """Import matplotlib in the background, so that the one-second import overlaps with a compiled search."""
    Thread(target=import_module, args=("matplotlib.figure",), daemon=True).start()
