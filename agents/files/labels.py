"""The names of runs in tables and curves. Runs with one name but different configs show the settings that differ."""

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

from allocenv.agents.files.runs import without_seed
from allocenv.utils.code.imports import is_import_path

#: A run's settings as texts, by dotted key; see `RunConfig.shown_settings`.
type Settings = Mapping[str, str]

MAX_SHOWN_SETTINGS = 3

#: These keys come first, since a change of one entails many others.
_LEADING_KEYS = ("problem", "agent", "input", "init", "train.shards", "params.")
_SETTINGS_IN_NAME = re.compile(r"-[\w.]+=.*?(?=-seed[0-9]|@|$)")
_REMARK = re.compile(r" \[.*\]$")


def group_names(
    groups: Sequence[Sequence[int]], names: Sequence[str], paths: Sequence[Path], settings: Sequence[Settings]
) -> list[str]:
    """Return a unique name for each group of runs, such as `ppo` or `ppo-seed1 [learning_rate=0.01]`.

    Args:
        groups: the result of `group_seeds`.
        names: each run's name. A group is named after its first run, without the seed if it has several.
        paths: each run's folder. Groups with equal names and settings get the differing parts of their paths, or
            else a number.
        settings: each run's settings; empty for an agent that has no config.
    """
    first_runs = [group[0] for group in groups]
    labels = with_differences([names[run] for run in first_runs], [settings[run] for run in first_runs])
    labels = [_without_seed(label) if len(group) > 1 else label for label, group in zip(labels, groups, strict=True)]

    return _number_duplicates(_add_distinct_path_parts(labels, [paths[run] for run in first_runs]))


def with_differences(names: Sequence[str], settings: Sequence[Settings]) -> list[str]:
    """Return the names, each with the settings in which it differs from others of that name and any seed."""
    families = [family_of(name) for name in names]

    labels = []
    for name, family, own in zip(names, families, settings, strict=True):
        namesakes = [other for other, each in zip(settings, families, strict=True) if each == family and other]
        keys = differing_keys(namesakes) if own else []
        if not keys:
            labels.append(name)
            continue

        shown_keys = keys if len(keys) <= MAX_SHOWN_SETTINGS else _telling_keys(keys, namesakes)
        parts = [_describe_setting(key, own[key], keys, namesakes) for key in shown_keys if key in own] or ["default"]
        ending = ", ..." if len(shown_keys) < len(keys) else ""
        labels.append(f"{_plain_name(name)} [{', '.join(parts)}{ending}]")
    return labels


def family_of(name: str) -> str:
    """Return a run's name without its seed and its settings, such as `ppo` for `ppo-gamma=0.9-seed1`."""
    return without_seed(_plain_name(name))


def differing_keys(settings: Sequence[Settings]) -> list[str]:
    """Return the keys on whose values these runs do not agree, the most telling first."""

    def rank(key: str) -> tuple[int, str]:
        positions = [index for index, leading in enumerate(_LEADING_KEYS) if _is_under(key, leading)]
        return min(positions, default=len(_LEADING_KEYS)), key

    keys = {key for each in settings for key in each}
    return sorted((key for key in keys if len({each.get(key) for each in settings}) > 1), key=rank)


def short_key(key: str, keys: Sequence[str]) -> str:
    """Return the last part of a dotted key, unless another of these keys ends with the same."""
    last_part = key.rpartition(".")[2]
    is_ambiguous = any(other != key and other.rpartition(".")[2] == last_part for other in keys)
    return key.removeprefix("params.") if is_ambiguous else last_part


def _describe_setting(key: str, value: str, keys: Sequence[str], namesakes: Sequence[Settings]) -> str:
    """Return a text such as `gamma=0.9`. A class is given without its module, and the problem without its key."""
    values = {other[key] for other in namesakes if key in other}
    if is_import_path(value) and len({each.rpartition(":")[2] for each in values}) == len(values):
        value = value.rpartition(":")[2]
    return value if key == "problem" else f"{short_key(key, keys)}={value}"


def _is_under(key: str, leading: str) -> bool:
    return key.startswith(leading) if leading.endswith(".") else key == leading


def _telling_keys(keys: Sequence[str], settings: Sequence[Settings]) -> list[str]:
    """Return those keys that tell further runs apart, beyond the keys before them."""

    def count_kinds(chosen: Sequence[str]) -> int:
        return len({tuple(each.get(key) for key in chosen) for each in settings})

    telling_keys: list[str] = []
    for key in keys:
        if count_kinds([*telling_keys, key]) > count_kinds(telling_keys):
            telling_keys.append(key)
    return telling_keys


def _plain_name(name: str) -> str:
    return _SETTINGS_IN_NAME.sub("", _REMARK.sub("", name), count=1)


def _without_seed(label: str) -> str:
    name, bracket, settings = label.partition(" [")  # a setting such as `init` may end with a seed too
    return without_seed(name) + bracket + settings


def _add_distinct_path_parts(names: Sequence[str], paths: Sequence[Path]) -> list[str]:
    """Append to each duplicate name the path components that distinguish it from the others."""
    paths_by_name = defaultdict(list)
    for name, path in zip(names, paths, strict=True):
        paths_by_name[name].append(path)

    labels = []
    for name, path in zip(names, paths, strict=True):
        shared_parts = set.intersection(*(set(other.parts) for other in paths_by_name[name]))
        distinct_parts = [part for part in path.parts if part not in shared_parts]
        labels.append(f"{name} [{'/'.join(distinct_parts)}]" if distinct_parts else name)
    return labels


def _number_duplicates(labels: Sequence[str]) -> list[str]:
    """Append [1], [2], ... to the labels that occur more than once."""
    occurrences: Counter[str] = Counter()
    numbered_labels = []
    for label in labels:
        occurrences[label] += 1
        is_duplicate = labels.count(label) > 1
        numbered_labels.append(f"{label} [{occurrences[label]}]" if is_duplicate else label)
    return numbered_labels
