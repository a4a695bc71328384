"""TODO."""

import sys
from collections.abc import Callable
from typing import Any

from allocenv.core.batch import Batch

# Render modes: `ansi` returns text, `rgb_array` an image, `human` prints text to the terminal. Only single environments
# have `human`, which is drawn automatically in every step.
HUMAN = "human"
BATCH_MODES = ["ansi", "rgb_array"]
RENDER_MODES = [*BATCH_MODES, HUMAN]
RENDER_FPS = 4
_CLEAR = "\x1b[H\x1b[2J"


def expect_render_mode(mode: str | None, modes: list[str]) -> None:
    """Raise ValueError for an unknown render mode."""
    if mode is not None and mode not in modes:
        raise ValueError(f"Expected render_mode None or one of {', '.join(modes)}, got {mode!r}.")


def rendered(mode: str | None, text: Callable[[], str], figure: Callable[[], Any]) -> Any:
    """Return text, an array uint8 [height, width, 3], or None if the text was printed or no render mode is set."""
    if mode == "ansi":
        return text()
    if mode == "rgb_array":
        from allocenv.utils.plotting import to_pixels

        return to_pixels(figure())
    if mode == HUMAN:
        sys.stdout.write((_CLEAR if sys.stdout.isatty() else "\n") + text() + "\n")
        sys.stdout.flush()
    return None


def render_row(batch: Batch, b: int, mode: str | None) -> Any:
    """Render row b of a batch; see `rendered`."""
    problem, state = batch.problem, batch.state
    return rendered(mode, lambda: problem.render_text(state, b), lambda: problem.render_figure(state, b))
