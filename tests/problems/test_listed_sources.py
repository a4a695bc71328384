"""A list with one built-in source means that source."""

import numpy as np
import pytest

import allocenv
from allocenv.problems.registry import PROBLEMS, REGISTRY
from allocenv.utils.hashing import fingerprint


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in REGISTRY if name != "storage"])  # its default is a list of traces
def test_a_built_in_source_may_stand_in_a_list(name):
    source = PROBLEMS[name].source
    problems = [allocenv.make_problem(name, source=given) for given in (source, [source])]

    assert len({fingerprint(problem.sample_instance(np.random.default_rng(0))) for problem in problems}) == 1
