"""The result of `allocenv plan experts` and its output files."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.plan.deployment import Deployment
from allocenv.problems.experts.plan.options import PlanOptions
from allocenv.problems.experts.readers.placement import PLACEMENT_KEY
from allocenv.utils.io import write_atomically

PLAN_FILE = "plan.json"
PLACEMENT_FILE = "placement.json"
COPY_INSTRUCTIONS = (
    "all copies of a layer read the weights as they were before the plan: receive them into a buffer, then switch"
)


class MethodResult(NamedTuple):
    """One method's result on the L layers that have loads."""

    placements: IntArray  # [L, P]
    imbalances: Array  # [L]
    cpu_ms: float  # mean CPU time per layer


@dataclass(frozen=True)
class ModelPlan:
    """The plan for all layers of a model, with two baselines."""

    options: PlanOptions
    deployment: Deployment
    layer_numbers: list[int]  # model indices of the L layers that have loads
    unchanged: MethodResult
    eplb: MethodResult
    planned: MethodResult
    # [model layers, P]. SGLang indexes rows by layer number, even if the first layers are dense, so there is a row for
    # every layer up to the last one with loads.
    model_placement: IntArray
    load_warnings: list[str]
    placement_warnings: list[str]

    @property
    def warnings(self) -> list[str]:
        """All warnings about the input."""
        return self.load_warnings + self.placement_warnings


def write_plan(plan: ModelPlan, folder: Path) -> None:
    """Write plan.json, which lists the copies to make, and placement.json, which SGLang can load."""
    layers = [
        {
            "layer": number,
            "before": plan.unchanged.imbalances[i],
            "after": plan.planned.imbalances[i],
            "copies": _list_copies(plan.unchanged.placements[i], plan.planned.placements[i], plan.deployment.gpus),
        }
        for i, number in enumerate(plan.layer_numbers)
    ]
    placement = {PLACEMENT_KEY: plan.model_placement.tolist()}
    document = {
        **plan.deployment._asdict(),
        "max_copies": plan.options.max_copies,
        "warnings": plan.warnings,
        "copies": COPY_INSTRUCTIONS,
        "layers": layers,
        **placement,
    }

    write_atomically(folder / PLAN_FILE, json.dumps(document) + "\n")
    write_atomically(folder / PLACEMENT_FILE, json.dumps(placement) + "\n")


def _list_copies(current: IntArray, planned: IntArray, n_gpus: int) -> list[dict[str, int]]:
    """Return the slots that get new weights, each with the first GPU that has those weights."""
    slots_per_gpu = len(current) // n_gpus
    copies = []
    for slot in np.flatnonzero(current != planned).tolist():
        expert = int(planned[slot])
        source_slot = int(np.argmax(current == expert))
        copies.append(
            {"slot": slot, "gpu": slot // slots_per_gpu, "expert": expert, "from_gpu": source_slot // slots_per_gpu}
        )
    return copies
