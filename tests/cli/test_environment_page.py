"""Every environment's reference page is complete, and has its sections in the order of Gymnasium's pages."""

import dataclasses
import re

import pytest

import allocenv
from allocenv.cli.environment_page import environment_page, split_sections
from allocenv.core import FeatureNames
from allocenv.problems.registry import PROBLEMS, REGISTRY

SECTIONS = [
    "Action space",
    "Observation space",
    "Rewards",
    "Starting state",
    "Episode end",
    "Arguments",
    "Source",
]


@pytest.mark.parametrize("name", PROBLEMS)
def test_a_page_has_every_section_in_order(name):
    page = environment_page(name)

    assert page.startswith(f"# allocenv/{REGISTRY[name].env_name}\n")
    rules = ["Rules of your own"] if name in ("vm", "storage", "task", "budget") else []
    assert re.findall(r"^## (.*)$", page, re.M) == [*SECTIONS[:-1], *rules, SECTIONS[-1]]


@pytest.mark.parametrize("name", PROBLEMS)
def test_a_page_explains_the_two_steps_if_there_is_a_slot_to_choose(name):
    has_several_slots = PROBLEMS[name]().sizes.slots > 1

    assert ("`two_step=False`" in environment_page(name)) == has_several_slots


@pytest.mark.parametrize("name", PROBLEMS)
def test_a_page_describes_every_array_and_column_that_the_environment_returns(name):
    page = environment_page(name)
    env = allocenv.make(name)
    observation, _ = env.reset(seed=0)

    assert f"## Action space\n\n`{env.action_space}`" in page
    for key, array in observation.items():
        assert f"| `{key}` | {array.dtype} {list(array.shape)} |" in page

    for key in FeatureNames._fields:
        section = page.partition(f"### Features of `{key}`")[2].partition("##")[0]
        assert len(re.findall(r"^\d+\. \S", section, re.M)) == observation[key].shape[-1]


@pytest.mark.parametrize("name", PROBLEMS)
def test_a_page_explains_every_argument_with_its_default(name):
    arguments = dict(re.findall(r"^- `(\w+)=(.*?)`: \S", environment_page(name), re.M))

    assert arguments == {field.name: repr(field.default) for field in dataclasses.fields(PROBLEMS[name])}


def test_a_docstring_is_split_into_sections():
    text = "What it is.\n\nAction: a pair\n    of two.\n\nArgs:\n    a: one\n        more.\n\nSource: somebody."
    description, sections = split_sections(text)

    assert description == "What it is."
    assert sections == {"Action": "a pair\nof two.", "Args": "a: one\n    more.", "Source": "somebody."}
