"""A problem and a network small enough for a test."""

import pytest
import torch

from allocenv.agents.two_stage.base_network import Widths
from allocenv.agents.two_stage.network import TwoStageNetwork
from allocenv.problems.registry import make_problem


@pytest.fixture
def problem():
    """A cluster that is large enough for a move to leave most machines unchanged."""
    return make_problem("vm", n_pms=12, max_moves=8)


@pytest.fixture
def network_for():
    """A function that returns a network with random weights for a problem."""

    def make(problem):
        torch.manual_seed(0)
        return TwoStageNetwork(Widths.of(problem.sizes), width=8, n_queries=2)

    return make


@pytest.fixture
def network(problem, network_for):
    return network_for(problem)
