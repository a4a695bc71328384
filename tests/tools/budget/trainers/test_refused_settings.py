"""Settings of TRL under which the mix-ins would be wrong. They are refused before that library is used."""

from types import SimpleNamespace

import pytest

from allocenv.tools.budget.trainers import trl
from allocenv.utils.errors import UserError


@pytest.mark.parametrize("mix_in", [trl.UnequalGroups, trl.RetriedPrompts])
def test_tensor_parallel_ranks_are_refused(mix_in):
    """They share their prompts; see `_tp_size` in grpo_trainer.py of TRL 1.21."""
    trainer = mix_in()
    trainer.accelerator = SimpleNamespace(parallelism_config=SimpleNamespace(tp_size=2))

    with pytest.raises(UserError, match="tp_size=1"):
        trainer.train()
