"""The reference lists every public name, and describes every argument in the signatures that it shows."""

import inspect
import pkgutil
import re

import pytest

import allocenv
from tests.support.paths import DOCS

REFERENCE = (DOCS / "reference" / "api.md").read_text("utf-8")

# A class with `()` after its name is shown without its signature, since users never create one.
DIRECTIVE = re.compile(
    r"^\.\. auto(?:function|class|exception):: (?P<name>[\w.]+)(?P<hides_signature>\(\))?\n(?P<body>(?:(?: .*)?\n)*)",
    re.M,
)
SECTION = re.compile(r"^(?:Args|Attributes):\n((?:(?: .*)?\n)*)", re.M)
ENTRY = re.compile(r"^    (\w+):", re.M)


def shown_methods(cls, options):
    """Return the methods that the options of an `autoclass` show, by their names."""

    def names_after(option):
        return re.findall(r"\w+", "".join(re.findall(f":{option}:(.*)", options)))

    names = names_after("members") + re.findall(r"automethod:: (\w+)", options)
    if ":members:\n" in options:  # all that have a docstring
        names = [name for name, member in vars(cls).items() if member.__doc__ and not name.startswith("_")]

    members = {name: getattr(cls, name) for name in names if name not in names_after("exclude-members")}
    return {name: member for name, member in members.items() if inspect.isroutine(member) and callable(member)}


def shown_signatures():
    """Return each function, class and method whose signature the reference shows, by its name."""
    shown = {}
    for entry in DIRECTIVE.finditer(REFERENCE):
        name = entry["name"].removeprefix("allocenv.")
        target = pkgutil.resolve_name(f"allocenv.{name}")
        if not entry["hides_signature"]:
            shown[name] = target
        shown |= {f"{name}.{key}": method for key, method in shown_methods(target, entry["body"]).items()}
    return shown


def described_arguments(target):
    return {name for section in SECTION.findall(f"{inspect.getdoc(target)}\n") for name in ENTRY.findall(section)}


def test_the_reference_lists_every_public_name():
    listed = set(re.findall(r"^\.\. (?:auto\w+|data):: (\w+)", REFERENCE, re.M))

    assert set(allocenv.__all__) - listed == set()


@pytest.mark.slow
def test_the_reference_describes_every_argument_and_no_other():
    shown = shown_signatures()
    assert {"train", "SetPolicy", "Agent.predict", "PPO.loss", "Batch.step"} <= shown.keys()

    mismatches = {}
    for name, target in shown.items():
        arguments = set(inspect.signature(target).parameters) - {"self"}
        described = described_arguments(target)
        extra = set() if inspect.isclass(target) else described - arguments  # a class may describe attributes too
        if wrong_names := (arguments - described) | extra:
            mismatches[name] = sorted(wrong_names)
    assert mismatches == {}
