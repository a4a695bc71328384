"""Loading any kind of agent: the implementation of `allocenv.load`.

Torch takes seconds to import, so only the functions that need it import it.
"""

import os
import sys
from typing import TYPE_CHECKING, Any

from allocenv.agents.acting.agent import Agent
from allocenv.agents.files.sources import AgentFiles, find_agent_files, source_hint
from allocenv.agents.loading.callables import FunctionAgent, PredictorAgent
from allocenv.agents.loading.rules import StateAgent, is_episode_rule, load_method_class, load_rule, rule_problems
from allocenv.core.solving.episode_rule import EpisodeRulePolicy
from allocenv.utils.code.imports import import_object, is_import_path
from allocenv.utils.errors import UserError

if TYPE_CHECKING:
    from allocenv.agents.sb3.model import SB3Model


def load(source: object) -> Agent:
    """Load an agent from a path, a name or an object. See `allocenv.load` for the supported sources."""
    if isinstance(source, str | os.PathLike):
        return _load_by_name(os.fspath(source))

    name = getattr(source, "__name__", type(source).__name__)
    return _wrap_object(source, name)


def _load_by_name(name: str) -> Agent:
    """Load an agent from a path, the name of a pretrained agent or rule, or a `module:name` import path."""
    files = find_agent_files(name)
    if files is not None:
        return _load_files(files)
    if is_import_path(name):
        return _wrap_object(import_object(name), name)
    if name in rule_problems():
        return load_rule(name)

    raise UserError(
        f"{name}: expected a run folder, a checkpoint in it, a .safetensors or SB3 .zip file, a pretrained agent, "
        f"or module:name{source_hint(name)}. `allocenv list PROBLEM` shows the heuristics and the pretrained agents."
    )


def _load_files(files: AgentFiles) -> Agent:
    from allocenv.agents.loading.trained import TrainedAgent
    from allocenv.agents.sb3.model import SB3Model

    if files.kind == "run":
        return TrainedAgent.from_run(files.path, files.checkpoint)
    if files.kind == "safetensors":
        return TrainedAgent.from_weights(files.path)
    return _acting_form(SB3Model.from_zip(files.path))


def _wrap_object(source: Any, name: str) -> Agent:
    """Return a user's model, policy, predictor, torch module or function as an agent."""
    if isinstance(source, type):
        return load_method_class(source, name)

    # The order matters: an SB3 policy also has `predict` and is a torch module, and a module is callable.
    if isinstance(source, Agent):
        return source
    if _is_instance(source, "stable_baselines3.common.base_class", "BaseAlgorithm"):
        from allocenv.agents.sb3.model import SB3Model

        return _acting_form(SB3Model.from_model(source, name))
    if _is_instance(source, "stable_baselines3.common.policies", "BasePolicy"):
        from allocenv.agents.sb3.model import SB3Model

        return _acting_form(SB3Model(source, policy_kwargs={}, name=name))
    if hasattr(source, "predict"):
        return PredictorAgent(source, name)
    if _is_instance(source, "torch.nn", "Module"):
        from allocenv.agents.loading.modules import ModuleAgent

        return ModuleAgent(source, name)
    if is_episode_rule(source):
        return StateAgent(EpisodeRulePolicy(source, name), name)
    if callable(source):
        return FunctionAgent(source, name)

    raise UserError(f"{name}: expected an SB3 model, a torch module or a function, got {type(source).__name__}.")


def _is_instance(source: object, module: str, class_name: str) -> bool:
    """Return `isinstance` without importing the class. Before its module is imported, it can have no instances."""
    return module in sys.modules and isinstance(source, getattr(sys.modules[module], class_name))


def _acting_form(model: "SB3Model") -> Agent:
    """Return the model, or the actor of a two-stage policy, whose spaces are those of its training environments."""
    from allocenv.agents.two_stage.policy import TwoStageActorCritic

    return model.network.actor(model.name) if isinstance(model.network, TwoStageActorCritic) else model
