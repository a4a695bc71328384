"""Learning curves as `allocenv compare` reads them."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.agents.training.loop import train
from allocenv.evaluation.curves import learning_curves, read_training
from allocenv.utils.errors import InputError

FIGURES = {"objective": 0.25}


def test_a_curve_has_its_reference_lines_though_nothing_has_changed(tiny, tmp_path):
    train(
        tiny(total_steps=16),
        tmp_path,
        progress=False,
        evaluate_fn=lambda policy: FIGURES,
        baselines={"greedy": FIGURES},
    )
    training = read_training(tmp_path)
    assert {each.objective for each in training.evaluations} == {0.25} == set(training.baselines.values())


def test_a_run_that_nothing_judged_is_refused(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path, progress=False)
    with pytest.raises(InputError, match=r"eval/vm/objective: found 0, expected at least one evaluation"):
        read_training(tmp_path)


def test_seeds_of_one_config_share_a_curve_and_other_configs_have_their_own(tiny, tmp_path):
    """The second seed is worse by 0.1 at every step, so that is the spread of the shared curve."""
    for name, seed, rate in (("a", 0, 1e-3), ("b", 1, 1e-3), ("c", 0, 1e-4)):
        config = replace(tiny(total_steps=16, learning_rate=rate), name=name, seed=seed)
        worse = 0.1 * seed

        def judge(policy, worse=worse):
            return {"objective": 0.25 + worse}

        train(config, tmp_path / name, progress=False, evaluate_fn=judge)
    shared, alone = learning_curves([read_training(tmp_path / name) for name in "abc"])
    assert shared.name.endswith("a, 2 seeds")
    assert np.ptp(shared.values, axis=1) == pytest.approx(0.1)
    assert alone.values.shape == (len(shared.values), 1)
