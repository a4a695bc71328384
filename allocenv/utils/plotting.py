"""TODO."""

import io
import warnings
from importlib import import_module
from threading import Thread
from typing import Any

import numpy as np


def to_png(figure: Any) -> bytes:
    """Return a matplotlib Figure as a PNG file."""
    buffer = io.BytesIO()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # about characters missing from the font
        figure.savefig(buffer, format="png", dpi=110)
    return buffer.getvalue()


def to_pixels(figure: Any) -> Any:
    """Return a matplotlib Figure as an array uint8 [height, width, 3], without a window or global state."""
    from matplotlib.backends.backend_agg import FigureCanvasAgg  # a second to import; only pictures need it

    canvas: Any = FigureCanvasAgg(figure)
    canvas.draw()
    return np.asarray(canvas.buffer_rgba())[..., :3].copy()


def prepare_drawing() -> None:
    """Import matplotlib in the background. It takes a second, during which a search runs in compiled code."""
    Thread(target=import_module, args=("matplotlib.figure",), daemon=True).start()
