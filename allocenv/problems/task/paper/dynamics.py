"""The published step functions.

The controller moves each entity towards its bin's cell (RBF: second coordinate first; Material: in 8 directions),
where it works. In Electric, areas lend power instantly. Each step follows the published order: movement, payment,
decay, termination check, ageing, refill.

These quirks are kept:
- No entity moves towards a cell without a positive coordinate.
- In RBF, two bins on one cell share a team and charge it twice.
- Needs decay with the value, and a refill does not reset the age.
- In Electric, a request's position is doubled, and decays with its value.
- In Electric, the transport cost uses the rate of the area whose index equals the bin's.
- In Electric, a completion frees the wrong area, because the area is looked up by the request's position.
- In Electric, an empty bin 2 ends the refill.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.task.instance import NO_OWNER
from allocenv.problems.task.paper.published import MONEY, POWER, Constants, X, Y
from allocenv.problems.task.state import NO_BIN, NO_TASK

REFILL_INTERVAL = 5  # steps
ELECTRIC_REFILL_STOP = 2  # if this bin is empty, neither it nor any later bin is refilled


@by_address
class PaperState(NamedTuple):
    """The state of B published environments. Axes: M entities, T bins, C columns of `Constants.tasks`."""

    position: Annotated[IntArray, "B M 2"]
    is_idle: Annotated[BoolArray, "B M"]  # Electric: the area may serve
    target: Annotated[IntArray, "B M"]  # the bin to which each entity is sent, or NO_BIN
    demand: Annotated[Array, "B T C"]  # the bin's row of `Constants.tasks`, after decay; zeros if it is empty
    supply: Annotated[Array, "B T C"]  # the sum of the costs and abilities of the entities that work there
    cells: Annotated[IntArray, "B T 2"]
    age: Annotated[IntArray, "B T"]  # counts down
    task: Annotated[IntArray, "B T"]  # an index into the task list, or NO_TASK
    was_paid: Annotated[BoolArray, "B T"]  # the bin was paid in the last step
    next_task: Annotated[IntArray, "B"]
    n_steps: Annotated[IntArray, "B"]
    reward: Annotated[Array, "B"]  # the reward of the last step
    value: Annotated[Array, "B"]  # the value earned in the last step
    done: Annotated[BoolArray, "B"]


def empty_paper_state(n_rows: int, constants: Constants | None, n_bins: int) -> PaperState:
    """Return a state for `n_rows` environments. If `constants` is None (outside paper mode), it is a placeholder."""
    if constants is None:
        return allocate_arrays(PaperState, B=n_rows, M=0, T=0, C=0)

    paper = allocate_arrays(PaperState, B=n_rows, M=len(constants.agents), T=n_bins, C=constants.tasks.shape[1])
    paper.target[:] = NO_BIN
    paper.task[:] = NO_TASK
    return paper


@kernel
def published_reset(constants: Constants, paper: PaperState, row: int) -> None:
    """Put all entities at their start positions, and the first tasks into the bins."""
    for entity in range(len(constants.agents)):
        paper.position[row, entity, 0] = constants.start[entity, 0]
        paper.position[row, entity, 1] = constants.start[entity, 1]
        paper.is_idle[row, entity] = True

    paper.next_task[row] = 0
    paper.n_steps[row] = 0
    paper.reward[row] = 0.0
    paper.value[row] = 0.0
    paper.done[row] = False

    for task_bin in range(paper.task.shape[1]):
        paper.age[row, task_bin] = -1
        paper.was_paid[row, task_bin] = False
        _open_next_task(constants, paper, row, task_bin)


@kernel
def published_step(constants: Constants, paper: PaperState, row: int) -> None:
    """Run one published step, with each entity sent to its bin in `paper.target`."""
    n_bins, n_columns = paper.demand.shape[1:]
    paper.n_steps[row] += 1
    paper.reward[row] = 0.0
    paper.value[row] = 0.0

    # Move the entities. Those that have arrived work.
    any_working = False
    for entity in range(len(constants.agents)):
        if paper.target[row, entity] != NO_BIN and (constants.is_electric or _move(constants, paper, row, entity)):
            if not any_working:
                paper.supply[row] = 0.0
            any_working = True
            _work(constants, paper, row, entity)

    # Pay for the completed tasks, then decay and age every bin.
    n_open = 0
    for task_bin in range(n_bins):
        has_task = paper.task[row, task_bin] != NO_TASK
        paper.was_paid[row, task_bin] = any_working and has_task and _is_supplied(constants, paper, row, task_bin)
        if paper.was_paid[row, task_bin]:
            paper.reward[row] += paper.demand[row, task_bin, MONEY] - paper.supply[row, task_bin, MONEY]
            paper.value[row] += paper.demand[row, task_bin, MONEY]
            _clear_bin(constants, paper, row, task_bin)
        elif has_task:
            n_open += 1

        if paper.age[row, task_bin] <= constants.decay_age:
            for column in range(n_columns):
                paper.demand[row, task_bin, column] *= constants.decay
        paper.age[row, task_bin] -= 1

    all_done = paper.next_task[row] >= len(constants.tasks) and n_open == 0
    paper.done[row] = all_done or paper.n_steps[row] >= constants.horizon

    if paper.n_steps[row] % REFILL_INTERVAL == 0:
        _refill(constants, paper, row)


@kernel
def _move(constants: Constants, paper: PaperState, row: int, entity: int) -> bool:
    """Move the entity one cell towards its bin, and return whether it was there already."""
    task_bin = paper.target[row, entity]
    if paper.cells[row, task_bin, 0] <= 0 and paper.cells[row, task_bin, 1] <= 0:
        return False

    dx: int = paper.cells[row, task_bin, 0] - paper.position[row, entity, 0]
    dy: int = paper.cells[row, task_bin, 1] - paper.position[row, entity, 1]
    if dy != 0:
        paper.position[row, entity, 1] += 1 if dy > 0 else -1
    if dx != 0 and (dy == 0 or constants.is_material):
        paper.position[row, entity, 0] += 1 if dx > 0 else -1
    return dx == 0 and dy == 0


@kernel
def _work(constants: Constants, paper: PaperState, row: int, entity: int) -> None:
    """Add the entity's supply to its bin (Electric), or to all bins (RBF) or the first (Material) on its cell."""
    if constants.is_electric:
        task_bin = paper.target[row, entity]
        dx = constants.agents[entity, X] - paper.demand[row, task_bin, X]
        dy = constants.agents[entity, Y] - paper.demand[row, task_bin, Y]
        mean_rate = 0.5 * (constants.rate[entity] + constants.rate[task_bin])
        paper.supply[row, task_bin, MONEY] += mean_rate * np.sqrt(dx * dx + dy * dy)
        paper.supply[row, task_bin, POWER] += constants.agents[entity, POWER]
        return

    position = paper.position[row, entity]
    for task_bin in range(paper.cells.shape[1]):
        if paper.cells[row, task_bin, 0] == position[0] and paper.cells[row, task_bin, 1] == position[1]:
            for column in range(paper.supply.shape[2]):
                paper.supply[row, task_bin, column] += constants.agents[entity, column]
            if constants.is_material:
                return


