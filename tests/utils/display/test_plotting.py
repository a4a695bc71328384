"""Titles of pictures."""

import numpy as np
from matplotlib.figure import Figure

from allocenv.core.reporting.charts import add_panel, episode_figure
from allocenv.utils.display.plotting import name_figure, to_pixels


def test_a_title_gets_a_band_of_its_own_above_a_picture_with_fixed_margins() -> None:
    figure = episode_figure("The result", "The decision")
    add_panel(figure, (0.1, 0.2, 0.8, 0.6)).plot([0, 1], [0, 1])
    before = to_pixels(figure)

    name_figure(figure, "two_stage")
    band, below = np.split(to_pixels(figure), [-len(before)])

    assert band.min() == 0  # black letters
    assert np.mean(below != before) < 0.001  # a line may be rounded to the next pixel


def test_a_title_keeps_the_one_that_a_figure_already_has() -> None:
    figure = Figure(layout="constrained")
    figure.suptitle("Three shelves")

    name_figure(figure, "two_stage")

    assert figure.get_suptitle() == "two_stage\nThree shelves"


def test_a_long_name_is_not_cut_off() -> None:
    figure = Figure()

    name_figure(figure, "two_stage-seed0 [learning_rate=0.001] (your agent) on test-0; synthetic data")

    assert to_pixels(figure)[:, -6:].min() == 255


def test_a_long_title_is_not_cut_off() -> None:
    figure = Figure(layout="constrained")
    figure.suptitle("A description of the devices that is far too long for one line. " * 2, fontsize=9)

    name_figure(figure, "Synthetic data")

    assert to_pixels(figure)[:, [0, 1, 2, -3, -2, -1]].min() == 255
