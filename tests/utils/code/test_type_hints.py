"""A user's problem may name its types by `type` statements."""

from dataclasses import dataclass
from typing import NamedTuple

import allocenv
from allocenv.agents.config.problem_params import read_problem_params
from allocenv.core.instances.exact_json import record_classes
from allocenv.utils.code.type_hints import alternatives

type Count = int
type Range = tuple[Count, Count]
type Size = Count | Range


@dataclass(frozen=True)
class Sized(allocenv.PROBLEMS["budget"]):
    size: Size | None = None


def test_aliases_and_unions_are_opened():
    assert alternatives(Size | None) == (int, tuple[Count, Count], type(None))
    assert alternatives(float) == (float,)


def test_a_parameter_with_an_alias_is_read_from_a_config():
    assert read_problem_params({"size": [2, 3]}, Sized, "config", "params") == {"size": (2, 3)}


def test_a_record_behind_an_alias_is_found():
    class Job(NamedTuple):
        length: int

    type Jobs = list[Job]

    assert record_classes(Jobs) == {"Job": Job}
