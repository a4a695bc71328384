"""One way in for every kind of agent."""

import os
from pathlib import Path
from typing import Any

from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import BasePolicy
from torch import nn

from allocenv.agents.acting import Agent
from allocenv.agents.callables import FunctionAgent, ModuleAgent, PredictorAgent
from allocenv.agents.pretrained.catalog import PRETRAINED_FOLDER, model_cards
from allocenv.agents.runs import find_runs, is_run
from allocenv.agents.sb3.model import SB3Model
from allocenv.agents.trained import TrainedAgent
from allocenv.utils.imports import import_object, is_import_path
from allocenv.utils.spelling import did_you_mean


def load(source: Any) -> Agent:
    """Return the agent of a source; see `allocenv.load`."""
    if not isinstance(source, str | os.PathLike):
        return _wrap(source, getattr(source, "__name__", type(source).__name__))

    text = os.fspath(source)
    path = Path(text).expanduser()
    if is_run(path):
        return TrainedAgent.from_run(path)
    if path.absolute().parent.name == "checkpoints" and is_run(path.absolute().parents[1]):
        return TrainedAgent.from_run(path.absolute().parents[1], path.name)
    if path.is_file() and path.suffix == ".safetensors":
        return TrainedAgent.from_weights(path)
    if path.is_file() and path.suffix == ".zip":
        return SB3Model.read(path)
    if text in model_cards():
        return TrainedAgent.from_weights(PRETRAINED_FOLDER / f"{text}.safetensors")
    if is_import_path(text):
        return _wrap(import_object(text), text)

    raise ValueError(
        f"{text}: expected a run folder, a checkpoint in it, a .safetensors or SB3 .zip file, a pretrained agent or "
        f"module:name{_hint(path)}."
    )


def _hint(path: Path) -> str:
    if runs := find_runs(path):
        return f"; name one of the runs in it, such as {runs[0]}"
    if Path(f"{path}.zip").is_file():  # never opened unless it is named: it can run code
        return f" (did you mean `{path}.zip`?)"
    if path.exists():
        return ""
    return f"; there is no such file{did_you_mean(str(path), model_cards())}"


def _wrap(source: Any, name: str) -> Agent:
    if isinstance(source, type):
        raise ValueError(f"{name}: expected an object with its weights, got a class. Create it, and name that object.")
    if isinstance(source, Agent):
        return source
    if isinstance(source, BaseAlgorithm):
        return SB3Model.of(source, name)
    if isinstance(source, BasePolicy):
        return SB3Model(source, {}, name)
    if hasattr(source, "predict"):
        return PredictorAgent(source, name)
    if isinstance(source, nn.Module):
        return ModuleAgent(source, name)
    if callable(source):
        return FunctionAgent(source, name)
    raise ValueError(f"{name}: expected an SB3 model, a torch module or a function, got {type(source).__name__}.")
