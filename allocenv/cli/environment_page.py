"""Generate an environment's reference page from the problem's code, in the style of Gymnasium's documentation."""

import re
from collections.abc import Sequence
from dataclasses import fields
from inspect import getdoc

from gymnasium import spaces

from allocenv.core import Problem
from allocenv.core.graph.graph import GraphSchema
from allocenv.core.problem.graph_variants import column_names, observed_schema, why_no_graph
from allocenv.core.problem.subclasses import RULE_HOOKS
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.rules.facts import describe_facts
from allocenv.core.rules.problem import ProblemWithRules
from allocenv.problems.registry import PROBLEMS, REGISTRY
from allocenv.utils.errors import UserError
from allocenv.wrappers.spaces import action_space, n_choices, two_step_space

#: The sections that the docstring of a built-in problem must have.
SECTIONS = ("Action", "Observation", "Rewards", "Start", "End", "Args", "Source")
OBSERVATION_KEYS = {
    "slots": "one row of features per slot",
    "bins": "one row of features per bin",
    "context": "features of the whole instance",
    "slot_mask": "1 if the slot may be chosen",
    "slot_bin": "the bin that holds the slot's item, or -1",
    "placements": "one row of features per placement of the chosen slot",
    "action_mask": "1 for each legal action, as `action_masks()`",
    "stage": "0: choose a slot (`placements` is all zero); 1: choose its placement. With one slot, always 1",
    "chosen": "the chosen slot; -1 in stage 0",
}

_SECTION_TITLE = re.compile(rf"^({'|'.join(SECTIONS)}):[ \n]", re.MULTILINE)


def environment_page(name: str, picture: str | None = None) -> str:
    """Return the Markdown page for a built-in problem's default environment.

    Args:
        name: the problem's name, such as `vm`.
        picture: the URL of an image to show below the description.

    Raises:
        UserError: the problem is unknown, or its docstring lacks a section.
    """
    problem_class = PROBLEMS.find(name)
    problem = problem_class()
    entry = REGISTRY[name]

    description, sections = split_sections(getdoc(problem_class) or "")
    missing_titles = [f"`{title}:`" for title in SECTIONS if title not in sections]
    if missing_titles:
        raise UserError(f"{problem_class.__name__}: expected {', '.join(missing_titles)} in its docstring.")

    space = two_step_space(problem.sizes)

    paragraphs = [f"# allocenv/{entry.env_name}", description]
    if picture:
        paragraphs.append(f"![An episode of {entry.env_name}]({picture})")
    paragraphs += [
        f'```python\nenv = allocenv.make("{name}")  # or:\n'
        f'env = gymnasium.make("allocenv:allocenv/{entry.env_name}")\n```',
        "Spaces and features are shown for the default arguments.",
        "## Action space",
        _describe_action_space(problem),
        _capitalize(sections["Action"]),
        "## Observation space",
        _capitalize(sections["Observation"]),
        _observation_table(space),
        *feature_lists(problem),
        "## Rewards",
        _capitalize(sections["Rewards"]),
        f'The objective is `info["metrics/objective"]`: {ObjectiveLabel.of(problem)}.',
        "## Starting state",
        _capitalize(sections["Start"]),
        "## Episode end",
        _capitalize(sections["End"]),
        "## Arguments",
        _argument_list(problem_class, sections["Args"]),
        *rule_section(problem),
        "## Source",
        _capitalize(sections["Source"]),
    ]
    return "\n\n".join(paragraphs) + "\n"


def feature_lists(problem: Problem) -> list[str]:
    """Return a Markdown section for each array of features, with the meaning of its columns. The graph's come last."""
    sections = [_feature_list(key, names) for key, names in column_names(problem)._asdict().items()]
    writes_graph = problem.graph_schema is not None and not why_no_graph(problem)
    return sections + _graph_sections(observed_schema(problem)) if writes_graph else sections


def rule_section(problem: Problem) -> list[str]:
    """Return the Markdown section on what the hooks for a user's rules see; none if the problem has no such hooks."""
    if not isinstance(problem, ProblemWithRules):
        return []

    support = problem.rule_support
    return [
        "## Rules of your own",
        f"A subclass may define {', '.join(f'`{hook}`' for hook in RULE_HOOKS)}.\n"
        f"`forbidden` returns [{', '.join(support.axes)}]. All of them get the following as `s`.",
        str(getdoc(support.facts_class)),
        "\n".join(f"- `s.{name}`: {meaning}" for name, meaning in describe_facts(support.facts_class).items()),
        *(f"Heuristics and features also get `s.{name}`: {text}." for name, text in support.proposal_facts.items()),
    ]


def split_sections(docstring: str) -> tuple[str, dict[str, str]]:
    """Return the text before a docstring's first section, and the unindented text of each section by its title."""
    description, *pieces = _SECTION_TITLE.split(docstring)  # titles and bodies alternate

    sections = {}
    for title, body in zip(pieces[::2], pieces[1::2], strict=True):
        sections[title] = re.sub(r"^ {4}", "", body, flags=re.MULTILINE).strip()
    return description.strip(), sections


def _capitalize(text: str) -> str:
    """Capitalize the first letter. Unlike `str.capitalize`, leave the others as they are."""
    return text[:1].upper() + text[1:]


def _describe_action_space(problem: Problem) -> str:
    summary = f"`Discrete({n_choices(problem.sizes)})`, with an exact mask in the observation."
    if problem.sizes.slots == 1:
        return summary

    return (
        f"{summary} An action is a pair (slot, placement),\n"
        "chosen in two steps; the reward comes with the second. With `two_step=False`,\n"
        f"the pair is one step of `{action_space(problem.sizes)}`. That form\n"
        "has no exact mask, and lacks the keys `placements`, `action_mask`, `stage` and `chosen`."
    )


def _observation_table(space: spaces.Dict) -> str:
    lines = ["| key | array | meaning |", "| --- | --- | --- |"]
    for key, meaning in OBSERVATION_KEYS.items():
        if key in space.spaces:
            shape = list(space[key].shape or ())
            lines.append(f"| `{key}` | {space[key].dtype} {shape} | {meaning} |")
    return "\n".join(lines)


def _feature_list(key: str, feature_names: Sequence[str]) -> str:
    items = [f"{column}. {name}" for column, name in enumerate(feature_names)]
    return "\n".join([f"### Features of `{key}`", "", *items])


def _graph_sections(schema: GraphSchema) -> list[str]:
    relations = [
        f"| `{name}` | `{relation.receiver}` | `{relation.sender}` | {relation.pooling} |"
        for name, relation in schema.relations.items()
    ]
    return [
        "### The graph",
        f'With `graph=True`, `obs["graph"]` is a `Graph`. An agent scores its nodes of the type `{schema.choices}`.',
        "\n".join(["| relation | receiver | sender | pooling |", "| --- | --- | --- | --- |", *relations]),
        *(_feature_list(f'graph.nodes["{name}"]', features) for name, features in schema.nodes.items()),
        _feature_list("graph.context", schema.context),
    ]


def _argument_list(problem_class: type, args_section: str) -> str:
    """Return the `Args` section of a problem's docstring as a list, with the default of each argument."""
    defaults = {field.name: field.default for field in fields(problem_class)}

    def list_item(match: re.Match[str]) -> str:
        name = match[1]
        return f"- `{name}={defaults[name]!r}`:"

    unwrapped_text = re.sub(r"\n +", " ", args_section)
    return re.sub(r"^(\w+):", list_item, unwrapped_text, flags=re.MULTILINE)
