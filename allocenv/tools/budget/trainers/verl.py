"""Unequal groups in verl's trainer (`trainer.use_v1=True`, its default).

Write this file, `unequal.py`:

    from verl.trainer.ppo.v1 import PPOTrainerSync
    from verl.trainer.ppo.v1.trainer_base import TRAINER_REGISTRY
    from allocenv import Allocator
    from allocenv.tools.budget.trainers.verl import UnequalGroups

    class Trainer(UnequalGroups, PPOTrainerSync):
        allocator = Allocator()

    TRAINER_REGISTRY["sync"] = Trainer  # trainer.v1.trainer_mode; the async modes work the same way

Then run the usual command, with that file's folder on the path:

    PYTHONPATH=. VERL_USE_EXTERNAL_MODULES=unequal python -m verl.trainer.main_ppo algorithm.adv_estimator=grpo ...

On a Ray cluster that is already running, add
`+ray_kwargs.ray_init.runtime_env.env_vars.VERL_USE_EXTERNAL_MODULES=unequal`.

`actor_rollout_ref.rollout.n` becomes the mean group size, so a batch has as many rollouts as before. Prompts are
identified by `data_source` and `extra_info.index`, which verl's own data scripts write. Each checkpoint includes the
allocator state, `global_step_N/allocator.npz`, which `Allocator.load` can also read.

These are rejected before the first step: duplicate prompt ids, and `algorithm.filter_groups`, which would hide groups
of equal rewards from the allocator.

Tested against verl 0.9.1's generation and reward functions; see its `trainer/ppo/v1/trainer_base.py` and
`agent_loop_tq.py`.
"""

import os
import warnings
from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.problems.budget.allocator.allocator import Allocator
from allocenv.problems.budget.allocator.prompt_ids import PromptId, PromptIndex
from allocenv.problems.budget.allocator.serialization import STATE_FILE, read_state
from allocenv.utils.errors import UserError

# At run time, the mix-in has no base class, so that this module does not import verl. For type checking, it derives
# from Any, so that it can use the trainer's attributes.
if TYPE_CHECKING:
    _Trainer = Any
else:
    _Trainer = object


class UnequalGroups(_Trainer):  # type: ignore[misc]
    """A mix-in that gives verl's trainers unequal groups. Set its attributes in your subclass.

    Attributes:
        allocator: the `Allocator` to use; required.
        correctness: the entry of the reward function's result that defines success, such as `acc`. By default, it is
            the score on which GRPO trains. Set it if that score also rewards the format.
    """

    allocator: Allocator
    correctness: str | None = None

    def _init_dataloader(self) -> None:
        """Load the data as verl does, and check that the settings and the prompt ids allow unequal groups."""
        super()._init_dataloader()

        filter_groups = self.config.algorithm.get("filter_groups", None)
        if filter_groups is not None and filter_groups.get("enable", False):
            raise UserError(
                "Expected algorithm.filter_groups.enable=False: groups of equal rewards would be thrown away before "
                "the allocator sees them."
            )

        # A custom data set may have no data frame. Its duplicate prompts still raise an error in their batch.
        dataframe = getattr(self.train_dataset, "dataframe", None)
        if dataframe is not None:
            _validate_unique_prompts(dataframe)

    def _submit_batch_to_rollout(self, batch: Any) -> Any:
        """Submit the prompts for generation as verl does, each with its own number of rollouts."""
        from verl.utils.tensordict_utils import assign_non_tensor_stack  # type: ignore[import-not-found]

        prompt_ids = _prompt_ids(batch)
        total = len(prompt_ids) * self.config.actor_rollout_ref.rollout.n
        counts = self.allocator.allocate(prompt_ids, total)

        assign_non_tensor_stack(batch, "__rollout_n__", counts.tolist())
        return super()._submit_batch_to_rollout(batch)

    def _compute_advantage(self, batch: Any, metrics: dict[str, Any]) -> Any:
        """Pass the rewards to the allocator, then compute the advantages as verl does."""
        import transfer_queue  # type: ignore[import-not-found]

        # Padding rows copy the fields of a real row, so they must not be counted.
        keys = [key for key, tag in zip(batch.keys, batch.tags, strict=True) if not tag.get("is_padding", False)]

        # Keys have the form <rollout>_<turn>. Only the last turn has the rollout's reward, so that turn must come last.
        keys.sort(key=lambda key: int(key.rpartition("_")[2]))
        rollout_ids = [key.rpartition("_")[0] for key in keys]

        reward_field = "rm_scores" if self.correctness is None else "extra_fields"
        data = transfer_queue.kv_batch_get(
            keys=keys, partition_id=batch.partition_id, select_fields=["data_source", "index", reward_field]
        )
        if self.correctness is None:
            rewards = data[reward_field].sum(dim=1).tolist()
        else:
            extra_fields = _column_to_list(data[reward_field])
            rewards = [float(fields["reward_extra_info"][self.correctness]) for fields in extra_fields]

        self.allocator.observe_rewards(_prompt_ids(data), rewards, rollout_ids, allow_new=True)
        metrics.update({f"allocator/{name}": value for name, value in self.allocator.stats().items()})
        return super()._compute_advantage(batch, metrics)

    def _save_checkpoint(self) -> None:
        """Save the allocator, then verl's own checkpoint."""
        self.allocator.save(os.path.join(self._current_checkpoint_folder(), STATE_FILE))
        super()._save_checkpoint()

    def _load_checkpoint(self) -> None:
        """Load verl's own checkpoint, then the allocator."""
        super()._load_checkpoint()
        if self.global_steps == 0:  # a new run
            return

        if self.config.trainer.resume_mode == "resume_path":
            folder = self.config.trainer.resume_from_path
        else:
            folder = self._current_checkpoint_folder()

        path = os.path.join(folder, STATE_FILE)
        if os.path.exists(path):
            self.allocator.load_arrays(read_state(path))
        else:
            warnings.warn(f"No {path}: the allocator starts from scratch.", stacklevel=2)

    def _current_checkpoint_folder(self) -> str:
        return os.path.join(self.config.trainer.default_local_dir, f"global_step_{self.global_steps}")


def _validate_unique_prompts(dataframe: Any) -> None:
    """Raise ValueError unless every row of a `datasets.Dataset` has a valid, unique prompt id."""
    if "extra_info" in dataframe.column_names:
        indices = [(info or {}).get("index", 0) for info in dataframe["extra_info"]]
    else:
        indices = [0] * len(dataframe)
    prompt_ids = [(str(source), index) for source, index in zip(dataframe["data_source"], indices, strict=True)]

    try:
        PromptIndex().look_up(prompt_ids)
    except ValueError as error:
        hint = "Give each row of a data_source a unique integer in extra_info.index."
        raise UserError(f"data.train_files: {error} {hint}") from None


def _prompt_ids(batch: Any) -> list[PromptId]:
    """Return the prompt id of each row of a TensorDict."""
    sources = _column_to_list(batch["data_source"])
    indices = _column_to_list(batch["index"])
    return [(str(source), index) for source, index in zip(sources, indices, strict=True)]


def _column_to_list(column: Any) -> list[Any]:
    """Return a column of a TensorDict as a list of Python objects."""
    cells = column.tolist() if hasattr(column, "tolist") else list(column)
    return [_unwrap(cell) for cell in cells]


def _unwrap(cell: Any) -> Any:
    """Return the Python object inside a scalar tensor or a `NonTensorData`, or else the cell itself."""
    if np.ndim(cell) == 0 and hasattr(cell, "dtype"):
        return np.asarray(cell).item()
    return getattr(cell, "data", cell)
