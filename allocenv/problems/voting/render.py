"""A picture of the samples that each question has been given, and of their votes."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.core.reporting.charts import (
    GAINED,
    NEUTRAL,
    WASTED,
    add_key,
    add_panel,
    draw_boxes,
    episode_figure,
    label_by_rate,
    outline_decision,
)
from allocenv.problems.voting.model import NO_QUESTION, SAMPLES, State, current_tally, solved_questions
from allocenv.problems.voting.tally import Tally

if TYPE_CHECKING:
    from matplotlib.figure import Figure

MIN_SAMPLES_SHOWN = 8
MAX_RULED = 100  # with more questions or samples, lines between them would hide the colours


def render_figure(state: State, row: int) -> "Figure":
    """Draw each question as a column of its samples. A cross marks those whose submitted answer is wrong."""
    is_solved = solved_questions(state, row)
    rates = state.success_rate[row, : len(is_solved)]
    questions = np.argsort(rates, kind="stable")
    columns = np.arange(len(questions))
    tally = Tally._make(array[0, questions] for array in current_tally(state, row, row + 1))

    spent = state.spent[row] / max(state.budget[row], 1)
    result = (
        f"{is_solved.sum():,} of {len(is_solved):,} questions are answered correctly, for {spent:.0%} of the budget"
    )
    figure = episode_figure(result, _decision(state, row))
    xlabel = "questions, sorted by how often the model solves them (hidden from the agent)"
    axes = add_panel(figure, (0.075, 0.21, 0.895, 0.64), xlabel, "samples (answers drawn from the model)")

    # Each layer covers the lower part of the one before it.
    top = max(int(tally.n_samples.max()), MIN_SAMPLES_SHOWN)
    is_ruled = max(len(questions), top) <= MAX_RULED
    layers = ((tally.n_samples, NEUTRAL), (tally.n_samples - tally.n_unanswered, WASTED), (tally.leader_votes, GAINED))
    for heights, colour in layers:
        draw_boxes(axes, columns, 0, 1, heights, facecolor=colour, linewidth=2.0 if is_ruled else 0.0)
    if is_ruled:
        axes.hlines(np.arange(1, top), 0, len(questions), color="white", linewidth=0.8)

    is_wrong = ~is_solved[questions]
    marks = axes.plot(columns[is_wrong] + 0.5, tally.n_samples[is_wrong] + 0.04 * top, "kx", label="answered wrongly")
    outline = outline_decision(axes, questions == state.last_question[row], tally.n_samples)

    axes.set_ylim(0, 1.08 * top)
    label_by_rate(axes, rates[questions])
    areas = {
        "votes for the leading answer": GAINED,
        "votes for other answers": WASTED,
        "samples without an answer": NEUTRAL,
    }
    add_key(figure, areas, [*marks, outline])
    return figure


def _decision(state: State, row: int) -> str:
    question = state.last_question[row]
    if question == NO_QUESTION:
        return "No sample has been drawn yet."

    n_before = state.alloc.used[row, SAMPLES, question] - 1
    if n_before == 0:
        return f"Latest decision: a first sample for question {question}."

    votes = f"{state.history.leader_votes[row, question, n_before]:.0f} of {n_before} votes"
    return f"Latest decision: another sample for question {question}, whose leading answer had {votes}."
