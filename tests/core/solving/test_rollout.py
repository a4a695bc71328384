"""Episodes of unequal length that are played side by side."""

import numpy as np

from allocenv.agents.config import RunConfig
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from tests.support.training import SMALL_PARAMS, untrained_agent


def test_a_batch_drops_its_ended_episodes_only_if_that_changes_nothing(monkeypatch):
    agent = untrained_agent(RunConfig.load("budget", SMALL_PARAMS["budget"] | {"passes": 3.0}).for_acting())
    policy = agent.policy()
    instances = agent.problem.validation_instances(8)

    batch_sizes = []
    step = Batch.step
    monkeypatch.setattr(Batch, "step", lambda batch, actions: batch_sizes.append(batch.n) or step(batch, actions))

    # A function may have a memory for each row.
    in_full_batch = rollout(agent.problem, instances, lambda batch: policy(batch))
    assert set(batch_sizes) == {8}

    in_shrinking_batch = rollout(agent.problem, instances, policy)
    assert len(set(batch_sizes)) > 2
    for first, second in zip(in_full_batch, in_shrinking_batch, strict=True):
        np.testing.assert_equal(first[:5], second[:5])
