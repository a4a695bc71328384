"""A run that was made longer has followed the schedule of each length in turn, but its config has only the last."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.agents.config import RunConfig
from allocenv.agents.files.checkpoint import step_of
from allocenv.agents.registry import agent_class


class Lengths(NamedTuple):
    """The values of `train.total_steps` with which a run is repeated, in turn."""

    total_steps: tuple[int, ...]
    are_exact: bool  # False if a length changed before it was reached, or the sessions have not recorded it


def lengths_of(config: RunConfig, sessions: Sequence[Mapping[str, Any]]) -> Lengths:
    """Return the lengths of a run that has this config and these sessions."""
    earlier_lengths = []
    are_exact = True
    for session, next_session in pairwise(sessions):
        length = session["total_steps"]
        if length is None:  # it is not known, and only another command can have changed it
            are_exact &= session["command"] == next_session["command"]
        elif length != next_session["total_steps"]:
            earlier_lengths.append(length)
            are_exact &= step_of(Path(next_session["resumed_from"])) >= length

    is_exact_anyway = not agent_class(config.agent).depends_on_length(config)
    return Lengths((*earlier_lengths, config.train.total_steps), are_exact or is_exact_anyway)


def extension_remark(config: RunConfig, sessions: Sequence[Mapping[str, Any]]) -> str:
    """Return a sentence that says why the config alone does not repeat its run; empty if it does."""
    lengths = lengths_of(config, sessions)
    if not lengths.are_exact:
        return "This run was resumed with other options, so its config may give other weights. See run.json."
    if len(lengths.total_steps) == 1 or not agent_class(config.agent).depends_on_length(config):
        return ""

    steps = ", and then with ".join(f"train.total_steps={length}" for length in lengths.total_steps)
    return f"This run was made longer, so its config alone gives other weights. To repeat it, train with {steps}."
