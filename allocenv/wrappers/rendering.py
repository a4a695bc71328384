"""The render modes: `ansi` returns text, `rgb_array` returns an image, and `human` prints text to the terminal."""

import sys
from collections.abc import Sequence

from allocenv.core import Array
from allocenv.core.batch import Batch
from allocenv.utils.display.escaping import encodable_text
from allocenv.utils.display.plotting import to_pixels
from allocenv.utils.errors import UserError

HUMAN = "human"
VECTOR_RENDER_MODES = ["ansi", "rgb_array"]
RENDER_MODES = [*VECTOR_RENDER_MODES, HUMAN]  # in `human` mode, a single environment renders itself at every step
RENDER_FPS = 4

_CLEAR_SCREEN = "\x1b[H\x1b[2J"


def validate_render_mode(mode: str | None, supported: Sequence[str]) -> None:
    """Raise UserError unless the mode is None or supported."""
    if mode is not None and mode not in supported:
        raise UserError(f"Expected render_mode None or one of {', '.join(supported)}, got {mode!r}.")


def render_row(batch: Batch, row: int, mode: str | None) -> str | Array | None:
    """Return one row of a batch as text or as an image. Return None without a mode, or after printing the text."""
    if mode == "ansi":
        return batch.problem.render_text(batch.state, row)
    if mode == "rgb_array":
        return render_image(batch, row)

    if mode == HUMAN:
        separator = _CLEAR_SCREEN if sys.stdout.isatty() else "\n"
        text = batch.problem.render_text(batch.state, row)
        print(separator + encodable_text(text, sys.stdout.encoding or "utf-8"), flush=True)
    return None


def render_image(batch: Batch, row: int) -> Array:
    """Return one row of a batch as an image, uint8 [height, width, 3]."""
    return to_pixels(batch.problem.render_figure(batch.state, row))
