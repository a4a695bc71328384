"""Unequal groups in TRL's GRPOTrainer.

    from trl import GRPOTrainer
    from allocenv.tools.budget.trainers.trl import UnequalGroups

    class Trainer(UnequalGroups, GRPOTrainer):
        pass

    trainer = Trainer(model=model, args=args, train_dataset=dataset, reward_funcs=[accuracy, format])
    trainer.train()

Usage notes:

- `num_generations` becomes the mean group size.
- Prompts are identified by the `prompt_id` column, or by row number if there is none.
- A reward function that compares a prompt's completions must group them by its `prompt_id` argument, because a chunk
  of `num_generations` completions can now mix prompts.
- TRL's completion tables still show the advantages computed for equal groups.
- Each checkpoint includes `allocator.npz`, which `Allocator.load` can also read, so a resumed run continues exactly.
  If a checkpoint falls in the middle of a generated batch, TRL regenerates that batch.
- Each process has its own allocator. They stay in sync because they all observe every process's rewards.
- The data loader fetches the next batch before the current one is scored, so the allocator is one batch behind.

Unsupported settings, which are rejected before the first step:

- streaming data sets and duplicate prompt ids;
- vLLM in server mode, which generates `num_generations` completions for every `num_generations`-th prompt;
- a non-default `multi_objective_aggregation`.

Tested with TRL 1.20.0; see its `trainer/grpo_trainer.py`, and `RepeatSampler` in `trainer/utils.py`.
"""

import logging
import os
import warnings
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.allocator.advantages import group_advantages
from allocenv.problems.budget.allocator.allocator import Allocator
from allocenv.problems.budget.allocator.prompt_ids import PromptId, PromptIndex
from allocenv.problems.budget.allocator.serialization import STATE_FILE, read_state, write_state
from allocenv.utils.errors import UserError

# At run time, the mix-in has no base class, so that this module does not import TRL. For type checking, it derives
# from Any, so that it can use the trainer's attributes.
if TYPE_CHECKING:
    _Trainer = Any
else:
    _Trainer = object

ID_COLUMN = "prompt_id"
SUPPORTED_AGGREGATION = "sum_then_normalize"
NOT_ALLOCATED = -1
NO_EPOCH = -1
EPOCH_TOLERANCE = 1e-6  # TRL's epoch is a float, which may lie just below a whole number

_log = logging.getLogger(__name__)


class UnequalRepeatSampler:
    """TRL's `RepeatSampler`, with a separate number of repetitions for each row of the data set.

    Each chunk of `batch_size` prompts shares `batch_size * mini_repeat_count` rollouts.

    Args:
        prompt_ids: the id of each row, [N].
        allocator: the allocator, which is called lazily, once per chunk.
        mini_repeat_count: the mean group size, which is TRL's `num_generations`.
        batch_size: the number of prompts per chunk.
        repeat_count: how often each chunk is repeated as a whole.
        seed: the shuffling seed, which must be the same in all processes. None disables shuffling.
        epoch_fn: a function that returns the index of the epoch about to start.

    Attributes:
        counts: the rollout count for each row, or NOT_ALLOCATED, [N].
        counts_epoch: the epoch to which `counts` belong.
    """

    def __init__(
        self,
        prompt_ids: Sequence[PromptId],
        allocator: Allocator,
        mini_repeat_count: int,
        batch_size: int = 1,
        repeat_count: int = 1,
        seed: int | None = None,
        epoch_fn: Callable[[], int] = lambda: 0,
    ) -> None:
        self.prompt_ids = prompt_ids
        self.allocator = allocator
        self.mini_repeat_count = mini_repeat_count
        self.batch_size = batch_size
        self.repeat_count = repeat_count
        self.seed = seed
        self.epoch_fn = epoch_fn

        self.counts: LongArray = np.full(len(prompt_ids), NOT_ALLOCATED)
        self.counts_epoch = NO_EPOCH

    def __iter__(self) -> Iterator[int]:
        epoch = self.epoch_fn()
        if epoch != self.counts_epoch:
            self.counts[:] = NOT_ALLOCATED
            self.counts_epoch = epoch

        n_rows = len(self.prompt_ids)
        order = np.arange(n_rows)
        if self.seed is not None:
            order = np.random.default_rng([self.seed, epoch]).permutation(n_rows)

        for start in range(0, n_rows - self.batch_size + 1, self.batch_size):
            chunk = order[start : start + self.batch_size]

            # A resumed run iterates again over the chunks that were allocated before its checkpoint.
            if (self.counts[chunk] == NOT_ALLOCATED).any():
                ids = [self.prompt_ids[row] for row in chunk.tolist()]
                self.counts[chunk] = self.allocator.allocate(ids, self.batch_size * self.mini_repeat_count)

            rows = np.repeat(chunk, self.counts[chunk]).tolist()
            for _ in range(self.repeat_count):
                yield from rows

    def __len__(self) -> int:
        n_chunks = len(self.prompt_ids) // self.batch_size
        return n_chunks * self.batch_size * self.mini_repeat_count * self.repeat_count


