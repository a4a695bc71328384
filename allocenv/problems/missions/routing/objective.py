"""The three objectives of a schedule, which are minimised in lexicographic order.

1. LOST_VALUE: the value of the tasks that are left out.
2. TIME: the end times, weighted towards valuable tasks. It is the latest end of all tasks worth at least v, averaged
   over v; with equal values, that is the makespan. Half the mean travel time per entity is added, and so are costs,
   scaled so that a cost equal to the value of all tasks counts as much as doubling the plan's length.
3. MEAN_TIME: the mean finish times of entities and tasks. It guides the search on plateaus of the latest end.

This describes the `finish` objective. With `travel`, travel is weighted so heavily that the other terms of 2 and 3 only
break ties. With `makespan`, as in the benchmarks, there is no travel term.
"""

from allocenv.core import Array
from allocenv.jit import kernel
from allocenv.problems.missions.routing.data import ProblemData
from allocenv.problems.missions.routing.solution import LEFT_OUT, WorkingSchedule

LOST_VALUE = 0
TIME = 1
MEAN_TIME = 2
N_OBJECTIVES = 3

TIE_TOLERANCE = 1e-9


@kernel
def evaluate(data: ProblemData, solution: WorkingSchedule, out: Array) -> None:
    """Write the solution's objectives into `out`, [N_OBJECTIVES]."""
    n_tasks = solution.order.size

    time = 0.0
    total_return = 0.0
    for entity in range(solution.free_at.size):
        place = n_tasks + entity
        for index in range(solution.route_length[entity]):
            task = solution.route[entity, index]
            time += data.entity_price[entity] + data.travel_weight * data.travel[place, task]
            place = solution.place[task]
        if solution.route_length[entity] > 0:
            time += data.travel_weight * data.return_time[entity, place]
            total_return += solution.free_at[entity] + data.return_time[entity, place]

    lost_value = 0.0
    total_end = 0.0
    latest_end = 0.0  # over the tasks seen so far, which are the more valuable ones
    for rank in range(n_tasks):
        task = data.tasks_by_value[rank]
        if solution.position[task] == LEFT_OUT:
            lost_value += data.unserved_penalty[task]
        else:
            end = solution.start[task] + data.duration[task]
            latest_end = max(latest_end, end)
            total_end += data.urgency[task] * end

        if rank < n_tasks - 1:
            time += (data.urgency[task] - data.urgency[data.tasks_by_value[rank + 1]]) * latest_end
        else:
            time += data.urgency[task] * solution.makespan[0]

    out[LOST_VALUE] = lost_value
    out[TIME] = time
    out[MEAN_TIME] = data.return_weight * total_return + data.end_weight * total_end


@kernel
def is_better(first: Array, second: Array) -> bool:
    """Return whether the first objectives are lexicographically lower than the second."""
    for i in range(N_OBJECTIVES):
        if first[i] < second[i] - TIE_TOLERANCE:
            return True
        if first[i] > second[i] + TIE_TOLERANCE:
            return False
    return False
