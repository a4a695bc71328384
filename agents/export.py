"""Export of trained agents as pretrained weights with a card."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save

from allocenv.agents.base import Trainable
from allocenv.agents.config import RunConfig
from allocenv.agents.trained import TrainedAgent
from allocenv.agents.training.validation import Validation
from allocenv.agents.two_stage.generalist import GeneralistAgent
from allocenv.agents.weights import canonical_names
from allocenv.core import Problem
from allocenv.core.rollout import rollout
from allocenv.utils.checksums import read_verified, with_checksum
from allocenv.utils.hashing import checksum
from allocenv.utils.io import write_atomically


def export_run(run: Path, which: str, name: str, folder: Path, only: Sequence[str] = ()) -> Path:
    """Write a run's checkpoint as `<name>.safetensors` with its card.

    Args:
        only: parameters of the problem that must be as in training for the weights to be offered.

    Raises:
        ValueError: the folder is not a run, or its problem lacks a parameter.
    """
    agent = TrainedAgent.from_run(run, which).build()
    config = RunConfig.load(run / "config.toml")
    sessions = read_verified(run / "run.json")["sessions"]
    results = read_verified(run / "results.json")["evaluations"]
    card = {
        "problem": config.problem,
        "agent": config.agent,
        "checkpoint": which,
        "seed": config.seed,
        "command": f"allocenv train {config.problem}/{config.name.split('-seed')[0]}",
        "config": config.to_dict(),
        "trained_with": sessions[-1],
        "validation": min(results, key=lambda entry: entry["objective"], default={}),
        "reproduce": _reproduction(agent, config.make_problem()),
    }
    if isinstance(agent, GeneralistAgent):
        adapters = {
            problem: _offer(each, [key for key in only if hasattr(agent.problems[problem], key)])
            for problem, each in agent.configs.items()
        }
        return _write(agent.weights(), name, {**card, "validation": results[-1], "adapters": adapters}, folder)
    return _write(agent.weights(), name, {**card, "offer": _offer(config, only)}, folder)


def _reproduction(agent: Trainable, problem: Problem) -> list[float]:
    """Return the objective on each of the first three validation instances, to verify the exported weights."""
    instances = Validation(problem, 3).instances
    return [rollout(problem, [instance], agent.policy())[0].metrics["objective"] for instance in instances]


def _offer(config: RunConfig, only: Sequence[str]) -> dict[str, Any]:
    """Return the parameters and sizes that a problem must share with the training to be offered the weights."""
    problem = config.make_problem()
    unknown = [key for key in only if not hasattr(problem, key)]
    if unknown:
        raise ValueError(f"--only: expected a parameter of {config.problem}, got {unknown[0]!r}.")
    sizes = problem.sizes._asdict()
    fixed = ["slot_features", "bin_features", "context", "placement_features"]
    if config.agent != "two_stage":  # set policies embed each variant
        fixed.insert(0, "variants")
    return {
        "params": {key: getattr(problem, key) for key in only},
        "sizes": {key: sizes[key] for key in fixed},
    }


def _write(named: Mapping[str, torch.Tensor], name: str, card: dict[str, Any], folder: Path) -> Path:
    weights = {
        key: named[key].detach().to(torch.float32).contiguous()
        for key in dict.fromkeys(canonical_names(named).values())
    }
    path = folder / f"{name}.safetensors"
    write_atomically(path, save(weights))
    count = sum(value.numel() for value in weights.values())
    card = with_checksum({**card, "parameters": count, "weights_checksum": checksum(path)})
    write_atomically(folder / f"{name}.json", json.dumps(card, indent=1) + "\n")
    return path