class UnequalGroups(_Trainer):  # type: ignore[misc]
    """A mix-in that gives TRL's GRPOTrainer unequal groups. Its attributes may be set before training.

    Attributes:
        allocator: an `Allocator` with your own options; by default, `Allocator()`.
        correctness: the name of the reward function that defines success. Defaults to the weighted sum of all reward
            functions, which GRPO trains on.
    """

    allocator: Allocator | None = None
    correctness: str | None = None

    train_dataset: Any  # a `datasets.Dataset`
    _sampler: UnequalRepeatSampler
    _batch_prompt_ids: list[PromptId]  # [T]  the prompt of each rollout in the current batch, from all processes
    _batch_rewards: Array  # [T, F]  each rollout's reward from each function

    def train(self, *args: Any, **kwargs: Any) -> Any:
        """Check that the settings and the data set allow unequal groups, then train as TRL does."""
        self._validate_settings()
        self._validate_dataset()
        self._ensure_prompt_ids()

        if self.accelerator.is_main_process:
            _log.warning(
                "Groups differ in size. A reward function that compares the completions of a prompt must group them "
                "by its argument prompt_id, not in chunks of num_generations."
            )
        return super().train(*args, **kwargs)

    # Overrides of TRL's private methods

    def _get_train_sampler(self, dataset: Any = None) -> UnequalRepeatSampler:
        """Return an unequal-group sampler instead of TRL's."""
        if dataset is None:
            dataset = self.train_dataset

        self._sampler = UnequalRepeatSampler(
            prompt_ids=list(dataset[ID_COLUMN]),
            allocator=self._get_allocator(),
            mini_repeat_count=self.num_generations,
            batch_size=self._prompts_per_batch(),
            repeat_count=self.num_iterations * self.args.steps_per_generation,
            seed=self.args.seed if self.shuffle_dataset else None,
            epoch_fn=lambda: int((self.state.epoch or 0) + EPOCH_TOLERANCE),
        )
        return self._sampler

    def _calculate_rewards(self, inputs: list[dict[str, Any]], *args: Any) -> Any:
        """Return TRL's rewards, and keep them together with the prompt ids of all processes."""
        rewards = super()._calculate_rewards(inputs, *args)

        if self.model.training:
            from accelerate.utils import gather_object

            self._batch_prompt_ids = gather_object([row[ID_COLUMN] for row in inputs])
            self._batch_rewards = np.array(rewards.tolist())
        return rewards

    def _generate_and_score_completions(self, inputs: list[dict[str, Any]]) -> Any:
        """Return TRL's output with the advantages of unequal groups, and pass the rewards to the allocator."""
        output = super()._generate_and_score_completions(inputs)
        if not self.model.training:
            return output

        prompt_ids = self._batch_prompt_ids
        rewards = weighted_rewards(self._batch_rewards, np.array(self.reward_weights.tolist()))
        groups = group_advantages(rewards, prompt_ids, self.scale_rewards)

        # The rewards cover all processes, but the output holds only this process's slice.
        start = self.accelerator.process_index * len(inputs)
        local_advantages = groups.advantages[start : start + len(inputs)]
        output["advantages"] = output["advantages"].new_tensor(local_advantages.tolist())

        metrics = self._metrics["train"]
        metrics["frac_reward_zero_std"][-1] = float(groups.is_std_zero.mean())
        metrics["largest_group"].append(float(max(Counter(prompt_ids).values())))

        success = rewards
        if self.correctness is not None:
            success = self._batch_rewards[:, self.reward_func_names.index(self.correctness)]
        self._get_allocator().observe_rewards(prompt_ids, success)
        return output

    def _save_checkpoint(self, model: Any, trial: Any) -> None:
        """Save the allocator and this epoch's allocation, then TRL's own checkpoint."""
        if self.args.should_save:
            state = self._get_allocator().arrays()
            state["sampler.epoch"] = np.array(self._sampler.counts_epoch)
            state["sampler.counts"] = self._sampler.counts

            folder = os.path.join(self._get_output_dir(trial=trial), f"checkpoint-{self.state.global_step}")
            write_state(os.path.join(folder, STATE_FILE), state)
        super()._save_checkpoint(model, trial)

    def _load_optimizer_and_scheduler(self, checkpoint: str | None) -> None:
        """Load TRL's own state, then the allocator and this epoch's allocation."""
        super()._load_optimizer_and_scheduler(checkpoint)
        if checkpoint is None:
            return

        path = os.path.join(checkpoint, STATE_FILE)
        if not os.path.exists(path):
            warnings.warn(f"No {STATE_FILE} in {checkpoint}: the allocator starts from scratch.", stacklevel=2)
            return

        state = read_state(path)
        self._get_allocator().load_arrays(state)

        counts = np.array(state["sampler.counts"])
        n_prompts = len(self._sampler.counts)
        if len(counts) != n_prompts:
            raise UserError(f"{path}: expected the data set of {len(counts)} prompts, got {n_prompts}.")
        self._sampler.counts = counts
        self._sampler.counts_epoch = int(np.asarray(state["sampler.epoch"]))

    # Helpers

    def _get_allocator(self) -> Allocator:
        if self.allocator is None:
            self.allocator = Allocator()
        return self.allocator

    def _prompts_per_batch(self) -> int:
        return int(self.args.generation_batch_size // self.num_generations)

    def _validate_settings(self) -> None:
        if getattr(self, "use_vllm", False) and getattr(self.args, "vllm_mode", None) == "server":
            raise UserError("Expected vllm_mode='colocate' for unequal groups: TRL's server mode makes them equal.")

        aggregation = getattr(self, "multi_objective_aggregation", SUPPORTED_AGGREGATION)
        if aggregation != SUPPORTED_AGGREGATION:
            raise UserError(f"Expected multi_objective_aggregation={SUPPORTED_AGGREGATION!r}, got {aggregation!r}.")

        if self.correctness is not None and self.correctness not in self.reward_func_names:
            names = ", ".join(self.reward_func_names)
            raise UserError(f"Expected correctness: a reward function among {names}, got {self.correctness!r}.")

        allocator = self._get_allocator()
        if not allocator.n_low <= self.num_generations <= allocator.n_up:
            raise UserError(
                f"Expected num_generations from {allocator.n_low} to {allocator.n_up}, the bounds of the allocator, "
                f"got {self.num_generations}."
            )

    def _validate_dataset(self) -> None:
        dataset = self.train_dataset
        if not hasattr(dataset, "__len__") or not hasattr(dataset, "add_column"):
            raise UserError(
                f"Expected a train_dataset with random access, got {type(dataset).__name__}: load it without "
                "streaming=True."
            )
        if self.args.remove_unused_columns:
            raise UserError("Expected remove_unused_columns=False, GRPOConfig's default: prompt_id must stay.")

        min_prompts = self._prompts_per_batch()
        if len(dataset) < min_prompts:
            raise UserError(f"Expected at least {min_prompts} prompts, enough for one batch, got {len(dataset)}.")

    def _ensure_prompt_ids(self) -> None:
        """Validate the data set's prompt ids, or add its row numbers as ids if it has none."""
        dataset = self.train_dataset
        if ID_COLUMN not in dataset.column_names:
            self.train_dataset = dataset.add_column(ID_COLUMN, list(range(len(dataset))))
            return

        try:
            PromptIndex().look_up(list(dataset[ID_COLUMN]))
        except ValueError as error:
            raise UserError(f"Column {ID_COLUMN}: {error} Without this column, row numbers are used as ids.") from None


def weighted_rewards(rewards_per_function: Array, weights: Array) -> Array:
    """Return the weighted sum of each row of rewards, [T, F]. NaN counts as 0, unless a whole row is NaN."""
    total = np.nansum(rewards_per_function * weights, axis=1)
    return np.where(np.isnan(rewards_per_function).all(axis=1), np.nan, total)
