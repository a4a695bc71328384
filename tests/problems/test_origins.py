"""Tables say whether their data is synthetic."""

import pytest

from allocenv.core.instances import origin
from allocenv.problems.origins import origin_of
from allocenv.problems.registry import REGISTRY, make_problem
from tests.support.machines import MACHINES, NAMED
from tests.support.paths import DATA


@pytest.mark.parametrize(
    ("problem", "params", "set_name", "expected"),
    [
        *((name, {}, "test", origin.SYNTHETIC) for name in REGISTRY),
        ("vm", {}, "t1", origin.SEMI_SYNTHETIC),
        ("vm", {}, "pods", origin.SYNTHETIC),
        ("vm", {}, "given", origin.SUPPLIED),
        ("vm", {"source": str(DATA / "vm" / "bytedance.json")}, "test", origin.SUPPLIED),
        ("storage", {}, "cloudphysics", origin.REAL),
        ("storage", {"source": "P2,like_hm_1"}, "validation", "real data and synthetic data"),
        ("missions", {}, "aircraft", origin.REAL),
        (MACHINES, {}, "test", origin.GENERATED),
        (MACHINES, {"source": NAMED}, "test", origin.SUPPLIED),
    ],
)
def test_the_origin_follows_the_set_and_the_source(problem, params, set_name, expected):
    assert origin_of(make_problem(problem, **params), set_name) == expected


def test_a_generated_trace_does_not_bear_the_name_of_a_real_one():
    label, _ = next(make_problem("storage").instance_set("test"))

    assert label == "like_hm_1"
