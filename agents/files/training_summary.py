"""How an agent was trained, as an evaluation stores it. Every table and the report print from this record."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class TrainingSummary:
    """The training of one agent. Values are texts, as `--set` takes them.

    Args:
        agent: the config's agent.
        decisions: the decisions that its run has taken; None if that is not known.
        params: the problem's parameters in training that differ from its defaults, by name.
        changes: the other settings that differ from the built-in config and affect the weights, by dotted key.
        commands: the commands that repeat the training, in turn. A run that was made longer has several.
        are_commands_exact: whether they are known to give the same weights.
        config: the content of `config.toml` if the commands need that file, and otherwise empty.
        original_commands: the commands with which the run was really trained.
        version: the version of allocenv that has written the weights.
        environment: the id of its environment then.
        modules: the files of the user's code that it needs. Nothing holds a copy of them.
    """

    agent: str
    decisions: int | None = None
    params: Mapping[str, str] = field(default_factory=dict)
    changes: Mapping[str, str] = field(default_factory=dict)
    commands: tuple[str, ...] = ()
    are_commands_exact: bool = True
    config: str = ""
    original_commands: tuple[str, ...] = ()
    version: str = ""
    environment: str = ""
    modules: tuple[str, ...] = ()
