"""The `TrainingSummary` of a run or of exported weights."""

from dataclasses import replace
from pathlib import Path

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config import RunConfig
from allocenv.agents.config.commands import built_in_changes, train_command
from allocenv.agents.config.toml import format_value
from allocenv.agents.files.model_cards import read_card
from allocenv.agents.files.runs import CONFIG_FILE
from allocenv.agents.files.step_unit import DECISIONS
from allocenv.agents.files.training_summary import TrainingSummary
from allocenv.agents.run_code import code_of, users_modules
from allocenv.agents.training.extensions import lengths_of
from allocenv.agents.training.run_dir import CHANGEABLE_KEYS, recorded_sessions
from allocenv.problems.registry import REGISTRY
from allocenv.utils.code.provenance import library_version, without_temporary_folders

#: These have a place of their own in the summary, do not affect what is learned, or are measured by the run itself.
_UNLISTED_KEYS = {*CHANGEABLE_KEYS, "problem", "agent", "test_files", "train.n_eval_episodes"}


def summarize_training(agent: Agent) -> TrainingSummary | None:
    """Return how an agent was trained; None unless it was read from a run or from exported weights."""
    record = agent.training_record
    if record is None or record.origin is None:
        return None

    config = record.config
    if agent.checkpoint is None:
        card = read_card(record.origin.with_suffix(".json"))
        sessions = [card.get("trained_with", {})]
        decisions = card.get("validation", {}).get(DECISIONS)
    else:
        sessions = recorded_sessions(record.origin)
        unit = agent.checkpoint.unit
        decisions = unit.count(agent.checkpoint.last_step) if unit.name == DECISIONS else None

    lengths = lengths_of(config, sessions)
    commands = [_command(config, length, is_alone=len(lengths.total_steps) == 1) for length in lengths.total_steps]
    if (info := agent.checkpoint) and 0 < info.last_step < info.total_steps:
        commands[-1] += f" --stop-at-step {info.last_step}"
    was_resumed_before_export = agent.checkpoint is None and bool(sessions[0].get("resumed_from"))

    return TrainingSummary(
        agent=config.agent,
        decisions=None if decisions is None else int(decisions),
        params={name: _text(value) for name, value in config.params_in_training.items()},
        changes=_changes(config),
        commands=tuple(commands),
        are_commands_exact=lengths.are_exact and not was_resumed_before_export,
        config=without_temporary_folders(config.to_toml()) if CONFIG_FILE in commands[-1].split() else "",
        original_commands=tuple(dict.fromkeys(session["command"] for session in sessions if "command" in session)),
        version=record.version or library_version(),
        environment=record.environment,
        modules=tuple(users_modules(code_of(config)).values()),
    )


def _command(config: RunConfig, total_steps: int, is_alone: bool) -> str:
    """Return the command for one of a run's lengths. Where it needs the run's config, that is in the working folder."""
    with_length = replace(config, train=replace(config.train, total_steps=total_steps))
    command = train_command(with_length, Path())
    if CONFIG_FILE in command.split() and not is_alone:
        command += f" --set train.total_steps={total_steps}"
    return without_temporary_folders(command)


def _changes(config: RunConfig) -> dict[str, str]:
    unlisted_keys = _UNLISTED_KEYS if config.problem in REGISTRY else {*_UNLISTED_KEYS, "train.reward_scale"}
    _, changes = built_in_changes(config)
    return {
        key: _text(value)
        for key, value in changes.items()
        if key not in unlisted_keys and not key.startswith(("params.", "train_params."))
    }


def _text(value: object) -> str:
    return without_temporary_folders(value if isinstance(value, str) else format_value(value))
