"""The runs of one call that have the same validation instances. They share their baselines, and one is chosen."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from allocenv.agents.config import RunConfig
from allocenv.agents.data.training_data import RunData
from allocenv.agents.files.runs import place_of
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.nn.threads import one_thread
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.run_dir import read_summary
from allocenv.agents.training.shared_folder import find_shared_folder, setting_name
from allocenv.agents.training.summary import ValidationSummary
from allocenv.agents.training.validation import Validation, ValidationRank
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.utils.display.spelling import shortest_names


@dataclass(frozen=True)
class TrainedRun:
    """A run of `train`, with its result on the validation instances.

    Attributes:
        folder: the run's folder.
        config: its config.
        data: the roles of its data.
        problem: the name of its problem, with any changed parameters, such as `vm-n_pms=20`.
        objective: the name and the natural sign of the objective.
        validation: its `score` and `objective`, as TensorBoard has them.
        description: what a person can read of the policy, such as its formula.
        rank: the result by which one of several runs is chosen; None if it has no rivals.
        n_ranked_on: the number of validation instances behind that.
        place: the hash of its location, by which an evaluation knows it.
    """

    folder: Path
    config: RunConfig
    data: RunData
    problem: str
    objective: ObjectiveLabel
    validation: ValidationSummary
    description: str = ""
    rank: ValidationRank | None = None
    n_ranked_on: int = 0
    place: str = ""


class Rivals:
    """What the runs with the same validation instances share. Each process plays their baselines once.

    Args:
        configs: the configs of these runs.
        problem_folder: the folder that holds their baselines.

    Attributes:
        validation: the instances of the runs' curves.
        baselines: the results on the validation instances, once a training in this process has computed them.
    """

    def __init__(self, configs: Sequence[RunConfig], problem_folder: Path) -> None:
        self.configs = configs
        self.problem_folder = problem_folder
        self.validation = Validation.of(configs[0])
        self.baselines: BaselineResults | None = None

    def __reduce__(self) -> tuple[type, tuple[object, ...]]:
        return Rivals, (self.configs, self.problem_folder)  # a worker draws the instances again, as they may be large

    @property
    def baselines_folder(self) -> Path:
        """The folder of the baselines' lines in TensorBoard."""
        return find_shared_folder(self.configs[0], self.problem_folder)

    def trained_run(self, folder: Path) -> TrainedRun:
        """Read one of the runs. If there are several, play its agent on the instances that choose among them."""
        with one_thread(), preserve_rng_state():
            agent = TrainedAgent.from_run(folder)
            trainable = agent.build(self._choice.problem)
            rank = ValidationRank.of(self._choice(trainable.policy())) if len(self.configs) > 1 else None

        return TrainedRun(
            folder=folder,
            config=agent.config,
            data=agent.training_record.data,
            problem=setting_name(agent.config.problem_name, self.baselines_folder),
            objective=ObjectiveLabel.of(trainable.problem),
            validation=read_summary(folder) or ValidationSummary(),
            description=trainable.summary(),
            rank=rank,
            n_ranked_on=len(self._choice.instances),
            place=place_of(folder),
        )

    @cached_property
    def _choice(self) -> Validation:
        return self.validation.for_choosing() if len(self.configs) > 1 else self.validation


def best_of(rivals: Sequence[TrainedRun]) -> TrainedRun:
    """Return the one of a problem's runs that does best on the validation instances."""
    return min(rivals, key=lambda run: run.rank or ())


def run_labels(configs: Sequence[RunConfig]) -> list[str]:
    """Return the shortest label that tells each run from the others, such as `vm` or `vm ppo-seed1`."""
    alternatives = []
    for config in configs:
        problem = config.problem_name
        alternatives.append((problem, f"{problem} {config.name}", f"{problem} {config.agent_name}/{config.name}"))
    return shortest_names(alternatives)
