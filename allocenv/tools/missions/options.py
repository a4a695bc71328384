"""The options of `allocenv plan task`."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.missions.routing.model import Routing, Schedule
from allocenv.tools.missions.current import ReplanRequest


class PlanningAgent(NamedTuple):
    """An agent that makes the first schedule."""

    name: str
    schedule: Callable[[Routing, float], Schedule]  # (mission, time limit in seconds) -> a valid schedule


class PlanOptions(NamedTuple):
    """The options of `allocenv plan task`. None means the default from the mission file or the preset."""

    tasks: Path | None = None  # the table of tasks, if the input is a table of entities
    horizon: float | None = None
    speed: float | None = None
    seconds: float = 5.0  # the time limit
    seed: int = 0
    table: bool = True  # print the plan as a table
    preset: str | None = None  # plan by the rules of this benchmark
    return_home: bool | None = None
    current: ReplanRequest | None = None  # replan the rest of a day
    objective: str | None = None
    carry: tuple[str, ...] = ()  # extra fields to copy to the output; they do not constrain the plan
    agent: PlanningAgent | None = None
