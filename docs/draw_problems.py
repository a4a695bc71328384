"""Draw the four problems for the front page: `python docs/draw_problems.py`. These are sketches, not data."""

from pathlib import Path

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.patches import Circle, FancyBboxPatch, Rectangle

PICTURES = Path(__file__).parent / "pictures"

BLUE = "#0072b2"
ORANGE = "#e69f00"
GREEN = "#009e73"
GREY = "#b8b8b8"
INK = "#333333"

Point = tuple[float, float]


def block(axes: Axes, corner: Point, width: float, height: float, colour: str) -> None:
    axes.add_patch(Rectangle(corner, width, height, facecolor=colour, edgecolor="white", linewidth=1.5))


def frame(axes: Axes, corner: Point, width: float, height: float) -> None:
    axes.add_patch(FancyBboxPatch(corner, width, height, "round,pad=0.08", fill=False, edgecolor=INK, linewidth=1))


def label(axes: Axes, centre: Point, text: str, colour: str = INK) -> None:
    axes.text(*centre, text, ha="center", va="center", fontsize=9, color=colour)


def arrow(axes: Axes, start: Point, end: Point, bend: float = 0.0) -> None:
    style = {"arrowstyle": "-|>", "color": INK, "linewidth": 1.3, "connectionstyle": f"arc3,rad={bend}"}
    axes.annotate("", end, start, arrowprops=style)


def draw_vm(axes: Axes) -> None:
    """Two machines with a small gap each, and the move after which a large VM fits."""
    height = 0.7  # of one unit of a machine
    for left, sizes in ((0.6, (2, 1)), (2.2, (3,)), (5.8, (2,)), (7.4, (3, 1))):
        frame(axes, (left, 1.0), 1.2, 4 * height)

        bottom = 1.0
        for size in sizes:
            block(axes, (left, bottom), 1.2, size * height, ORANGE if size == 1 else GREY)
            bottom += size * height

    block(axes, (5.8, 1.0 + 2 * height), 1.2, 2 * height, BLUE)
    label(axes, (6.4, 1.0 + 3 * height), "new\nVM", "white")
    arrow(axes, (1.2, 3.1), (2.8, 3.4), bend=-0.7)
    arrow(axes, (3.9, 2.4), (5.3, 2.4))
    label(axes, (2.0, 0.45), "two small gaps")
    label(axes, (7.2, 0.45), "one large gap")


def draw_storage(axes: Axes) -> None:
    """A small, fast device above a large, slow one, and data on its way up."""
    frame(axes, (0.6, 3.1), 2.4, 0.8)
    for index, colour in enumerate((BLUE, BLUE, "white")):
        block(axes, (0.6 + 0.8 * index, 3.1), 0.8, 0.8, colour)

    frame(axes, (0.6, 0.9), 8.0, 0.8)
    for index in range(10):
        block(axes, (0.6 + 0.8 * index, 0.9), 0.8, 0.8, ORANGE if index == 5 else GREY)

    arrow(axes, (5.0, 1.75), (2.6, 3.4), bend=0.3)
    label(axes, (1.8, 2.65), "fast and small")
    label(axes, (4.6, 0.4), "slow and large")
    label(axes, (6.7, 2.9), "Will this be\nread soon?")


def draw_task(axes: Axes) -> None:
    """Robots with two skills, and tasks that need teams of them."""
    robots = {(0.9, 3.6): BLUE, (1.3, 2.3): ORANGE, (0.8, 1.2): BLUE, (2.7, 1.2): GREEN}
    for position, colour in robots.items():
        axes.add_patch(Circle(position, 0.3, color=colour))

    for bottom, needs in ((2.9, (BLUE, ORANGE)), (1.0, (GREEN, ORANGE, BLUE))):
        frame(axes, (5.8, bottom), 2.7, 0.9)
        for index, colour in enumerate(needs):
            axes.add_patch(Circle((6.35 + 0.8 * index, bottom + 0.45), 0.28, fill=False, color=colour, linewidth=2))

    arrow(axes, (1.3, 3.6), (5.6, 3.5))
    arrow(axes, (1.7, 2.35), (5.6, 3.2))
    label(axes, (1.7, 0.4), "robots with skills")
    label(axes, (7.1, 0.4), "tasks and their needs")


def draw_budget(axes: Axes) -> None:
    """The answers sampled for three prompts. Only the prompt with both outcomes teaches the model anything."""
    prompts = {"too easy": "✓✓✓✓", "informative": "✓✗✗✓", "too hard": "✗✗✗✗"}
    for row, (name, answers) in enumerate(prompts.items()):
        bottom = 3.1 - 1.1 * row
        is_informative = len(set(answers)) > 1
        label(axes, (1.5, bottom + 0.4), name)

        for index, answer in enumerate(answers):
            colour = BLUE if answer == "✓" else ORANGE
            block(axes, (2.9 + 0.8 * index, bottom), 0.8, 0.8, colour if is_informative else GREY)
            label(axes, (3.3 + 0.8 * index, bottom + 0.4), answer, "white")

    arrow(axes, (7.0, 2.4), (6.2, 2.4))
    label(axes, (8.05, 2.4), "spend\ntokens here")
    label(axes, (4.5, 0.4), "sampled answers to three prompts")


def main() -> None:
    for name, draw in {"vm": draw_vm, "storage": draw_storage, "task": draw_task, "budget": draw_budget}.items():
        figure = Figure(figsize=(3.4, 1.6))
        axes = figure.add_axes((0, 0, 1, 1), xlim=(0, 9.35), ylim=(0, 4.4))
        axes.set_axis_off()

        draw(axes)
        figure.savefig(PICTURES / f"problem_{name}.png", dpi=160)


if __name__ == "__main__":
    main()
