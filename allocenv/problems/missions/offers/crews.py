"""Groups the entities into crews. A crew is a set of equal entities that are at the same place at the same time.

Its members are interchangeable, so a team only has to say how many it takes from each crew.
"""

from allocenv.jit import kernel
from allocenv.problems.missions.state import State


@kernel
def update_crews(state: State, row: int) -> None:
    """Write `state.crews`. The crew that becomes free last comes first, since it loses least time by waiting."""
    crews = state.crews
    crews.length[row] = 0
    for entity in range(state.mission.n_entities[row]):
        if _find_crew(state, row, entity) == crews.length[row]:
            _insert_crew(state, row, entity)

    for crew in range(crews.length[row]):
        crews.size[row, crew] = 0
        crews.free_at[row, crew] = state.schedule.free_at[row, crews.entity[row, crew]]

    for entity in range(state.mission.n_entities[row]):
        crew = _find_crew(state, row, entity)
        crews.crew_of[row, entity] = crew
        crews.rank[row, entity] = crews.size[row, crew]
        crews.size[row, crew] += 1


@kernel
def _place(state: State, row: int, entity: int) -> int:
    """Return the entity's place. Equal entities share the depot of the first, which has the lowest number."""
    place: int = min(state.alloc.bin_of[row, entity], state.mission.n_tasks[row] + state.mission.kind[row, entity])
    return place


@kernel
def _find_crew(state: State, row: int, entity: int) -> int:
    """Return the entity's crew, or the number of crews if it has none yet."""
    crews = state.crews
    kind = state.mission.kind[row]
    place = _place(state, row, entity)

    n_crews: int = crews.length[row]
    for crew in range(n_crews):
        if crews.place[row, crew] == place and kind[crews.entity[row, crew]] == kind[entity]:
            return crew
    return n_crews


@kernel
def _insert_crew(state: State, row: int, entity: int) -> None:
    crews = state.crews
    free_at = state.schedule.free_at[row]

    crew = crews.length[row]
    while crew > 0 and free_at[crews.entity[row, crew - 1]] < free_at[entity]:
        crews.entity[row, crew] = crews.entity[row, crew - 1]
        crews.place[row, crew] = crews.place[row, crew - 1]
        crew -= 1

    crews.entity[row, crew] = entity
    crews.place[row, crew] = _place(state, row, entity)
    crews.length[row] += 1