@kernel
def _is_supplied(constants: Constants, paper: PaperState, row: int, task_bin: int) -> bool:
    """Return whether the entities that work for the bin meet all its needs."""
    end = POWER + 1 if constants.is_electric else paper.demand.shape[2]
    for column in range(MONEY + 1, end):
        if paper.supply[row, task_bin, column] < paper.demand[row, task_bin, column]:
            return False
    return True


@kernel
def _clear_bin(constants: Constants, paper: PaperState, row: int, task_bin: int) -> None:
    """Reset a completed bin as published: zeros, an unreachable cell (negated, or zero) and age 1."""
    if constants.is_electric:
        # Free the area that has the most coordinates in common with the bin. Ties go to the first area.
        freed_area = 0
        max_matches = -1
        for area in range(len(constants.agents)):
            same_x = constants.agents[area, X] == paper.demand[row, task_bin, X]
            same_y = constants.agents[area, Y] == paper.demand[row, task_bin, Y]
            matches = int(same_x) + int(same_y)
            if matches > max_matches:
                freed_area = area
                max_matches = matches
        paper.is_idle[row, freed_area] = True

    for column in range(paper.demand.shape[2]):
        paper.demand[row, task_bin, column] = 0.0
    paper.cells[row, task_bin, 0] *= -1
    paper.cells[row, task_bin, 1] *= -1
    paper.age[row, task_bin] = 1
    paper.task[row, task_bin] = NO_TASK


@kernel
def _refill(constants: Constants, paper: PaperState, row: int) -> None:
    for task_bin in range(paper.task.shape[1]):
        if paper.task[row, task_bin] != NO_TASK:
            continue
        if constants.is_electric and task_bin == ELECTRIC_REFILL_STOP:
            break
        if paper.next_task[row] < len(constants.tasks):
            _open_next_task(constants, paper, row, task_bin)


@kernel
def _open_next_task(constants: Constants, paper: PaperState, row: int, task_bin: int) -> None:
    task = paper.next_task[row]
    paper.next_task[row] += 1

    paper.task[row, task_bin] = task
    for column in range(paper.demand.shape[2]):
        paper.demand[row, task_bin, column] = constants.tasks[task, column]
    paper.cells[row, task_bin, 0] = constants.cells[task, 0]
    paper.cells[row, task_bin, 1] = constants.cells[task, 1]

    if constants.requester[task] != NO_OWNER:
        paper.is_idle[row, constants.requester[task]] = False
