"""An instance of the `missions` problem, and the array sizes that instances need.

Axes: T tasks, M entities, K skills.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from allocenv.problems.missions.routing.model import Routing
from allocenv.utils.notes import Note


class Shape(NamedTuple):
    """The lengths of a state's axes."""

    tasks: int  # T
    entities: int  # M
    skills: int  # K
    predecessors: int  # A, the width of `Routing.predecessors`


@dataclass(frozen=True, eq=False)
class MissionInstance:
    """A mission to schedule.

    Args:
        routing: its entities, tasks, constraints and objective, in the planner's model.
        name: its label in tables.
        published: the objectives that other authors report for it, by method.
        notes: what was assumed in reading its file.
        stated_settings: the settings that its file has, such as `speed`.
        task_names: the ids in a user's file, for pictures.
    """

    routing: Routing
    name: str = field(default="mission", compare=False)
    published: Mapping[str, float] = field(default_factory=dict, compare=False)
    notes: tuple[Note, ...] = field(default=(), compare=False)
    stated_settings: Mapping[str, object] = field(default_factory=dict, compare=False)
    task_names: tuple[str, ...] = field(default=(), compare=False)

    @property
    def shape(self) -> Shape:
        """The sizes of the smallest state that can hold this mission."""
        routing = self.routing
        return Shape(routing.n_tasks, routing.n_entities, routing.need.shape[1], routing.predecessors.shape[1])


def largest_shape(shapes: Iterable[Shape]) -> Shape:
    """Return the smallest shape that contains all of these."""
    return Shape(*(max(lengths) for lengths in zip(*shapes, strict=True)))
