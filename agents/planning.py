"""A plan for one instance of an instance set, by the problem's solvers and optionally an agent."""

import json
from collections.abc import Mapping
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.agents.acting import Agent
from allocenv.agents.config import build_problem
from allocenv.core import Instance, Problem
from allocenv.core.solver import Solution, SolverOptions, SolverSpec
from allocenv.evaluation.benchmark import draw_plan, with_room_for
from allocenv.evaluation.instances import instances_of
from allocenv.planner import run_portfolio
from allocenv.problems.registry import PROBLEMS, solvers_of
from allocenv.utils.console import report_console
from allocenv.utils.io import write_atomically


def run_plan(
    problem_name: str,
    params: Mapping[str, Any],
    instances: str,
    number: int,
    seconds: float,
    seed: int,
    out: Path,
    agent: Agent | None = None,
) -> None:
    """Plan an instance, write the actions and a picture of the result, and print a summary.

    `agent` joins the solvers; the problem then has the parameters that it was trained for.

    Raises:
        ValueError: an unknown problem, parameter, instance set or run, a number beyond the last instance, or no plan.
    """
    if agent is not None:
        params = {**(agent.training_params(PROBLEMS.find(problem_name)) or {}), **params}
    problem = build_problem(problem_name, params, "--set")

    chosen = next(islice(instances_of(problem, instances), number, None), None)
    if chosen is None:
        raise ValueError(f"--number: expected an instance of {instances!r}, got {number}; it has fewer.")
    label, instance = chosen
    problem = with_room_for(problem, [instance])

    console = report_console()
    solvers = solvers_of(problem)
    if agent is not None:
        solvers = {agent.name: _agent_spec(agent, problem, instance, seed), **solvers}
    with console.status(f"planning {label}"):
        found = run_portfolio(problem, instance, solvers, seconds, seed)
    best = found.solution
    if found.cut_off:
        raise ValueError(
            f"No solver finished the episode: it is cut off after {problem.max_steps} actions. Expected a `max_steps` "
            "that suffices, and an `is_over` that becomes true once everything is done."
        )
    if not np.isfinite(best.objective):
        raise ValueError("No solver reached the end of the episode. Unless a line above says why, try a longer --time.")

    document = {
        "problem": problem_name,
        "instance": label,
        "objective_before": found.start,
        "objective": best.objective,
        "bound": found.bound if np.isfinite(found.bound) else None,
        "found_by": best.found_by,
        "actions": best.actions.tolist(),  # [n, 2]  (slot, placement)
    }
    write_atomically(out / "plan.json", json.dumps(document) + "\n")

    def planned(*_: object) -> Solution:
        return best

    pictures = draw_plan(problem, instance, planned)
    for name, content in pictures.items():
        write_atomically(out / name, content)

    proof = ", proven optimal" if found.proven else ""
    console.print(
        f"{label}: {problem.minimises} {found.start:.4f} -> {best.objective:.4f}{proof}, "
        f"{len(best.actions)} actions by {best.found_by}.",
        soft_wrap=True,
    )
    console.print(f"Written: {', '.join(map(str, [out / name for name in ('plan.json', *pictures)]))}", soft_wrap=True)


def _agent_spec(agent: Agent, problem: Problem, instance: Instance, seed: int) -> SolverSpec:
    from allocenv.agents.solvers import episode_solver, sampling_solver  # imports torch

    if sampler := sampling_solver(agent, problem):
        return SolverSpec(sampler, "anytime", learned=True)

    # The first step of an episode loads much, so it is played outside the time limit.
    solution = episode_solver(agent)(problem, instance, SolverOptions(np.inf, np.random.default_rng(seed)))
    return SolverSpec(lambda *_: solution, "quick", learned=True)
