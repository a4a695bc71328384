"""A day that begins at another time, so that a short training sees the evening as often as the morning."""

from dataclasses import replace

import numpy as np

from allocenv.problems.task.instance import TaskInstance


def from_random_time(day: TaskInstance, rng: np.random.Generator) -> TaskInstance:
    """Return the day as it goes on from a random one of its tasks. The earlier ones follow the last, as on a next day.

    The first and the last arrival keep their times, so the day's horizon still suits it.
    """
    first = int(rng.integers(day.n_tasks))
    order = np.roll(np.arange(day.n_tasks), -first)

    times = day.arrival
    later = times[first:] - times[first] + times[0]
    earlier = times[:first] - times[first - 1] + times[-1]

    return replace(
        day,
        arrival=np.maximum.accumulate(np.concatenate([later, earlier])),  # in order, despite rounding
        value=day.value[order],
        need=day.need[order],
        task_xy=day.task_xy[order],
        work=day.work[order],
        task_rate=day.task_rate[order],
        owner=day.owner[order],
        task_names=tuple(map(day.task_name, order.tolist())) if day.task_names else (),
    )
