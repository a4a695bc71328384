"""The commands that repeat an evaluation: they train each agent into a new folder, and then evaluate those folders."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config.catalog import configs_for_problem
from allocenv.agents.config.commands import program_words
from allocenv.agents.config.overrides import format_assignments
from allocenv.agents.files.labels import family_of
from allocenv.agents.files.runs import CONFIG_FILE, without_seed
from allocenv.agents.files.training_summary import TrainingSummary
from allocenv.evaluation.inputs.subjects import Subject
from allocenv.utils.code.provenance import without_temporary_folders
from allocenv.utils.display.shell import command_line
from allocenv.utils.hashing import checksum

FOLDER = Path("repeated")
HASH_DIGITS = 6

_EVALUATE = re.compile(r"allocenv (--\S+ )*evaluate ")
_NOT_IN_FOLDER_NAME = re.compile(r"[^\w.-]+")


def evaluate_command(
    subject: Subject, groups: Mapping[str, Sequence[Agent]], params: Mapping[str, Any], options: Mapping[str, Any]
) -> str:
    """Return the command that evaluates the repeated trainings; empty if something exists only in Python or as a file.

    Args:
        subject: the problem, and the runs that were named in its place.
        groups: all agents by the name of their row.
        params: the parameters that the user has set.
        options: the values of the command's options by name. Those that are None or False are left out.
    """
    agents = {row: runs for row, runs in groups.items() if not runs[0].is_initial}
    are_runs = all(agent.stands_for_run for runs in agents.values() for agent in runs)
    are_words = _is_plain([*params.values(), *options.values()]) and None not in params.values()
    has_listed_instances = isinstance(options["instances"], list | tuple)
    if not (are_runs and are_words and isinstance(subject.problem, str)) or has_listed_instances:
        return ""

    named_rows = [row for row, runs in agents.items() if any(runs[0] is run for run in subject.runs.values())]
    labels = {row: row for row in agents}
    if (reference := options["reference"]) in named_rows:  # a repeated run may get another name by itself
        named_rows.remove(reference)
        labels[reference] = reference.replace("=", "_")
        options = {**options, "reference": labels[reference]}
        params = params if named_rows else subject.params

    words: list[str | Path] = [_folder(agents[row]) for row in named_rows] or [subject.problem_name]
    for row in (row for row in agents if row not in named_rows):
        words += ["--agent", f"{labels[row]}={_folder(agents[row]).as_posix()}"]

    for name, value in options.items():
        if value is not None and value is not False:
            joined = ",".join(value) if isinstance(value, list | tuple) else value
            text = joined if isinstance(joined, Path) else str(joined)
            words += [f"--{name.replace('_', '-')}", *([] if value is True else [text])]

    words += [word for assignment in format_assignments(params) for word in ("--set", assignment)]
    return without_temporary_folders(command_line(*program_words(), "evaluate", *words))


def train_commands(
    groups: Mapping[str, Sequence[Agent]], trainings: Mapping[str, Sequence[TrainingSummary]]
) -> list[str]:
    """Return the commands that train each row's runs into the folder that `evaluate_command` names."""
    commands = []
    for row, by_run in trainings.items():
        out = command_line(*_name_option(groups[row][0]), "--out", _folder(groups[row]))
        for agent, training in zip(groups[row], by_run, strict=True):
            assert agent.training_record is not None
            seed = f" --seed {agent.training_record.config.seed}"  # the seeds of a row share one config file
            commands += [f"{each}{seed if CONFIG_FILE in each.split() else ''} {out}" for each in training.commands]
    return commands


def joining_commands(commands: Sequence[str], options: Sequence[str]) -> list[str]:
    """Return the commands of several evaluations, each with an output folder, and a `compare` with these options."""
    commands = list(dict.fromkeys(commands))
    parent = FOLDER / f"evaluations-{checksum(repr(commands))[:HASH_DIGITS]}"

    evaluations = [command for command in commands if _EVALUATE.match(command)]
    return [
        *(command for command in commands if command not in evaluations),
        *(f"{command} {command_line('--out', parent / str(number))}" for number, command in enumerate(evaluations, 1)),
        command_line("allocenv", "compare", parent, *options),
    ]


def _name_option(agent: Agent) -> list[str]:
    """Return the option that gives a repeated run its name, if the user or a search has chosen that."""
    assert agent.training_record is not None
    config = agent.training_record.config
    name = family_of(agent.name)
    is_usual = name == config.agent_name or f"{config.problem}/{name}" in configs_for_problem(config.problem)
    return [] if is_usual or _NOT_IN_FOLDER_NAME.search(name) else ["--set", f"name={name}"]


def _folder(runs: Sequence[Agent]) -> Path:
    """Return a folder that only these runs have, even among those of other evaluations."""
    configs = [run.training_record.config for run in runs if run.training_record]
    name = _NOT_IN_FOLDER_NAME.sub("_", without_seed(configs[0].name))
    digits = checksum(repr([(config.recipe, config.seed) for config in configs]))[:HASH_DIGITS]
    return FOLDER / f"{name}-{digits}"


def _is_plain(value: object) -> bool:
    if isinstance(value, list | tuple):
        return all(map(_is_plain, value))
    return value is None or isinstance(value, str | int | float | Path)
