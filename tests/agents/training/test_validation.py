"""Validation instances: always the same, and never those of a training."""

import numpy as np
import pytest

from allocenv.agents.config import MAX_SEED, ConfigError, RunConfig
from allocenv.agents.training.validation import Validation
from allocenv.core.batch import Batch
from allocenv.core.instance_sets import INSTANCE_SEEDS
from allocenv.heuristics import first_fit, random_legal
from allocenv.problems.vm.problem import VM
from tests.support.toy_problem import Toy


class Recorded(Toy):
    """The toy that notes which generators draw its instances."""

    def sample_instance(self, rng):
        self.__dict__.setdefault("drawn", []).append(tuple(rng.integers(2**63, size=2).tolist()))
        return super().sample_instance(np.random.default_rng(0))


def test_they_are_always_the_same():
    first, again = Validation(Toy(), 5), Validation(Toy(), 5)
    assert [room.tolist() for room in first.instances] == [room.tolist() for room in again.instances]
    more = Validation(Toy(), 8)
    assert [room.tolist() for room in more.instances[:5]] == [room.tolist() for room in first.instances]


def test_no_training_draws_from_their_generators():
    validation, trained = Recorded(), Recorded()
    Validation(validation, 16)
    for seed in (0, 1, 16, MAX_SEED):
        Batch(trained, 32, seed).reset()
    assert len(set(validation.drawn)) == 16
    assert not set(validation.drawn) & set(trained.drawn)


def test_no_training_may_take_a_seed_of_the_instances_that_are_judged_on():
    assert min(INSTANCE_SEEDS.values()) > MAX_SEED
    RunConfig.from_dict({"problem": "vm", "agent": "ppo", "seed": MAX_SEED})
    for seed in (-1, *INSTANCE_SEEDS.values()):
        with pytest.raises(ConfigError, match=r"seed: found"):
            RunConfig.from_dict({"problem": "vm", "agent": "ppo", "seed": seed})


@pytest.mark.data
def test_training_on_t1_does_not_begin_with_t1_itself():
    # NumPy makes the same generator of `seed` and of [seed, 0], the first row of a batch.
    problem = VM(source="t1")
    _, judged = next(problem.instance_set("t1"))
    drawn = problem.sample_instance(np.random.default_rng([0, 0]))
    assert (judged.n_vms, judged.bin_of.tolist()) != (drawn.n_vms, drawn.bin_of.tolist())


def test_a_policy_is_judged_by_the_metrics_at_the_end_of_its_episodes():
    validation = Validation(Toy(), 6)
    means = validation(first_fit)
    rooms = [min(int(room.sum()), 3) for room in validation.instances]
    assert means["placed"] == pytest.approx(np.mean(rooms))
    # Items 0, 1, 2 in turn earn 1, 2, 3.
    assert means["return"] == pytest.approx(np.mean([n * (n + 1) / 2 for n in rooms]))


def test_random_and_first_fit_meet_the_same_instances():
    validation = Validation(Toy(), 6)
    assert validation(random_legal(np.random.default_rng(0)))["placed"] == validation(first_fit)["placed"]
