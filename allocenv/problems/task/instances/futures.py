"""Other futures for a mission, with which the checker finds out whether anything reads the hidden tasks."""

from dataclasses import replace

import numpy as np

from allocenv.core import Array
from allocenv.problems.task.instance import Mission

FACTOR_RANGE = (0.5, 1.5)


def with_other_tasks(mission: Mission, rng: np.random.Generator, n_known: int, now: float) -> Mission:
    """Return the mission with new tasks after the first `n_known`. Only their number stays, which agents observe.

    A mission from a file has no generator, so each new task is a random one of the mission's with every number scaled
    at random. A shuffle would not do: it keeps the means and the maxima, and so hides a feature that reads them.
    Tasks that have not arrived by the time `now` also get other times of arrival.
    """
    is_hidden = np.arange(mission.n_tasks) >= n_known
    templates = np.where(is_hidden, rng.integers(mission.n_tasks, size=mission.n_tasks), np.arange(mission.n_tasks))

    def drawn_anew(numbers: Array) -> Array:
        factors = rng.uniform(*FACTOR_RANGE, numbers.shape)
        factors[~is_hidden] = 1.0
        scaled: Array = numbers[templates] * factors
        return scaled

    time_to_arrival = (mission.arrival - now).clip(0) * is_hidden
    return replace(
        mission,
        value=drawn_anew(mission.value),
        need=np.ceil(drawn_anew(mission.need)).astype(np.int32),
        task_xy=drawn_anew(mission.task_xy),
        work=drawn_anew(mission.work),
        task_rate=drawn_anew(mission.task_rate),
        owner=mission.owner[templates],
        arrival=mission.arrival + rng.random() * time_to_arrival,
    )
