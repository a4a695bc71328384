"""Reference page of an environment, generated from the code, in the order of Gymnasium's own pages."""

import re
from dataclasses import fields
from inspect import getdoc
from typing import Any

from allocenv.core import FeatureNames, Problem
from allocenv.problems.registry import PROBLEMS, REGISTRY, BuiltInProblem
from allocenv.wrappers.spaces import action_space, n_choices, observation_space, two_step_space

SECTIONS = ("Action", "Observation", "Rewards", "Start", "End", "Args", "Source")  # of a problem's docstring
KEYS = {
    "slots": "one row of features per slot",
    "bins": "one row of features per bin",
    "context": "features of the whole instance",
    "slot_mask": "1 if the slot has a legal placement",
    "slot_bin": "the bin that holds the slot's item, or -1",
    "placements": "one row of features per placement of the chosen slot",
    "action_mask": "1 for each legal action, as `action_masks()`",
    "stage": "0: choose a slot (`placements` is all zero); 1: choose its placement",
    "chosen": "the chosen slot; -1 in stage 0",
}
_SECTION = re.compile(rf"^({'|'.join(SECTIONS)}):[ \n]", re.M)


def environment_page(name: str, picture: str | None = None) -> str:
    """Return the page of a built-in problem's default environment as Markdown.

    Args:
        name: of the problem, such as `vm`.
        picture: address of an image to show below the description.

    Raises:
        ValueError: an unknown problem, or one whose docstring lacks a section.
    """
    kind = PROBLEMS.find(name)
    problem = kind()
    spec = REGISTRY[name]
    env_id = spec.two_step_env_name if spec.two_step else spec.env_name
    space = two_step_space(problem.sizes) if spec.two_step else observation_space(problem.sizes)

    description, texts = sections(getdoc(kind) or "")
    missing = [f"`{title}:`" for title in SECTIONS if title not in texts]
    if missing:
        raise ValueError(f"{kind.__name__}: expected {', '.join(missing)} in its docstring.")
    prose = {title: text[:1].upper() + text[1:] for title, text in texts.items()}

    paragraphs = [
        f"# allocenv/{spec.env_name}",
        description,
        *([f"![An episode of {spec.env_name}]({picture})"] if picture else []),
        f'```python\nenv = allocenv.make("{name}")  # or:\nenv = gymnasium.make("allocenv:allocenv/{env_id}")\n```',
        "Spaces and features are those of the default arguments.",
        "## Action space",
        _describe_action_space(problem, spec),
        prose["Action"],
        "## Observation space",
        prose["Observation"],
        _key_table(space),
        *(_feature_list(problem, key) for key in FeatureNames._fields),
        "## Rewards",
        prose["Rewards"],
        f'The objective, `info["metrics/objective"]`, is minimised: {problem.minimises}.',
        "## Starting state",
        prose["Start"],
        "## Episode end",
        prose["End"],
        "## Arguments",
        _argument_list(problem, texts["Args"]),
        "## Source",
        prose["Source"],
    ]
    return "\n\n".join(paragraphs) + "\n"


def sections(text: str) -> tuple[str, dict[str, str]]:
    """Return the text before the first section of a docstring, and section -> text, including later paragraphs."""
    description, *pieces = _SECTION.split(text)
    bodies = [re.sub(r"^ {4}", "", body, flags=re.M).strip() for body in pieces[1::2]]
    return description.strip(), dict(zip(pieces[::2], bodies, strict=True))


def _describe_action_space(problem: Problem, spec: BuiltInProblem) -> str:
    summary = f"`Discrete({n_choices(problem.sizes)})`, with an exact mask in the observation."
    if not spec.two_step:
        return summary

    return (
        f"{summary} An action is a pair (slot, placement),\n"
        "chosen in two steps; the reward comes with the second. With `two_step=False`, or as\n"
        f"`allocenv/{spec.env_name}`, the pair is one step of `{action_space(problem.sizes)}`. That form\n"
        "has no exact mask, and lacks the keys `placements`, `action_mask`, `stage` and `chosen`."
    )


def _key_table(space: Any) -> str:
    rows = [
        f"| `{key}` | {space[key].dtype} {list(space[key].shape)} | {meaning} |"
        for key, meaning in KEYS.items()
        if key in space.spaces
    ]
    return "\n".join(["| key | array | meaning |", "| --- | --- | --- |", *rows])


def _feature_list(problem: Problem, key: str) -> str:
    items = [f"{column}. {feature}" for column, feature in enumerate(getattr(problem.feature_names, key))]
    return "\n".join([f"### Features of `{key}`", "", *items])


def _argument_list(problem: Any, text: str) -> str:
    """Return a docstring's `Args` as a list, with the default of each argument."""
    defaults = {field.name: field.default for field in fields(problem)}
    one_line_each = re.sub(r"\n +", " ", text)
    return re.sub(r"^(\w+):", lambda match: f"- `{match[1]}={defaults[match[1]]!r}`:", one_line_each, flags=re.M)
