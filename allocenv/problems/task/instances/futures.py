"""Other futures for an instance, with which the checker finds out whether anything reads the hidden tasks."""

from dataclasses import replace

import numpy as np

from allocenv.core import Array
from allocenv.problems.task.instance import TaskInstance

FACTOR_RANGE = (0.5, 1.5)


def with_other_tasks(instance: TaskInstance, rng: np.random.Generator, n_known: int, now: float) -> TaskInstance:
    """Return the instance with new tasks after the first `n_known`. Only their number stays, which agents observe.

    An instance from a file has no generator, so each new task is a random one of the instance's with every number
    scaled at random. A shuffle would not do: it keeps the means and the maxima, and so hides a feature that reads them.
    Tasks that have not arrived by the time `now` also get other times of arrival.
    """
    is_hidden = np.arange(instance.n_tasks) >= n_known
    templates = np.where(is_hidden, rng.integers(instance.n_tasks, size=instance.n_tasks), np.arange(instance.n_tasks))

    def drawn_anew(numbers: Array) -> Array:
        factors = rng.uniform(*FACTOR_RANGE, numbers.shape)
        factors[~is_hidden] = 1.0
        scaled: Array = numbers[templates] * factors
        return scaled

    time_to_arrival = (instance.arrival - now).clip(0) * is_hidden
    return replace(
        instance,
        value=drawn_anew(instance.value),
        need=np.ceil(drawn_anew(instance.need)).astype(np.int32),
        task_xy=drawn_anew(instance.task_xy),
        work=drawn_anew(instance.work),
        task_rate=drawn_anew(instance.task_rate),
        owner=instance.owner[templates],
        arrival=instance.arrival + rng.random() * time_to_arrival,
    )
