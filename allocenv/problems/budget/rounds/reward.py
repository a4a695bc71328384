"""The smoothed reward of a training episode that is a single update.

In a whole run, one decision in 15,000 makes too little difference for PPO to notice. So a training episode is one
update, and its reward is the gain in accuracy that can be expected once the second round is planned. The luck of that
round is averaged out, and the unit is what groups of 3 would be expected to gain.
"""

from allocenv.core import Array
from allocenv.jit import kernel
from allocenv.problems.budget.rounds.instances import N_HELD_OUT
from allocenv.problems.budget.rounds.learner import (
    EARLY_LESSONS,
    SATURATING_LESSONS,
    Learner,
    held_out_rate,
    success_rate,
)

MAX_RELATIVE_GAIN = 5.0  # where groups of 3 gain next to nothing, the ratio is mostly noise
MIN_GAIN = 1e-9


@kernel
def expected_lesson(learner: Learner, row: int, prompt: int, n_correct: int, n_known: int, n_rollouts: int) -> float:
    """Return the expected lesson of a group of `n_rollouts`, of whose first `n_known` answers `n_correct` are right."""
    rate = success_rate(learner, row, prompt)
    n_unknown = n_rollouts - n_known

    wrong_share = 1.0 - (n_correct + n_unknown * rate) / n_rollouts
    all_wrong_chance = (1.0 - rate) ** n_unknown if n_correct == 0 else 0.0
    return float((wrong_share - all_wrong_chance) / (1 + learner.n_mixed[row, prompt]))


@kernel
def relative_gain(learner: Learner, row: int, lessons: Array, n_rollouts: int, usual_rollouts: int) -> float:
    """Return the gain in accuracy from an update's lessons on each source, [S], relative to that of groups of 3.

    The update has `n_rollouts`, and stands for a part of one that has `usual_rollouts`.
    """
    gain = 0.0
    usual_gain = 0.0
    n_prompts = learner.source_size[row].sum()

    for source in range(len(lessons)):
        gain_per_lesson = _gain_per_lesson(learner, row, source)
        saturation = lessons[source] * usual_rollouts / n_rollouts / SATURATING_LESSONS
        gain += gain_per_lesson * lessons[source] / (1.0 + saturation)

        for prompt in range(n_prompts):
            if learner.source[row, prompt] == source:
                usual_gain += gain_per_lesson * expected_lesson(learner, row, prompt, 0, 0, 3)

    usual_gain *= n_rollouts / (3 * n_prompts)
    return float(min(gain / (usual_gain + MIN_GAIN), MAX_RELATIVE_GAIN))


@kernel
def _gain_per_lesson(learner: Learner, row: int, source: int) -> float:
    """Return the derivative of the accuracy by a source's lessons, up to a factor that all sources share."""
    gain_per_logit = 0.0
    for question in range(N_HELD_OUT):
        rate = held_out_rate(learner, row, source, question)
        gain_per_logit += rate * (1.0 - rate)
    return float(gain_per_logit * learner.talents[row, source] / (EARLY_LESSONS + learner.lessons[row, source]))
