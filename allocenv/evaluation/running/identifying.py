"""What tells a problem from an edited form of it that has the same name and parameters.

A hash of the user's code cannot cover the files that this code reads. So the problem is also probed: a few seeded
random decisions show which actions it allows, and what they cost.
"""

from contextlib import suppress
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.core import Instance, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.subclasses import HOOKS, OBSERVING_MEMBERS
from allocenv.core.solving.room import with_room_for
from allocenv.evaluation.analysis.conditions import DEFAULT_PROBE, SOURCE
from allocenv.evaluation.analysis.result_data import ProblemIdentity
from allocenv.evaluation.inputs.setting import Setting
from allocenv.problems.dependencies import named_paths
from allocenv.problems.registry import is_user_defined
from allocenv.problems.variants import control_class, control_of
from allocenv.utils.code.source_fingerprint import source_fingerprint
from allocenv.utils.files.io import visible_entries
from allocenv.utils.hashing import checksum, fingerprint

LEARNING_MEMBERS = (*HOOKS, *OBSERVING_MEMBERS, "draw", "render_text", "render_figure")
PROBE_DECISIONS = 300  # on the first instance; the n-th gets an n-th of them, so that many instances cost little more


def identify_problem(setting: Setting) -> ProblemIdentity:
    """Return the identity of a setting's problem. A variant has that of its control."""
    identity = ProblemIdentity("", {}, _contents(setting.given_problem), setting.implied_params)
    control = control_class(type(setting.problem))
    if not is_user_defined(control):
        return identity

    problem = control_of(setting.problem)
    probes = {
        fingerprint(instance): _probe(problem, instance, PROBE_DECISIONS // number)
        for number, (_, instance) in enumerate(setting.instances, start=1)
    }
    with suppress(Exception):  # the class need not work without the parameters that the user has given
        instance = control().sample_instance(np.random.default_rng(0))
        probes[DEFAULT_PROBE] = _probe(with_room_for(control(), [instance]), instance, PROBE_DECISIONS)

    # A new variant in the same file, another reward or another feature leaves the rules as they are.
    code = source_fingerprint(control, by_file=False, ignored_members=LEARNING_MEMBERS)
    return replace(identity, code=code, probes=probes)


def _contents(problem: Any) -> dict[str, str]:
    """Return a hash for each parameter that names files, or whose value is neither a number nor a text."""
    contents: dict[str, list[object]] = {}
    for name, parameter in named_paths(problem).items():
        files = visible_entries(Path(name)) if Path(name).is_dir() else [Path(name)]
        contents.setdefault(parameter, []).extend(checksum(file) for file in files if file.is_file())

    for field in fields(problem):
        value = getattr(problem, field.name)
        if field.init and field.name != SOURCE and not isinstance(value, int | float | str | Path | None):
            contents.setdefault(field.name, []).append(source_fingerprint([value]))
    return {parameter: fingerprint(hashes) for parameter, hashes in contents.items()}


def _probe(problem: Problem, instance: Instance, n_decisions: int) -> tuple[float, ...]:
    """Return the number of legal choices along some random decisions, the sum of the costs, and the final metrics."""
    rng = np.random.default_rng(0)
    batch = Batch(problem, 1)
    batch.load([instance])

    n_choices, total_cost = 0, abs(batch.costs()[0])
    for _ in range(n_decisions):
        slots = np.flatnonzero(batch.observe().slot_mask[0])
        if not slots.size:
            break

        slot = rng.choice(slots)
        placements = np.flatnonzero(batch.placement_mask(np.array([slot]))[0])
        outcome = batch.step(np.array([[slot, rng.choice(placements) if placements.size else 0]]))
        n_choices += slots.size + placements.size
        total_cost += abs(batch.costs()[0])
        if outcome.terminated[0] or outcome.truncated[0]:
            break

    values = [n_choices, total_cost, *problem.reported_metrics(batch.state, 0).values()]
    return tuple(np.nan_to_num(np.array(values, np.float64)).tolist())  # JSON has only finite numbers
