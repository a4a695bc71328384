"""How the agents of a table were trained, and where that differs. Every format prints from `ResultData.trainings`."""

from collections.abc import Sequence
from statistics import fmean

from allocenv.agents.files.labels import short_key
from allocenv.agents.files.runs import without_seed
from allocenv.agents.files.training_summary import TrainingSummary
from allocenv.evaluation.analysis.result_data import COMMANDS, ResultData
from allocenv.utils.errors import one_line

SAME_LENGTH = 1.05  # trainings are rounded up to whole updates, so within this factor they count as equally long
MAX_VALUE_LENGTH = 60


def decisions_of(results: ResultData, method: str) -> int | None:
    """Return the mean length of the trainings behind a row; None if it has none, or one is not known."""
    trainings = results.trainings.get(results.searches.get(method, method), ())
    lengths = [training.decisions for training in trainings if training.decisions is not None]
    return round(fmean(lengths)) if trainings and len(lengths) == len(trainings) else None


def have_unequal_lengths(results: ResultData) -> bool:
    """Return whether one agent has had clearly more decisions than another."""
    lengths = [length for method in results.trainings if (length := decisions_of(results, method)) is not None]
    return bool(lengths) and max(lengths) > SAME_LENGTH * min(lengths)


def describe_lengths(results: ResultData) -> list[str]:
    """Return a sentence for a table that has no column of decisions, unless all agents have had equally many."""
    if not have_unequal_lengths(results):
        return []

    lengths = {method: decisions_of(results, method) for method in results.trainings}
    parts = [f"{method} {length:,}" for method, length in lengths.items() if length is not None]
    return [f"Decisions in training: {', '.join(parts)}."]


def describe_differences(results: ResultData) -> list[str]:
    """Return a sentence for each agent with the settings in which it differs from another, unless its name has them."""
    settings = {method: _settings(trainings[0]) for method, trainings in results.trainings.items()}
    all_keys = list(dict.fromkeys(key for own in settings.values() for key in own))
    keys = [key for key in all_keys if len({own.get(key) for own in settings.values()}) > 1]

    sentences = []
    for method, own in settings.items():
        parts = [f"{short_key(key, keys)}={one_line(own[key], MAX_VALUE_LENGTH)}" for key in keys if key in own]
        parts = [part for part in parts if part not in method and not _is_agent_in_name(part, method)]
        settings_text = ", ".join(part for part in parts if not part.startswith("agent="))
        clauses = [f"uses the {own['agent']} agent"] if any(part.startswith("agent=") for part in parts) else []
        clauses += [f"was trained with {settings_text}"] if settings_text else []
        if clauses:
            sentences.append(f"{method} {' and '.join(clauses)}.")
    return sentences


def _is_agent_in_name(part: str, method: str) -> bool:
    return part.startswith("agent=") and part.removeprefix("agent=") in method


def _settings(training: TrainingSummary) -> dict[str, str]:
    params = {f"params.{name}": value for name, value in training.params.items()}
    changes = {key: without_seed(value) if key == "init" else value for key, value in training.changes.items()}
    return {"agent": training.agent, **params, **changes}


def commands_of(results: ResultData) -> list[str]:
    """Return the commands that repeat the trainings and then the evaluation, or else those that were really run."""
    if commands := results.details.get(COMMANDS):
        return list(map(str, commands))

    trainings = [training for by_run in results.trainings.values() for training in by_run]
    commands = [command for training in trainings for command in training.original_commands]
    return list(dict.fromkeys(filter(None, [*commands, results.command])))


def reproduction_facts(trainings: Sequence[TrainingSummary]) -> dict[str, list[str]]:
    """Return all that is recorded of the trainings of one row, as lines under headings."""
    first = trainings[0]
    are_exact = all(training.are_commands_exact for training in trainings)

    facts = {
        "caution": ["" if are_exact else "It was resumed with other options, so the commands repeat it only roughly."],
        "config.toml": [training.config for training in trainings],
        "your code that it needs": [", ".join(first.modules)],
        "decisions": [", ".join(f"{each.decisions:,}" for each in trainings if each.decisions is not None)],
        "parameters in training": [f"{name}={value}" for name, value in first.params.items()] or ["the defaults"],
        "changed settings": [f"{key}={value}" for key, value in first.changes.items()] or ["none"],
        "trained by": [f"allocenv {training.version} {training.environment}".strip() for training in trainings],
    }
    return {heading: list(dict.fromkeys(filter(None, lines))) for heading, lines in facts.items() if any(lines)}
