"""Finding run folders, and grouping the runs that are seeds of one experiment.

runs/<problem>/<agent>/<name>/
    config.toml      the complete config
    run.json         which data trained, validated and tested it, and the versions of the code
    results.json     every validation, and the baselines
    checkpoints/     the best and the latest few
    events.out.*     the curves, for TensorBoard
runs/<problem>/~baselines/    the baselines' curves, shared by all runs with the same validation instances
runs/<problem>/~evaluations/  the results of `allocenv evaluate`, for each setting and group of agents
"""

import os
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from allocenv.agents.files.step_unit import StepUnit
from allocenv.utils.hashing import checksum

CONFIG_FILE = "config.toml"
MANIFEST_FILE = "run.json"
RESULTS_FILE = "results.json"
CHECKPOINTS_FOLDER = "checkpoints"
BASELINES_FOLDER = "~baselines"  # a legend in TensorBoard shows only its first few rows, so this name sorts last
EVALUATIONS_FOLDER = "~evaluations"

_SEED_SUFFIX = re.compile(r"-seed[0-9]+(?![^/\\]*-seed[0-9])")  # an earlier one belongs to the name of the data


@dataclass(frozen=True)
class CheckpointInfo:
    """Where in its training run an agent's weights were saved."""

    is_best: bool  # whether validation chose this checkpoint as the run's best
    step: int
    last_step: int  # how far the run has come
    total_steps: int  # the steps that the run is meant to take
    place: str = ""  # the `place_of` its run
    code: Mapping[str, str] = field(default_factory=dict)  # the fingerprint of the code that has trained it
    edited_code: tuple[str, ...] = ()  # the names of the parts of that code that have changed since
    has_init: bool = False  # whether the weights of step 0 had been trained before
    start_row: str = ""  # in an evaluation, the row that plays those weights, if there is one
    last_weights: str = ""  # a hash of the run's latest weights
    run: str = ""  # the name in its config, which a copy of the run keeps
    settings: Mapping[str, str] = field(default_factory=dict)  # see `RunConfig.shown_settings`
    unit: StepUnit = field(default_factory=StepUnit)  # converts the steps to decisions

    @property
    def identity(self) -> Hashable:
        """A value that is equal for a checkpoint and its copies, wherever their runs lie."""
        return self.run, self.settings.get("problem"), self.last_weights or self.place, self.step


def is_run(folder: Path) -> bool:
    """Return whether this folder contains a training run."""
    if not (folder / CONFIG_FILE).is_file():
        return False
    return (folder / MANIFEST_FILE).exists() or (folder / CHECKPOINTS_FOLDER).exists()


def place_of(folder: Path) -> str:
    """Return a hash of a run's location. Results are passed on, so they do not hold the path itself."""
    return checksum(str(folder.resolve()))


def find_runs(folder: Path) -> list[Path]:
    """Return the folder if it is a run, and otherwise all runs below it."""
    if is_run(folder):
        return [folder]
    return sorted(file.parent for file in folder.rglob(CONFIG_FILE) if is_run(file.parent))


def without_seed(name: str) -> str:
    """Return the name or path of a run without its `-seedN`. A name that has two loses only the last."""
    return _SEED_SUFFIX.sub("", name)


def group_seeds(recipes: Sequence[Hashable], seeds: Sequence[int], paths: Sequence[Path]) -> list[list[int]]:
    """Return the run indices of each experiment. Seeds within a group are unique.

    Runs with the same recipe form one experiment. If a recipe has a duplicate seed, the experiment was repeated,
    perhaps with different code, so its runs are also grouped by path.

    Args:
        recipes: each run's `RunConfig.recipe`.
        seeds: each run's seed.
        paths: each run's folder.
    """
    run_counts = Counter(zip(recipes, seeds, strict=True))
    repeated_recipes = {recipe for (recipe, _), count in run_counts.items() if count > 1}

    groups: defaultdict[Hashable, list[int]] = defaultdict(list)
    occurrences: Counter[Hashable] = Counter()
    for index, (recipe, seed, path) in enumerate(zip(recipes, seeds, paths, strict=True)):
        location = without_seed(str(path)) if recipe in repeated_recipes else None
        experiment = (recipe, location)

        # If the paths match too, a duplicate seed starts a new group.
        occurrences[experiment, seed] += 1
        repetition = occurrences[experiment, seed]
        groups[experiment, repetition].append(index)

    return list(groups.values())


def common_folder(folders: Collection[Path]) -> Path:
    """Return the deepest folder that holds all of these. It is relative if they all are."""
    is_mixed = len({folder.is_absolute() for folder in folders}) > 1
    return Path(os.path.commonpath([folder.absolute() if is_mixed else folder for folder in folders]))
