"""All that a program may rely on, with a line for each fact: commands, options, keys, defaults, names and columns.

python -m tests.upgrade.surface    # add what is new to surface.txt

The Python names are those of `allocenv` and of docs/reference/api.md, and all that the manual's examples and the
networks of `export example` import.
"""

import dataclasses
import inspect
import re
from pkgutil import resolve_name

import gymnasium
import typer

import allocenv
from allocenv.agents.config.catalog import config_names
from allocenv.agents.config.train import TrainConfig
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.registry import AGENTS, agent_class
from allocenv.cli.app import app
from allocenv.problems.registry import spec_of
from docs.api_page import SECTIONS
from tests.support.paths import ROOT

SURFACE_FILE = ROOT / "tests" / "data" / "specimens" / "surface.txt"

#: Parameters that give an environment other columns than its default ones.
OTHER_OBSERVATIONS = {"TaskAllocation": [{"action": "entity"}], "VMRescheduling": [{"observation": "plain"}]}

_IMPORT = re.compile(r"^from (allocenv[\w.]*) import ([\w, ]+)", re.MULTILINE)


def recorded_facts():
    return set(SURFACE_FILE.read_text(encoding="utf-8").splitlines())


def present_facts():
    recorded_names = {fact.split()[1] for fact in recorded_facts() if fact.startswith("python ")}
    return {
        *(fact for name in recorded_names | documented_names() for fact in python_facts(name)),
        *command_facts(typer.main.get_command(app)),
        *config_facts(),
        *environment_facts(),
    }


def documented_names():
    names = {f"allocenv.{name}" for name in allocenv.__all__}

    for entry in (entry for entries in SECTIONS.values() for entry in entries):
        names |= {f"allocenv.{entry.name}", *(f"allocenv.{entry.name}.{member}" for member in entry.member_names())}

    patterns = ["README.md", "docs/**/*.md", "allocenv/problems/**/README.md", "agents/two_stage/**/network.py"]
    for file in (file for pattern in patterns for file in ROOT.glob(pattern)):
        for module, imported in _IMPORT.findall(file.read_text(encoding="utf-8")):
            names |= {f"{module}.{name}" for name in re.findall(r"\w+", imported)}
    return names


def python_facts(name):
    parent, _, member = name.rpartition(".")
    try:
        owner = resolve_name(parent)
        is_field = any(member in inspect.get_annotations(base) for base in getattr(owner, "__mro__", ()))
        value = getattr(owner, member, None) if is_field else getattr(owner, member)
    except ImportError, AttributeError:
        return
    yield f"python {name}"

    is_called = (inspect.isroutine(value) and callable(value)) or inspect.isclass(value)
    if not is_called or not str(value.__module__).startswith("allocenv"):
        return
    if inspect.isclass(value) and issubclass(value, (Exception, int)):  # their signatures are Python's own
        return

    parameters = [parameter for parameter in inspect.signature(value).parameters.values() if parameter.name != "self"]
    for position, parameter in enumerate(parameters):
        if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
            yield from with_default(f"python {name} takes {parameter.name}", parameter.default)
        if parameter.kind == parameter.POSITIONAL_OR_KEYWORD and parameter.default is parameter.empty:
            yield f"python {name} takes {parameter.name} at position {position}"


def command_facts(command, parent=None, name="allocenv"):
    context = command.context_class(command, parent=parent, info_name=name)
    yield f"command {context.command_path}"

    for parameter in command.params:
        for option in filter(lambda word: word.startswith("-"), (*parameter.opts, *parameter.secondary_opts)):
            yield from with_default(f"command {context.command_path} {option}", parameter.default)
    for child in command.list_commands(context) if hasattr(command, "list_commands") else ():
        yield from command_facts(command.get_command(context, child), context, child)


def config_facts():
    yield from (f"config {name}" for name in config_names())
    yield from (f"pretrained {name}" for name in model_cards())

    tables = {"train": TrainConfig} | {f"{agent} agent_params": agent_class(agent).Params for agent in AGENTS}
    for table, table_class in tables.items():
        for field in dataclasses.fields(table_class):
            yield from with_default(f"key {table}.{field.name}", field.default)

    for name, problem in allocenv.PROBLEMS.items():
        yield from (f"baseline {name} {solver}" for solver in spec_of(problem).solver_descriptions)
        yield from (f"instances {name} {set_name}" for set_name in spec_of(problem).instance_sets)
        for field in dataclasses.fields(problem):
            yield f"key {name} params.{field.name}"
            yield f"default {name} params.{field.name} = {field.default!r}"  # a run stores only what differs from it


def environment_facts():
    """Yield the ids, and the columns of each environment. Those stay even if the version in its id rises."""
    for spec in [spec for spec in gymnasium.registry.values() if spec.namespace == "allocenv"]:
        yield f"id {spec.id}"
        for params in [{}, *OTHER_OBSERVATIONS.get(spec.name, [])]:
            label = " ".join([spec.name, *(f"{key}={value}" for key, value in params.items())])
            problem = gymnasium.make(spec.id, **params).unwrapped.problem

            for group, names in problem.feature_names._asdict().items():
                yield f"environment {label} has {len(names)} columns in {group}"
                yield from (f"environment {label} {group}[{column}] is {text}" for column, text in enumerate(names))


def with_default(fact, default):
    yield fact
    if type(default) in (bool, int, float, str):
        yield f"{fact} = {default!r}"


if __name__ == "__main__":
    SURFACE_FILE.write_text("\n".join(sorted(recorded_facts() | present_facts())) + "\n", "utf-8", newline="\n")
