"""The tests of one `xdist_group` run in one process. Otherwise, two processes would each start a Ray cluster."""

import os

import pytest


@pytest.mark.xdist_group("example")
def test_the_scheduler_is_told_the_group(request):
    if "PYTEST_XDIST_WORKER" in os.environ and request.config.getoption("loadgroup", False):
        assert request.node.nodeid.endswith("@example")
    else:
        assert "@" not in request.node.nodeid
