"""What `allocenv plan missions` prints: a table of the visits, and a summary."""

from rich import box
from rich.table import Table
from rich.text import Text

from allocenv.tools.missions.document import Plan, Visit, format_time
from allocenv.utils.errors import one_line

MAX_VISITS = 100
MAX_UNSERVED = 30
MAX_TEAMMATES = 3
MAX_NAME_LENGTH = 40
MAX_TASK_LENGTH = 60
BOUND_TOLERANCE = 1e-6


def short_name(name: str) -> str:
    """Return an entity or task name, shortened and escaped for printing on one line."""
    return one_line(name, MAX_NAME_LENGTH)


def plan_table(plan: Plan) -> Table:
    """Return a table of the first MAX_VISITS visits, entity by entity. Names are not interpreted as markup."""
    table = Table(box=box.SIMPLE_HEAD)
    table.add_column("entity", ratio=2, overflow="fold")
    table.add_column("starts", justify="right", no_wrap=True)
    table.add_column("done", justify="right", no_wrap=True)
    table.add_column("task", ratio=3, overflow="fold")

    visits = [visit for itinerary in plan.itineraries().values() for visit in itinerary]
    previous_entity = None
    for visit in visits[:MAX_VISITS]:
        entity = visit.journey.entity
        label = "" if entity == previous_entity else short_name(entity)
        previous_entity = entity

        if visit.service is None:
            times = (visit.journey.leaves, visit.journey.arrives)
        else:
            times = (visit.service.starts, visit.service.done)
        table.add_row(
            Text(label), *(format_time(time, plan.uses_clock_times) for time in times), _describe_visit(visit)
        )

    if len(visits) > MAX_VISITS:
        table.caption = f"{len(visits) - MAX_VISITS} more in plan.csv"
    return table


def summary_lines(plan: Plan) -> list[str]:
    """Return a line with the totals, and one line for each of the first unserved tasks."""
    phrases = [f"{len(plan.services)} of {plan.n_tasks} tasks served"]
    phrases += _mission_totals(plan)

    lines = [f"{'; '.join(phrases)}."]
    lines += [f"  not served: {unserved.task}: {unserved.reason}" for unserved in plan.unserved[:MAX_UNSERVED]]
    if len(plan.unserved) > MAX_UNSERVED:
        lines.append(f"  and {len(plan.unserved) - MAX_UNSERVED} more that are not served: see plan.json")
    return lines


def _describe_visit(visit: Visit) -> Text:
    if visit.is_return:
        return Text("on the way home", "italic")
    if visit.service is None:
        return Text(f"on the way to {short_name(visit.destination)}, cancelled", "italic")

    text = Text(one_line(visit.destination, MAX_TASK_LENGTH))
    teammates = visit.service.teammates(visit.journey.entity)
    if teammates:
        text.append(f", with {', '.join(map(short_name, teammates[:MAX_TEAMMATES]))}", "dim")
    if len(teammates) > MAX_TEAMMATES:
        text.append(f" and {len(teammates) - MAX_TEAMMATES} more", "dim")
    return text


def _mission_totals(plan: Plan) -> list[str]:
    phrases = []
    if plan.unserved and plan.bound is not None:
        is_optimal = plan.value > plan.bound - BOUND_TOLERANCE
        comparison = "the most possible" if is_optimal else f"no plan exceeds {plan.bound:g}"
        phrases.append(f"value {plan.value:g} ({comparison})")

    if plan.services:
        last_end = max(service.done for service in plan.services)
        phrases.append(f"the last ends at {format_time(last_end, plan.uses_clock_times)}")
    if plan.returns:
        last_return = max(journey.arrives for journey in plan.returns)
        phrases.append(f"all are home at {format_time(last_return, plan.uses_clock_times)}")

    phrases.append(f"travel time {plan.travel:.0f} min" if plan.uses_clock_times else f"travel time {plan.travel:.2f}")
    if plan.cost:
        phrases.append(f"cost {plan.cost:g}")
    return phrases
