"""`allocenv plan experts`: read the loads and the current placement, plan each layer, and compare with EPLB."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.balance import align_slots, imbalance
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.plan.deployment import Deployment
from allocenv.problems.experts.plan.diagnosis import load_warnings, placement_warnings
from allocenv.problems.experts.plan.layer import from_scratch_if_better, place_from_scratch, place_incrementally
from allocenv.problems.experts.plan.options import DEFAULT_MAX_COPIES, PlanOptions
from allocenv.problems.experts.plan.report import print_report
from allocenv.problems.experts.plan.result import MethodResult, ModelPlan, write_plan
from allocenv.problems.experts.readers.loads import read_loads
from allocenv.problems.experts.readers.placement import initial_placement, read_placement
from allocenv.utils.io import validate_folder


def run_plan(loads_path: Path, current_path: Path | None, options: PlanOptions, out: Path) -> None:
    """Plan every layer, write plan.json and placement.json into the folder `out`, and print a report.

    Raises:
        InputError: a file is invalid.
        ValueError: the options do not fit the files.
    """
    validate_folder(out)

    loads, layer_numbers = read_loads(loads_path)
    n_experts = loads.shape[1]

    if current_path is None:
        model_placement = initial_placement(max(layer_numbers) + 1, n_experts + options.redundant_slots, n_experts)
    else:
        model_placement = read_placement(current_path, layer_numbers, n_experts)
        if options.max_copies is None:
            options = options._replace(max_copies=DEFAULT_MAX_COPIES)

    plan = plan_model(loads, layer_numbers, model_placement, options)
    write_plan(plan, out)
    print_report(plan, out)


def plan_model(loads: Array, layer_numbers: list[int], model_placement: IntArray, options: PlanOptions) -> ModelPlan:
    """Return the plan for all layers that have loads.

    Args:
        loads: the token count per expert, [L, E].
        layer_numbers: the row of each of these layers in `model_placement`.
        model_placement: the current expert in each slot, [model layers, P].
        options: the plan options. Here `max_copies=None` means no limit.

    Raises:
        ValueError: the options do not fit the layers.
    """
    current = model_placement[layer_numbers]
    deployment = options.deployment(n_experts=loads.shape[1], n_slots=current.shape[1])
    n_gpus = deployment.gpus

    unchanged = MethodResult(current, _imbalances(loads, current, n_gpus), cpu_ms=0.0)
    eplb_result = _run_method(partial(_place_by_eplb, deployment=deployment), loads, current, n_gpus)
    planned = _run_method(partial(_place_layer, deployment=deployment, options=options), loads, current, n_gpus)

    new_model_placement = model_placement.copy()
    new_model_placement[layer_numbers] = planned.placements

    flaws = []
    if options.max_copies is not None:
        has_tokens = loads.any(axis=1)
        flaws = placement_warnings(current[has_tokens], planned.placements[has_tokens], deployment)

    return ModelPlan(
        options=options,
        deployment=deployment,
        layer_numbers=layer_numbers,
        unchanged=unchanged,
        eplb=eplb_result,
        planned=planned,
        model_placement=new_model_placement,
        load_warnings=load_warnings(loads, n_gpus),
        placement_warnings=flaws,
    )


def _place_layer(loads: Array, current: IntArray, deployment: Deployment, options: PlanOptions) -> IntArray:
    """Return the placement [P] for one layer. Raises ValueError if no valid one fits within the copy limit."""
    if not loads.any():
        return current
    max_copies = options.max_copies or deployment.slots

    if options.max_copies is None or deployment.splits_groups(current):
        placement = align_slots(
            current, place_from_scratch(loads, deployment, options.target_imbalance), deployment.gpus
        )
        if np.count_nonzero(placement != current) > max_copies:
            raise ValueError(
                f"--max-copies: expected {deployment.slots}, got {max_copies}: the current placement has groups of "
                "experts on several nodes and must be rebuilt. Omit --nodes if groups may be split."
            )
        return placement

    placement = place_incrementally(loads, current, deployment, max_copies, options.target_imbalance)
    from_scratch = from_scratch_if_better(
        loads, current, placement, deployment, target_imbalance=options.target_imbalance
    )
    if from_scratch is not None and np.count_nonzero(from_scratch != current) <= max_copies:
        return from_scratch
    return placement


def _place_by_eplb(loads: Array, current: IntArray, deployment: Deployment) -> IntArray:
    return align_slots(current, eplb(loads, *deployment), deployment.gpus)


def _run_method(
    place_fn: Callable[[Array, IntArray], IntArray], loads: Array, current: IntArray, n_gpus: int
) -> MethodResult:
    """Run `place_fn(layer_loads, layer_placement)` on every layer, and measure its CPU time."""
    place_fn(loads[0], current[0])  # warm-up, so that loading the kernels is not timed

    start_time = time.process_time()
    placements = np.array([place_fn(loads[i], current[i]) for i in range(len(loads))])
    cpu_ms = 1e3 * (time.process_time() - start_time) / len(loads)

    return MethodResult(placements, _imbalances(loads, placements, n_gpus), cpu_ms)


def _imbalances(loads: Array, placements: IntArray, n_gpus: int) -> Array:
    return np.array([imbalance(loads[i], placements[i], n_gpus) for i in range(len(loads))])
