"""The output of `allocenv list`: an overview of everything, the page of one problem, or a config."""

import os
from collections.abc import Collection, Mapping
from dataclasses import fields
from inspect import getdoc
from pathlib import Path
from typing import Any

from rich.table import Column, Table

from allocenv.agents.config import (
    RunConfig,
    config_names,
    configs_for_problem,
    describe_config,
    find_config,
    format_assignments,
)
from allocenv.agents.config.resolving import config_name, split_agent
from allocenv.agents.config.several import configs_named
from allocenv.agents.config.toml import format_toml
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.files.runs import CONFIG_FILE, is_run
from allocenv.agents.registry import AGENTS
from allocenv.agents.solvers.pretrained import pretrained_solvers
from allocenv.cli.environment_page import environment_page, feature_lists, rule_section
from allocenv.core import Problem
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.problems.descriptions import baseline_descriptions
from allocenv.problems.registry import PROBLEMS, REGISTRY, built_in, spec_of, split_form
from allocenv.problems.score_scale import scale_methods
from allocenv.utils.display.console import report_console
from allocenv.utils.files.io import read_text


def print_overview() -> None:
    """Print the problems, agents, pretrained weights and configs. This imports no problem."""
    table = Table(
        Column("problem", no_wrap=True), Column("Gymnasium id", no_wrap=True), "description", title="Problems"
    )
    for name, entry in REGISTRY.items():
        table.add_row(f"  {name}" if entry.listed_under else name, f"allocenv/{entry.env_name}", entry.summary)
        for ending, form in entry.forms.items():
            table.add_row(f"  {name}/{ending}", f"allocenv/{form.env_name}", form.summary)

    config_names = [config for problem_name in REGISTRY for config in configs_for_problem(problem_name)]

    console = report_console()
    console.print(table)
    console.print(f"Agents: {', '.join(AGENTS)}")
    console.print(f"Pretrained weights: {', '.join(model_cards()) or 'none'}")
    console.print(f"Configs: {', '.join(config_names)}")
    console.print("More: allocenv list PROBLEM; allocenv train CONFIG")


def names_config(name: str) -> bool:
    """Return whether a name is that of a config, a file or a run, as opposed to a problem alone."""
    form, agent = split_agent(name)
    return bool(agent) if split_form(form)[0] in PROBLEMS else os.path.exists(name)


def print_config(name: str) -> None:
    """Print a built-in config's file, with its comments. Of any other config, print the values that `train` uses."""
    for source in configs_named(Path(name, CONFIG_FILE) if is_run(Path(name)) else name, {}, needs_ppo=False):
        if (built_in_config := config_name(*split_agent(str(source)))) in config_names():
            print(read_text(find_config(built_in_config)), end="")
        else:
            tables = RunConfig.load(source).to_stored()  # without its format, a copy would be migrated as an old one
            print(format_toml({key: value for key, value in tables.items() if key != "name"}))


def print_problem(name: str, details: bool) -> None:
    """Print a problem's objective, baselines and configs, and name its other parts. `details` describes those too.

    A user's class always gets the details, since no other page has them.
    """
    problem = PROBLEMS.find(name)()
    spec = spec_of(problem)
    details = details or name not in REGISTRY

    console = report_console(highlight=False)
    console.print(_page(name) if details else f"{name}: {REGISTRY[name].summary}", soft_wrap=details)
    console.print(_describe_scale("Objective", problem))
    for params in _forms(name).values():
        console.print(_describe_scale(f"With {', '.join(format_assignments(params))}", type(problem)(**params)))

    console.print()
    console.print(_description_table("Baselines, for `evaluate --against`", baseline_descriptions(problem)))
    console.print()

    parent = built_in(type(problem)) or name
    configs = {name + config.removeprefix(parent): describe_config(config) for config in configs_for_problem(parent)}
    catalogue = {"Configs": configs, "Instance sets": spec.instance_sets, **spec.catalogue}
    names_by_title: dict[str, Collection[str]] = {
        "Pretrained baselines": pretrained_solvers(problem),
        "Heuristics that load as agents": spec.observation_rules,
    }
    if not details:
        names_by_title |= {"Parameters": _parameter_names(problem), **catalogue}
    for title, names in names_by_title.items():
        if names:
            console.print(f"{title}: {', '.join(names)}")

    if not details:
        console.print(f"All of these in detail, with the features and rewards: allocenv list {name} --details")
        return
    for title, descriptions in catalogue.items():
        if descriptions:
            console.print()
            console.print(_description_table(title, descriptions))


def _page(name: str) -> str:
    """Return the Markdown page of a problem's environment, with the features of all its forms."""
    problem_class = PROBLEMS.find(name)
    if name in REGISTRY:
        sections = [environment_page(name).rstrip()]
    else:
        sections = [f"# {name}", str(getdoc(problem_class)), _parameter_list(problem_class)]
        sections += [*feature_lists(problem_class()), *rule_section(problem_class())]

    for env_name, params in _forms(name).items():
        sections += [f"# allocenv/{env_name}", *feature_lists(problem_class(**params))]
    return "\n\n".join(sections) + "\n"


def _forms(name: str) -> Mapping[str, Mapping[str, Any]]:
    """Return the parameters of a built-in problem's further environments by their names."""
    return {form.env_name: form.params for form in REGISTRY[name].forms.values()} if name in REGISTRY else {}


def _describe_scale(heading: str, problem: Problem) -> str:
    naive, rules = scale_methods(problem)
    objective = f"{heading}: {ObjectiveLabel.of(problem)}."
    if not rules:
        return objective

    rule = rules[0] if len(rules) == 1 else f"one of {', '.join(rules)}"
    return f"{objective}\n  The naive baseline is {naive}, and the best heuristic is {rule}."


def _parameter_names(problem: Any) -> list[str]:
    return [field.name for field in fields(problem) if field.repr]


def _parameter_list(problem_class: Any) -> str:
    """Return a Markdown section with the parameters that `--set` can change, and their defaults."""
    problem = problem_class()
    items = [f"- `{name}={getattr(problem, name)!r}`" for name in _parameter_names(problem)]
    return "\n".join(["### Parameters", "", *(items or ["It has none."])])


def _description_table(title: str, descriptions: Mapping[str, str]) -> Table:
    table = Table(title=f"{title}:", title_justify="left", show_header=False, box=None)
    table.add_column(overflow="fold")
    for name, description in descriptions.items():
        table.add_row(name, description)
    return table
