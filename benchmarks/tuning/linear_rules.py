"""Find the weights of the rules called `linear`, and store them in the package.

    python -m benchmarks.tuning.linear_rules [NAME...]

Each is the benchmark's entry `linear_policy`, trained on the training instances of a task for several times the
budget. New weights do not move the benchmark's scale.
"""

import sys
import tempfile
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import cast

import numpy as np
from safetensors.numpy import save

from allocenv.agents.files.weights import Weights
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.training import loop
from allocenv.agents.two_stage.agent import TwoStageAgent
from allocenv.agents.two_stage.graph.linear_network import LinearGraphNetwork
from allocenv.core import FloatArray, Sizes
from allocenv.core.solving.linear_rule import LinearRule
from allocenv.evaluation.suite.config_algorithms import LinearPolicyAlgorithm
from allocenv.evaluation.suite.task import SYNTHETIC, Task
from allocenv.evaluation.suite.tasks import choose_tasks
from allocenv.problems.missions.solvers.registry import LINEAR_WEIGHTS
from allocenv.problems.storage.solvers.registry import MIGRATION_WEIGHTS
from allocenv.problems.vm.solvers.linear import LINEAR_WEIGHTS as VM_WEIGHTS
from allocenv.utils.files.io import write_atomically

CHUNKS, GPUS = choose_tasks("vm-chunks,vm-gpus")
MIGRATION, ROBOTS, TECHNICIANS, PROJECTS = choose_tasks("storage-migration,missions")
VARIED = replace(CHUNKS, params=CHUNKS.test_sets[SYNTHETIC].params)
PODS = replace(CHUNKS, params={"source": "pods", "objective": "cpu:4", "n_pms": 24, "max_moves": 12})
DEFAULT_MIGRATION = replace(MIGRATION, params={**MIGRATION.params, "devices": "H,M", "source": "workstation,phased"})

TASKS_AND_FILES = {
    "chunks": (VARIED, VM_WEIGHTS["cpu:16"]),
    "pods": (PODS, VM_WEIGHTS["cpu:4"]),
    "gpus": (GPUS, VM_WEIGHTS["gpu:1"]),
    "migration_m": (DEFAULT_MIGRATION, MIGRATION_WEIGHTS["H,M"]),
    "migration_l_ssd": (MIGRATION, MIGRATION_WEIGHTS["H,L_SSD"]),
    "dcmrta": (ROBOTS, LINEAR_WEIGHTS["dcmrta"]),
    "heteromrta": (replace(ROBOTS, params={"preset": "heteromrta"}), LINEAR_WEIGHTS["heteromrta"]),
    "technicians": (TECHNICIANS, LINEAR_WEIGHTS["technicians"]),
    "projects": (replace(PROJECTS, params={"preset": "projects"}), LINEAR_WEIGHTS["projects"]),
    "plain_projects": (PROJECTS, LINEAR_WEIGHTS["plain_projects"]),
}
N_BUDGETS = 4

# This rule is no anchor of the benchmark, and is as good as the pretrained agent even with these cheaper settings.
OVERRIDES = {
    "heteromrta": {
        "train.n_envs": 128,
        "agent_params.batch_size": 400,
        "agent_params.n_epochs": 1,
        "agent_params.ent_coef": 0.02,
        "agent_params.width": 16,
    }
}


def tuned_rule(task: Task, overrides: Mapping[str, float]) -> Mapping[str, FloatArray]:
    """Train the linear policy on a task, and return the weights of its rule."""
    longer_task = replace(task, decisions=N_BUDGETS * task.decisions)
    config = LinearPolicyAlgorithm(overrides=overrides).config(longer_task, seed=0)

    with tempfile.TemporaryDirectory() as folder:
        loop.train(config, Path(folder), resume=False, weights_only=True)
        agent = cast(TwoStageAgent, TrainedAgent.from_run(Path(folder), "last").build())

    if isinstance(agent.network, LinearGraphNetwork):
        return agent.network.as_rule().weights
    return as_rule(agent.weights(), agent.problem.sizes)._asdict()


def as_rule(weights: Weights, sizes: Sizes) -> LinearRule:
    """Return the rule that takes the most likely actions of a `LinearNetwork` with these weights."""
    slot, holder = np.split(weights["slot_weights"][0].numpy(), [sizes.slot_features])
    placement, target = np.split(weights["placement_weights"][0].numpy(), [sizes.placement_features])
    return LinearRule(slot, holder, placement, target)


def main() -> None:
    for name in sys.argv[1:] or TASKS_AND_FILES:
        task, file = TASKS_AND_FILES[name]
        weights = tuned_rule(task, OVERRIDES.get(name, {}))
        write_atomically(file, save(dict(weights)))
        print(f"Written: {file}")


if __name__ == "__main__":
    main()
