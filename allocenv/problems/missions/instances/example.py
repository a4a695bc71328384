"""The example of `allocenv data generate missions`: a day of technicians, in minutes and kilometres."""

from typing import Any

import numpy as np

PEOPLE = ("Ana", "Ben", "Cleo", "Dan", "Eve", "Finn", "Gil", "Hana", "Ida", "Jon")
SITES = ("bakery", "school", "clinic", "office", "shop", "hotel", "library", "garage", "farm", "museum", "pool", "mill")
TRADES = ("electric", "plumbing")
VALUES = (1, 2, 5, 10)

DAY = 480
HALF_DAY = DAY // 2
SPEED = 0.5
TOWN_RADIUS = 5.0  # the standard deviation of the task coordinates


def example_mission(rng: np.random.Generator, n_entities: int = 5, n_tasks: int = 12) -> dict[str, Any]:
    """Return the content of a mission file that shows the most common fields."""
    entities = [_technician(rng, index) for index in range(n_entities)]
    tasks = [_job(rng, index) for index in range(n_tasks)]

    # The first job is for the first technician, and the third has to wait for the second.
    first_trade = next(iter(entities[0]["abilities"]))
    tasks[0]["entity"] = entities[0]["id"]
    tasks[0]["needs"] = {first_trade: 1}
    if n_tasks > 2:
        tasks[2]["after"] = [tasks[1]["id"]]

    return {
        "name": "example",
        "horizon": DAY,
        "speed": SPEED,
        "return_home": False,
        "entities": entities,
        "tasks": tasks,
    }


def _technician(rng: np.random.Generator, index: int) -> dict[str, Any]:
    """Return an entity. Every third one has all trades, and every fifth works only in the morning."""
    trades = TRADES if index % 3 == 2 else (TRADES[index % 3],)
    technician: dict[str, Any] = {
        "id": _unique_name(PEOPLE, index),
        "abilities": {trade: int(rng.integers(1, 4)) for trade in trades},  # skill levels as well as amounts
        "x": 0.0,
        "y": 0.0,
    }
    if index % 5 == 4:
        technician["available"] = [0, HALF_DAY]
    return technician


def _job(rng: np.random.Generator, index: int) -> dict[str, Any]:
    """Return a task. Of every four, one has a time window and one a deadline."""
    trade = TRADES[int(rng.integers(len(TRADES)))]
    x, y = np.round(rng.normal(0, TOWN_RADIUS, 2), 1).tolist()
    job = {
        "id": _unique_name(SITES, index),
        "value": int(rng.choice(VALUES)),
        "needs": {trade: int(rng.integers(1, 3))},
        "work": int(rng.integers(2, 13)) * 10,
        "x": x,
        "y": y,
    }

    if index % 4 == 1:
        opens = int(rng.integers(0, 5)) * 60
        job["time_window"] = [opens, opens + HALF_DAY]
    elif index % 4 == 3:
        job["deadline"] = HALF_DAY
    return job


def _unique_name(names: tuple[str, ...], index: int) -> str:
    """Cycle through the names, appending a number from the second cycle on."""
    n_uses, position = divmod(index, len(names))
    return f"{names[position]} {n_uses + 1}" if n_uses else names[position]
