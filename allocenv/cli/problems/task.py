"""Options and help of `allocenv data generate task`."""

from pathlib import Path
from typing import Annotated

import numpy as np
import typer

from allocenv.utils.files.io import write_atomically
from allocenv.utils.limits import MISSION_RECORDS, validate_size


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file, in JSON.")],
    preset: Annotated[str, typer.Option(help="Kind of mission: rbf, material, electric or almighty.")] = "rbf",
    entities: Annotated[int | None, typer.Option(min=1, help="Number of entities (default: the preset's).")] = None,
    tasks: Annotated[int | None, typer.Option(min=1, help="Number of tasks (default: the preset's).")] = None,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Write a random mission with the statistics of a published benchmark."""
    from allocenv.problems.task.instances.files import instance_json
    from allocenv.problems.task.problem import TaskAllocation

    validate_size("--tasks and --entities", (tasks or 0) + (entities or 0), MISSION_RECORDS)
    problem = TaskAllocation(preset=preset, n_entities=entities, n_tasks=tasks)
    mission = problem.sample_instance(np.random.default_rng(seed))
    write_atomically(out, instance_json(mission, preset))

    typer.echo(f"Written: {out} ({mission.n_entities} entities, {mission.n_tasks} tasks)")
    typer.echo(f'It names the preset {preset}. For a day of your own, delete "preset" and "slots" to get plain rules.')
