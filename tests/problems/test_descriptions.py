"""A user's problem is described by its own docstring."""

from dataclasses import dataclass

from allocenv.problems.descriptions import problem_description
from tests.support.shop import Shop


@dataclass(frozen=True)
class Documented(Shop):
    """Sell the stock in time.

    These are the details.
    """


@dataclass(frozen=True)
class Undocumented(Shop):
    pass


def test_a_users_problem_has_the_first_line_of_its_docstring():
    assert problem_description(Documented()) == "Sell the stock in time."


def test_the_signature_of_a_dataclass_is_no_description():
    assert problem_description(Undocumented()) == ""
