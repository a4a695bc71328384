"""The validation instances are always the same, and training never samples them."""

import numpy as np
import pytest

from allocenv.agents.config import MAX_SEED, ConfigError, RunConfig
from allocenv.agents.training.validation import Validation, with_params_that_fit
from allocenv.core.batch import Batch
from allocenv.core.instances.instance_sets import TEST_SEED, VALIDATION_SEED
from allocenv.heuristics import first_fit, random_legal
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.utils.hashing import fingerprint
from tests.support.toy_problem import ITEMS, Toy


class RecordingToy(Toy):
    """The toy problem, which records two numbers from each generator that it samples with."""

    def sample_instance(self, rng):
        self.__dict__.setdefault("draws", []).append(tuple(rng.integers(2**63, size=2).tolist()))
        return super().sample_instance(np.random.default_rng(0))


def test_the_instances_are_always_the_same_and_a_larger_set_begins_with_them():
    problem = VMRescheduling(n_pms=3)
    instances = Validation(problem, 5).instances

    assert fingerprint(Validation(problem, 5).instances) == fingerprint(instances)
    assert fingerprint(Validation(problem, 8).instances[:5]) == fingerprint(instances)


def test_training_and_validation_use_different_generators():
    validation_problem = RecordingToy()
    training_problem = RecordingToy()

    Validation(validation_problem, 16)
    for seed in (0, 1, 16, MAX_SEED):
        Batch(training_problem, 32, seed).reset()

    assert len(set(validation_problem.draws)) == 16
    assert set(validation_problem.draws).isdisjoint(training_problem.draws)


def test_a_run_cannot_take_the_seed_of_a_held_out_set():
    assert min(TEST_SEED, VALIDATION_SEED) > MAX_SEED
    RunConfig.from_dict({"problem": "vm", "agent": "ppo", "seed": MAX_SEED})

    for seed in (-1, TEST_SEED, VALIDATION_SEED):
        with pytest.raises(ConfigError, match=r"seed: found"):
            RunConfig.from_dict({"problem": "vm", "agent": "ppo", "seed": seed})


@pytest.mark.data
def test_training_on_the_source_t1_does_not_begin_with_an_instance_of_the_set_t1():
    problem = VMRescheduling(source="t1")
    _, held_out = next(problem.instance_set("t1"))

    # The first row of a batch is seeded with [seed, 0], for which NumPy makes the same generator as for `seed`.
    sampled = problem.sample_instance(np.random.default_rng([0, 0]))

    assert (held_out.n_vms, held_out.bin_of.tolist()) != (sampled.n_vms, sampled.bin_of.tolist())


def test_validation_averages_the_final_metrics_and_returns_of_the_episodes():
    validation = Validation(Toy(), 6)
    n_placed = np.minimum(np.sum(validation.instances, axis=1), ITEMS)

    metrics = validation(first_fit)

    assert metrics.objectives == (-n_placed).tolist()
    assert metrics["placed"] == pytest.approx(n_placed.mean())
    assert metrics["return"] == pytest.approx(np.mean(n_placed * (n_placed + 1) / 2))  # the items earn 1, 2 and 3


def test_all_policies_are_validated_on_the_same_instances():
    validation = Validation(Toy(), 6)
    assert validation(random_legal(np.random.default_rng(0)))["placed"] == validation(first_fit)["placed"]


def test_a_single_snapshot_counts_once():
    cluster = VMRescheduling(n_pms=3).sample_instance(np.random.default_rng(0))
    validation = Validation(VMRescheduling.on(cluster))

    assert len(validation.instances) == 1


def test_a_config_trains_with_its_train_params_and_validates_without_them():
    config = RunConfig.load("vm/maskable_ppo")

    assert config.make_problem() == VMRescheduling(n_pms=20, max_moves=4)
    assert config.make_validation_problem() == VMRescheduling()


def test_a_parameter_that_the_user_sets_holds_in_both_unless_training_gets_its_own():
    config = RunConfig.load("vm/maskable_ppo", {"params.n_pms": 7, "params.max_moves": 9, "train_params.max_moves": 2})

    assert config.make_problem() == VMRescheduling(n_pms=7, max_moves=2)
    assert config.make_validation_problem() == VMRescheduling(n_pms=7, max_moves=9)


def test_only_a_network_of_fixed_size_is_validated_on_the_sizes_of_its_training():
    sizes = {"params.n_pms": 4, "train_params.n_pms": 3}
    any_size = RunConfig.load("vm/maskable_ppo", sizes)
    fixed_size = RunConfig.load("vm/maskable_ppo", sizes | {"agent_params.policy": "MultiInputPolicy"})

    assert with_params_that_fit(any_size) == any_size
    assert with_params_that_fit(fixed_size).make_validation_problem() == fixed_size.make_problem()
