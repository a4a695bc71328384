"""Finding run folders, and telling seeds of one experiment from different experiments."""

from collections import Counter
from collections.abc import Hashable, Sequence
from pathlib import Path

from allocenv.agents.config import without_seed


def is_run(folder: Path) -> bool:
    """Return whether a training has written to this folder."""
    return (folder / "config.toml").is_file() and ((folder / "run.json").exists() or (folder / "checkpoints").exists())


def find_runs(folder: Path) -> list[Path]:
    """Return the folder if it is a run, else all runs below it."""
    if is_run(folder):
        return [folder]
    return sorted(file.parent for file in folder.rglob("config.toml") if is_run(file.parent))


def group_seeds(recipes: Sequence[Hashable], seeds: Sequence[int], paths: Sequence[Path]) -> list[list[int]]:
    """Return the indices of runs, grouped by recipe (`RunConfig.recipe`).

    If a recipe has a seed twice, the experiment was repeated, perhaps with other code. Its runs are then grouped by
    their folder and name too; no group has a seed twice.
    """
    counts = Counter(zip(recipes, seeds, strict=True))
    repeated = {recipe for (recipe, _), count in counts.items() if count > 1}

    groups: dict[Hashable, list[int]] = {}
    occurrences: Counter[Hashable] = Counter()
    for index, (recipe, seed, path) in enumerate(zip(recipes, seeds, paths, strict=True)):
        experiment = (recipe, without_seed(str(path)) if recipe in repeated else None)
        occurrences[experiment, seed] += 1
        groups.setdefault((experiment, occurrences[experiment, seed]), []).append(index)
    return list(groups.values())


def group_names(groups: Sequence[Sequence[int]], names: Sequence[str], paths: Sequence[Path]) -> list[str]:
    """Return a name for each group of runs; equal ones get the parts in which their paths differ, or else a number."""
    names = [without_seed(names[first]) if others else names[first] for first, *others in groups]
    paths = [paths[group[0]] for group in groups]

    labels = []
    for name, path in zip(names, paths, strict=True):
        rivals = [other for other_name, other in zip(names, paths, strict=True) if other_name == name]
        own_parts = [part for part in path.parts if not all(part in rival.parts for rival in rivals)]
        labels.append(f"{name} [{'/'.join(own_parts)}]" if own_parts else name)

    return [
        f"{label} [{labels[: index + 1].count(label)}]" if labels.count(label) > 1 else label
        for index, label in enumerate(labels)
    ]
