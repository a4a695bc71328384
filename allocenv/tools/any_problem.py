"""`allocenv plan` for any problem: one instance of a set, planned by the problem's solvers and optionally an agent."""

import json
from collections.abc import Mapping
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.agents.acting import Agent
from allocenv.agents.config import build_problem
from allocenv.core import Instance, Problem
from allocenv.core.clock import perf_counter
from allocenv.core.replay import replay
from allocenv.core.solver import Solution, SolverOptions, SolverSpec
from allocenv.evaluation.drawing import draw_plan
from allocenv.evaluation.instances import with_room_for
from allocenv.planner import PlanResult, run_portfolio
from allocenv.problems.registry import PROBLEMS, solvers_of, spec_of
from allocenv.utils.console import report_console
from allocenv.utils.errors import UserError
from allocenv.utils.io import write_atomically

PLAN_FILE = "plan.json"


def run_plan(
    problem_name: str,
    *,
    params: Mapping[str, Any],
    set_name: str,
    index: int,
    seconds: float,
    seed: int,
    out: Path,
    agent: Agent | None = None,
) -> None:
    """Plan an instance, write the actions and a picture of the result, and print a summary.

    Args:
        problem_name: a registered problem such as `voting`, or `module:Class`.
        params: the parameters of the problem.
        set_name: the instance set.
        index: the position of the instance in the set.
        seconds: the wall-time limit.
        seed: the seed of all solvers.
        out: the output folder.
        agent: an agent to run alongside the solvers. Its training parameters become the defaults.

    Raises:
        ValueError: an unknown problem, parameter or instance set, an index beyond the last instance, or no plan.
    """
    problem_class = PROBLEMS.find(problem_name)
    params = {**spec_of(problem_class).params_for(set_name), **params}
    if agent is not None:
        params = {**(agent.training_params(problem_class) or {}), **params}
    problem = build_problem(problem_name, params, "--set")

    label, instance = _instance_at(problem, set_name, index)
    problem = with_room_for(problem, [instance])

    solvers = solvers_of(problem)
    if agent is not None:
        solvers = {agent.name: _agent_spec(agent, problem, instance, seed), **solvers}

    console = report_console()
    with console.status(f"planning {label}"):
        result = run_portfolio(problem, instance, solvers, seconds, seed)
    _validate_finished(result, problem)

    write_atomically(out / PLAN_FILE, _plan_document(problem_name, label, result))
    pictures = draw_plan(problem, instance, result.solution.actions)
    for name, content in pictures.items():
        write_atomically(out / name, content)

    paths = [str(out / name) for name in (PLAN_FILE, *pictures)]
    console.print(f"{label}: {_describe_plan(result, problem)}", soft_wrap=True)
    console.print(f"Written: {', '.join(paths)}", soft_wrap=True)


def best_episode(agent: Agent, problem: Problem, instance: Instance, seconds: float, seed: int) -> Solution:
    """Return the agent's episode with its most likely actions, or a better one that it samples in the time left.

    The first episode is always played to its end.

    Raises:
        ValueError: the agent does not fit the problem, or its episode is not a valid plan.
    """
    from allocenv.agents.solvers import episode_solver, sampling_solver  # imports torch

    sampler = sampling_solver(agent, problem)
    rng = np.random.default_rng(seed)

    start_time = perf_counter()
    solution = episode_solver(agent)(problem, instance, SolverOptions(np.inf, rng))
    if not np.isfinite(solution.objective):
        reason = replay(problem, instance, solution.actions).refused
        raise UserError(f"{agent.name}: expected a valid plan, but {reason}.")

    seconds_left = seconds - (perf_counter() - start_time)
    if sampler is None or seconds_left <= 0:
        return solution
    return sampler(problem, instance, SolverOptions(seconds_left, rng, start=solution))


def _instance_at(problem: Problem, set_name: str, index: int) -> tuple[str, Instance]:
    """Return the label and the instance at a position of a set."""
    labelled_instance = next(islice(problem.instance_set(set_name), index, None), None)
    if labelled_instance is None:
        raise UserError(f"--number: expected an instance of {set_name!r}, got {index}; it has fewer.")
    return labelled_instance


def _agent_spec(agent: Agent, problem: Problem, instance: Instance, seed: int) -> SolverSpec:
    from allocenv.agents.solvers import episode_solver, sampling_solver  # imports torch

    sampler = sampling_solver(agent, problem)
    if sampler is not None:
        return SolverSpec(sampler, "anytime", learned=True)

    # An agent's first step is slow due to lazy loading, so its episode is played before the clock starts.
    solution = episode_solver(agent)(problem, instance, SolverOptions(np.inf, np.random.default_rng(seed)))
    return SolverSpec(lambda problem, instance, options: solution, "quick", learned=True)


def _validate_finished(result: PlanResult, problem: Problem) -> None:
    """Raise ValueError unless the plan is a valid episode."""
    if result.cut_off:
        raise UserError(
            f"No solver finished the episode: it is cut off after {problem.max_steps} actions. Expected a `max_steps` "
            "that suffices, and an `is_over` that becomes true once everything is done."
        )
    if not np.isfinite(result.solution.objective):
        raise UserError("No solver reached the end of the episode. Unless a line above says why, try a longer --time.")


def _plan_document(problem_name: str, label: str, result: PlanResult) -> str:
    document = {
        "problem": problem_name,
        "instance": label,
        "objective_before": result.start,
        "objective": result.solution.objective,
        "bound": result.bound if np.isfinite(result.bound) else None,
        "found_by": result.solution.found_by,
        "actions": result.solution.actions.tolist(),  # pairs (slot, placement)
    }
    return json.dumps(document) + "\n"


def _describe_plan(result: PlanResult, problem: Problem) -> str:
    solution = result.solution
    proof = ", proven optimal" if result.proven else ""
    return (
        f"{problem.minimises} {result.start:.4f} -> {solution.objective:.4f}{proof}, "
        f"{len(solution.actions)} actions by {solution.found_by}."
    )
