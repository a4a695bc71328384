"""Coalition routing as a plain discrete-event simulation: robots arrive, wait for their team, work, and go on."""

from math import dist


def simulate(problem, routes, speed):
    """Return the start time of each task that starts, and the makespan, which is None if a task never starts."""
    robots = range(problem.n_entities)
    places = list(problem.start_xy)
    free_at = [0.0 for _ in robots]
    tasks_left = [list(route) for route in routes]
    waiting_at = {}  # robot -> task
    starts = {task: 0.0 for task in range(problem.n_tasks) if not any(problem.need[task])}

    def next_arrival(robot):
        return free_at[robot] + dist(places[robot], problem.task_xy[tasks_left[robot][0]]) / speed

    while travelling := [robot for robot in robots if tasks_left[robot] and robot not in waiting_at]:
        robot = min(travelling, key=next_arrival)
        now = next_arrival(robot)
        task = tasks_left[robot].pop(0)
        places[robot] = problem.task_xy[task]
        free_at[robot] = now
        if task in starts:
            continue

        waiting_at[robot] = task
        team = [member for member, its_task in waiting_at.items() if its_task == task]
        if (problem.ability[team].sum(axis=0) >= problem.need[task]).all():
            starts[task] = now
            for member in team:
                del waiting_at[member]
                free_at[member] = now + problem.duration[task]

    if len(starts) < problem.n_tasks or waiting_at:
        return starts, None

    ends = [start + problem.duration[task] for task, start in starts.items()]
    returns = [
        free_at[robot] + dist(places[robot], problem.start_xy[robot]) / speed for robot in robots if routes[robot]
    ]
    return starts, max(ends + returns)
