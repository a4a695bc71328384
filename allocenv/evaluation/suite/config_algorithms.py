"""The entries of the benchmark that `allocenv.train` trains, each with a config for every task."""

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from allocenv.agents.acting.agent import Agent
from allocenv.agents.base import Trainable
from allocenv.agents.config import RunConfig
from allocenv.agents.config.catalog import find_config
from allocenv.agents.config.imports import read_config_file
from allocenv.agents.config.overrides import apply_override, as_entries, to_plain
from allocenv.agents.config.resolving import is_agent, resolve_config
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.registry import agent_class, base_agent
from allocenv.agents.run_code import Code, code_of
from allocenv.agents.training import loop
from allocenv.agents.two_stage.networks import reads_graph
from allocenv.agents.two_stage.params import TwoStageParams
from allocenv.evaluation.suite.algorithms import Algorithm, TrainingOutcome
from allocenv.evaluation.suite.task import Task
from allocenv.evaluation.suite.training_task import TrainingRun
from allocenv.problems.registry import make_problem
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import checksum

#: This entry is `two_stage` without hidden layers, so the two differ only in their policies.
LINEAR_POLICY = "linear_policy"


@dataclass(frozen=True)
class ConfigAlgorithm(Algorithm):
    """An agent of `allocenv.train`.

    Args:
        source: an agent's name, for its own config of each task; or one config, whose settings apply to all tasks.
        overrides: changes to these configs, by dotted key.
    """

    source: str | Mapping[str, Any]
    overrides: Mapping[str, Any]

    def config(self, task: Task, seed: int) -> RunConfig:
        """Return the config for a task. Raises InputError if an entry is invalid."""
        if isinstance(self.source, Mapping):
            tables, source = to_plain(self.source), "config"
        elif is_agent(self.source):
            tables, source, _ = self._own_config(task, self.source)
        else:
            tables, source = read_config_file(find_config(self.source)), self.source

        for dotted_key, value in as_entries(self.overrides).items():
            apply_override(tables, dotted_key, value)
        tables |= {"problem": task.problem, "params": dict(task.params), "name": f"seed{seed}", "seed": seed}
        tables.pop("train_params", None)
        tables.pop("search", None)

        config = RunConfig.from_dict(tables, f"{source} with overrides" if self.overrides else source)
        total_steps = max(1, round(task.decisions / _decisions_per_step(config)))
        return RunConfig.load(
            config.to_dict(), {"train.total_steps": total_steps, "train.checkpoint_every": total_steps}
        )

    def train(self, run: TrainingRun) -> TrainingOutcome:
        config = self.config(run.task, run.seed)
        decisions_per_step = _decisions_per_step(config)

        def report(trainable: Trainable) -> None:
            decisions = round(trainable.steps_done * decisions_per_step)
            run.curve.update(decisions, lambda: TrainedAgent(config, trainable.weights(), config.name))

        # The loop does not validate: choosing the best of several checkpoints would take decisions beyond the budget.
        result = loop.train(
            config,
            run.folder,
            resume=False,
            weights_only=True,
            hooks=loop.Hooks(iteration_callback=report),
            display=loop.QUIET,
        )
        if result.was_interrupted:
            raise KeyboardInterrupt

        return TrainingOutcome(TrainedAgent.from_run(run.folder, "last"), round(result.step * decisions_per_step))

    def inputs(self, task: Task, seed: int) -> list[str]:
        names = (self.source, self.config(task, seed).init)
        return [name for name in names if isinstance(name, str) and not is_agent(name)]

    def stored_agent(self, folder: Path) -> Agent | None:
        try:
            agent = TrainedAgent.from_run(folder, "last")
        except UserError:  # the folder was deleted, is damaged, or lies on another machine
            return None

        checkpoint = agent.checkpoint
        return agent if checkpoint is not None and checkpoint.step >= checkpoint.total_steps else None

    def key(self, task: Task) -> str | None:
        source = self.source
        if isinstance(source, str) and not is_agent(source) and os.path.isfile(source):
            source = read_config_file(Path(source))
        given = [type(self).__name__, to_plain(source), as_entries(self.overrides)]
        return checksum(json.dumps(given, sort_keys=True, default=str))

    def code(self, task: Task) -> Code:
        config = self.config(task, seed=0)
        return code_of(config) | {"defaults": checksum(config.recipe)}  # like our code, they count within a version

    @staticmethod
    def _own_config(task: Task, agent: str) -> tuple[dict[str, Any], str, str]:
        """Return the agent's config for the task. An agent without one borrows MaskablePPO's, as in `train`."""
        name = task.configs.get(base_agent(agent)) or task.configs.get("maskable_ppo")
        if name is None:
            return resolve_config(f"{task.problem}/{agent}")
        return resolve_config(name, agent)


@dataclass(frozen=True)
class LinearPolicyAlgorithm(ConfigAlgorithm):
    """The agent `two_stage` with a linear policy on what its network reads: the task's graph, or its plain arrays."""

    source: str = "two_stage"
    overrides: Mapping[str, Any] = field(default_factory=dict)

    def config(self, task: Task, seed: int) -> RunConfig:
        network = ConfigAlgorithm(self.source, {}).config(task, seed).agent_params.network
        changes = without_hidden_layers(reads_graph(network))
        return ConfigAlgorithm(self.source, {**changes, **self.overrides}).config(task, seed)


def without_hidden_layers(on_graph: bool) -> dict[str, Any]:
    """Return the overrides that give a config of `two_stage` a linear policy, on the graph or on the plain arrays."""
    return {
        "agent_params.network": "linear_graph" if on_graph else "linear",
        "agent_params.network_kwargs": {},
        "agent_params.width": TwoStageParams.width,  # the defaults, since its policy has neither
        "agent_params.n_queries": TwoStageParams.n_queries,
    }


def _decisions_per_step(config: RunConfig) -> float:
    problem = make_problem(config.problem, **config.params)
    return float(agent_class(config.agent).decisions_per_step(problem))
