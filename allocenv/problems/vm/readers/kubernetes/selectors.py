"""Label selectors."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from allocenv.problems.vm.readers.fields import Field

OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt")
MAX_INTEGER_LENGTH = 20  # a sign and the digits of an int64


class Requirement(NamedTuple):
    """One condition on labels."""

    key: str
    operator: str
    values: tuple[str, ...]

    def matches(self, labels: Mapping[str, str]) -> bool:
        value = labels.get(self.key)
        if self.operator == "In":
            return value in self.values
        if self.operator == "NotIn":
            return value not in self.values
        if self.operator == "Exists":
            return value is not None
        if self.operator == "DoesNotExist":
            return value is None

        number = to_integer(value)
        limit = to_integer(self.values[0])
        if number is None or limit is None:
            return False
        return number > limit if self.operator == "Gt" else number < limit


Selector = tuple[Requirement, ...] | None  # conditions that must all hold; None matches nothing


def selects(selector: Sequence[Requirement] | None, labels: Mapping[str, str]) -> bool:
    """Return whether the selector matches the labels."""
    return selector is not None and all(requirement.matches(labels) for requirement in selector)


def parse_selector(selector: Field | None) -> Selector:
    """Parse a label selector. A missing one becomes None, which matches nothing."""
    if selector is None:
        return None
    equalities = [Requirement(key, "In", (value,)) for key, value in selector.text_map("matchLabels").items()]
    return (*equalities, *parse_requirements(selector, "matchExpressions"))


def parse_requirements(parent: Field, key: str) -> list[Requirement]:
    """Parse a list of expressions, such as `matchExpressions`."""
    return [_parse_requirement(expression) for expression in parent.elements(key)]


def to_integer(text: str | None) -> int | None:
    """Parse an integer; return None if the text is not one."""
    if text is None or len(text) > MAX_INTEGER_LENGTH:
        return None
    return int(text) if text.isascii() and text.removeprefix("-").isdecimal() else None


def _parse_requirement(expression: Field) -> Requirement:
    operator = expression.name("operator")
    values = tuple(expression.text_list("values"))

    if operator not in OPERATORS:
        raise expression.require("operator").error(f"one of {', '.join(OPERATORS)}")
    if operator in ("Gt", "Lt") and (len(values) != 1 or to_integer(values[0]) is None):
        raise expression.error(f"one whole number in `values` for {operator}")
    return Requirement(expression.name("key"), operator, values)
