"""Settings of TRL and verl under which the mix-ins would be wrong. They are refused before either library is used."""

from types import SimpleNamespace

import pytest

from allocenv.tools.budget.trainers import trl, verl
from allocenv.utils.errors import UserError


@pytest.mark.parametrize("mix_in", [trl.UnequalGroups, trl.RetriedPrompts])
def test_tensor_parallel_ranks_are_refused(mix_in):
    """They share their prompts; see `_tp_size` in grpo_trainer.py of TRL 1.21."""
    trainer = mix_in()
    trainer.accelerator = SimpleNamespace(parallelism_config=SimpleNamespace(tp_size=2))

    with pytest.raises(UserError, match="tp_size=1"):
        trainer.train()


def test_a_custom_data_loader_is_refused():
    """With one, `_init_dataloader` in trainer_base.py of verl 0.10 makes no `train_dataset`."""
    trainer = verl.UnequalGroups()
    trainer.config = SimpleNamespace(data={"custom_dataloader": {"path": "loader.py"}})

    with pytest.raises(UserError, match="custom_dataloader"):
        trainer._init_dataloader()
