"""A user's problem may name its types by `type` statements, and import them only for type checkers."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, NamedTuple

import pytest

import allocenv
from allocenv.agents.config.problem_params import read_problem_params
from allocenv.core.instances.exact_json import record_classes
from allocenv.utils.code.type_hints import alternatives

if TYPE_CHECKING:
    from torch import Tensor

type Count = int
type Range = tuple[Count, Count]
type Size = Count | Range


@dataclass(frozen=True)
class Sized(allocenv.PROBLEMS["budget"]):
    size: Size | None = None


def test_aliases_and_unions_are_opened():
    assert alternatives(Size | None) == (int, tuple[int, int], type(None))
    assert alternatives(float) == (float,)


def test_a_parameter_with_an_alias_is_read_from_a_config():
    assert read_problem_params({"size": [2, 3]}, Sized, "config", "params") == {"size": (2, 3)}


def test_a_record_behind_an_alias_is_found():
    class Job(NamedTuple):
        length: int

    type Jobs = list[Job]

    assert record_classes(Jobs) == {"Job": Job}


type Commented = Annotated[int, "count"]
type Pair[T] = tuple[T, T]
type Tree = int | list[Tree]
type Missing = Tensor


@dataclass(frozen=True)
class Typed(allocenv.PROBLEMS["budget"]):
    commented: Commented = 1
    pair: Pair[float] = (0.0, 0.0)
    tree: Tree = 0
    sequence: Sequence[int] = ()
    missing: Tensor | None = None
    missing_within: tuple[Tensor, ...] = ()
    missing_alias: Missing = None
    missing_attribute: allocenv.Nothing = None
    quoted: "int" = 0
    quoted_and_missing: "Tensor" = 0


@pytest.mark.parametrize(
    ("name", "given", "expected"),
    [
        ("commented", 3, 3),
        ("pair", [1, 2], (1.0, 2.0)),
        ("tree", [1, [2]], [1, [2]]),
        ("sequence", [1, 2], (1, 2)),
        ("missing", 0.5, 0.5),
        ("missing_within", [1, 2], (1, 2)),
        ("missing_alias", "text", "text"),
        ("missing_attribute", 2, 2),
        ("quoted_and_missing", 2, 2),
    ],
)
def test_a_parameter_can_be_set_however_its_type_is_written(name, given, expected):
    assert repr(read_problem_params({name: given}, Typed, "config")[name]) == repr(expected)


@pytest.mark.parametrize("name", ["commented", "pair", "tree", "sequence", "quoted"])
def test_a_type_that_is_known_is_checked_beside_those_that_are_not(name):
    with pytest.raises(allocenv.UserError, match=name):
        read_problem_params({name: "text"}, Typed, "config")
