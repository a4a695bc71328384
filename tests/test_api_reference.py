"""The reference lists every public name, and describes every argument and hyperparameter that it shows."""

import inspect
from dataclasses import fields

import pytest

import allocenv
from allocenv.agents.config.train import TrainConfig
from allocenv.agents.registry import AGENTS, agent_class
from docs import docstrings
from docs.api_page import INTRODUCTION, SECTIONS
from docs.settings_page import meanings

ENTRIES = [entry for entries in SECTIONS.values() for entry in entries]
WITH_SB3_KEYS = {"a2c", "trpo", "recurrent_ppo", "dqn", "qrdqn"}  # Stable-Baselines3 documents their constructors


def shown_signatures():
    """Return each function, class and method whose signature the reference shows, by its name."""
    shown = {entry.name: entry.target for entry in ENTRIES if entry.is_called}
    for entry in ENTRIES:
        members = {f"{entry.name}.{name}": getattr(entry.target, name, None) for name in entry.member_names()}
        shown |= {name: member for name, member in members.items() if inspect.isroutine(member) and callable(member)}
    return shown


def test_the_reference_lists_every_public_name():
    listed = {entry.name for entry in ENTRIES}
    assert [name for name in allocenv.__all__ if name not in listed and f"`{name}`" not in INTRODUCTION] == []


@pytest.mark.slow
def test_the_reference_describes_every_argument_and_no_other():
    shown = shown_signatures()
    assert {"train", "SetPolicy", "Agent.predict", "PPO.loss", "Batch.step"} <= shown.keys()

    mismatches = {}
    for name, target in shown.items():
        arguments = set(inspect.signature(target).parameters) - {"self"}
        described = set(docstrings.entries(inspect.getdoc(target) or ""))
        extra = set() if inspect.isclass(target) else described - arguments  # a class may describe attributes too
        if wrong_names := (arguments - described) | extra:
            mismatches[name] = sorted(wrong_names)

    assert mismatches == {}


@pytest.mark.slow
def test_every_hyperparameter_of_ours_has_a_meaning():
    tables = [TrainConfig, *(agent_class(agent).Params for agent in AGENTS if agent not in WITH_SB3_KEYS)]
    assert [field.name for table in tables for field in fields(table) if field.name not in meanings(table)] == []


def test_the_sections_of_a_docstring_become_lists():
    docstring = "Do it.\n\nArgs:\n    a: one,\n        and more.\n    b: two.\n\nReturns:\n    A pair\n    of both."
    markdown = "Do it.\n\nArgs:\n\n- `a`: one, and more.\n- `b`: two.\n\nReturns: A pair of both."

    assert docstrings.as_markdown(docstring) == markdown
