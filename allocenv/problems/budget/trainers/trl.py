"""Unequal groups in TRL's GRPOTrainer.

    from trl import GRPOTrainer
    from allocenv.problems.budget.trainers.trl import UnequalGroups

    class Trainer(UnequalGroups, GRPOTrainer):
        pass

    trainer = Trainer(model=model, args=args, train_dataset=dataset, reward_funcs=[accuracy, format])
    trainer.train()

`num_generations` becomes the mean group size. Two things may be set before training: `trainer.allocator`, an
`Allocator` with your own options, and `trainer.correctness = "accuracy"`, the name of the reward function that
defines success. The default is the weighted sum of all, which GRPO trains on.

A reward function that compares the completions of a prompt must group them by its argument `prompt_id`: a chunk of
`num_generations` completions now holds different prompts.

A column `prompt_id` identifies the prompts; without it, their row numbers do. Each checkpoint contains the state of
the allocator (`allocator.npz`, which `Allocator.load` reads too), so that a resumed run continues as if uninterrupted.
(If a checkpoint falls within a generated batch, TRL itself generates that batch again.)

Each process has its own allocator, which observes the rewards of all processes, so that the allocators stay equal.
The data loader requests the next batch before the current one is rewarded, so the allocator is one batch behind.

Rejected before the first step: streaming data sets, duplicate prompt ids, vLLM in server mode (it generates
`num_generations` for every `num_generations`-th prompt), and `multi_objective_aggregation` other than the
default. The advantages in TRL's completion tables remain those of equal groups.

Source: TRL 1.20.0, with which the mix-in was run (`trainer/grpo_trainer.py`; `trainer/utils.py`: RepeatSampler).
"""

import logging
import os
import warnings
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.allocator import Allocator
from allocenv.problems.budget.inputs import PromptIds, read_state, write_state
from allocenv.problems.budget.rewards import grouped_rewards

COLUMN = "prompt_id"
AGGREGATION = "sum_then_normalize"
FILE = "allocator.npz"  # in each checkpoint
NOT_ASKED = -1

_log = logging.getLogger(__name__)


class UnequalRepeatSampler:
    """TRL's `RepeatSampler` with a separate number of repetitions for each row of the data set.

    Chunks of `batch_size` prompts share `batch_size * mini_repeat_count` rollouts.

    Args:
        prompt_ids: of each row [N].
        allocator: called once for each chunk, when the chunk is needed.
        mini_repeat_count: mean group size, TRL's `num_generations`.
        batch_size: prompts per chunk.
        repeat_count: number of times that a chunk is repeated as a whole.
        seed: of the shuffling, which differs in each epoch; None keeps the order of the data set. All processes need
            the same seed.
        epoch: returns the number of the epoch that begins.
    """

    def __init__(
        self,
        prompt_ids: Sequence[Any],
        allocator: Allocator,
        mini_repeat_count: int,
        batch_size: int = 1,
        repeat_count: int = 1,
        seed: int | None = None,
        epoch: Callable[[], int] = lambda: 0,
    ) -> None:
        self.prompt_ids, self.allocator, self.epoch = prompt_ids, allocator, epoch
        self.mini_repeat_count, self.batch_size, self.repeat_count = mini_repeat_count, batch_size, repeat_count
        self.seed = seed
        self.begun = -1  # the epoch of `counts`
        self.counts: LongArray = np.full(len(prompt_ids), NOT_ASKED)  # rollouts of each row in this epoch

    def __iter__(self) -> Iterator[int]:
        epoch, n = self.epoch(), len(self.prompt_ids)
        if epoch != self.begun:
            self.begun, self.counts[:] = epoch, NOT_ASKED
        order = np.arange(n) if self.seed is None else np.random.default_rng([self.seed, epoch]).permutation(n)
        for begin in range(0, n - self.batch_size + 1, self.batch_size):
            chunk = order[begin : begin + self.batch_size]
            if (self.counts[chunk] == NOT_ASKED).any():  # else a resumed run skips or repeats an allocated chunk
                ids = [self.prompt_ids[row] for row in chunk.tolist()]
                self.counts[chunk] = self.allocator.allocate(ids, self.batch_size * self.mini_repeat_count)
            rows = np.repeat(chunk, self.counts[chunk]).tolist()
            for _ in range(self.repeat_count):
                yield from rows

    def __len__(self) -> int:
        chunks = len(self.prompt_ids) // self.batch_size
        return chunks * self.batch_size * self.mini_repeat_count * self.repeat_count


class UnequalGroups:
    """Mix-in for TRL's GRPOTrainer; see the module's docstring."""

    allocator: Allocator | None = None
    correctness: str | None = None
    _sampler: UnequalRepeatSampler
    _scored: tuple[list[Any], Any]

    def train(self: Any, *args: Any, **kwargs: Any) -> Any:
        """Check the requirements of unequal groups, then train as TRL does."""
        if self.allocator is None:
            self.allocator = Allocator()
        self._require_unequal_groups()
        if self.accelerator.is_main_process:
            _log.warning(
                "Groups differ in size. A reward function that compares the completions of a prompt must group them "
                "by its argument prompt_id, not in chunks of num_generations."
            )
        return super().train(*args, **kwargs)  # type: ignore[misc]

    def _require_unequal_groups(self: Any) -> None:
        """Raise ValueError for settings and data sets that do not support unequal groups; number the prompts."""
        n, prompts = self.num_generations, self.args.generation_batch_size // self.num_generations
        if getattr(self, "use_vllm", False) and getattr(self.args, "vllm_mode", None) == "server":
            raise ValueError("Expected vllm_mode='colocate' for unequal groups: TRL's server mode makes them equal.")
        aggregation = getattr(self, "multi_objective_aggregation", AGGREGATION)
        if aggregation != AGGREGATION:
            raise ValueError(f"Expected multi_objective_aggregation={AGGREGATION!r}, got {aggregation!r}.")
        if self.correctness not in (None, *self.reward_func_names):
            names = ", ".join(self.reward_func_names)
            raise ValueError(f"Expected correctness: a reward function among {names}, got {self.correctness!r}.")
        if not self.allocator.n_low <= n <= self.allocator.n_up:
            raise ValueError(
                f"Expected num_generations from {self.allocator.n_low} to {self.allocator.n_up}, the bounds of the "
                f"allocator, got {n}."
            )
        data = self.train_dataset
        if not hasattr(data, "__len__") or not hasattr(data, "add_column"):
            raise ValueError(
                f"Expected a train_dataset whose rows can be picked, got {type(data).__name__}: load it without "
                "streaming=True."
            )
        if self.args.remove_unused_columns:
            raise ValueError("Expected remove_unused_columns=False, GRPOConfig's default: prompt_id must stay.")
        if len(data) < prompts:
            raise ValueError(f"Expected at least {prompts} prompts, those of one batch, got {len(data)}.")
        if COLUMN not in data.column_names:
            self.train_dataset = data.add_column(COLUMN, list(range(len(data))))
            return
        try:
            PromptIds().find(list(data[COLUMN]))
        except ValueError as error:
            raise ValueError(f"Column {COLUMN}: {error} Without this column prompts are named by their rows.") from None

    def _get_train_sampler(self: Any, dataset: Any = None) -> UnequalRepeatSampler:
        """Return the sampler of unequal groups in place of TRL's."""
        sampler = self._sampler = UnequalRepeatSampler(
            list((self.train_dataset if dataset is None else dataset)[COLUMN]),
            self.allocator,
            mini_repeat_count=self.num_generations,
            batch_size=self.args.generation_batch_size // self.num_generations,
            repeat_count=self.num_iterations * self.args.steps_per_generation,
            seed=self.args.seed if self.shuffle_dataset else None,
            epoch=lambda: int((self.state.epoch or 0) + 1e-6),
        )
        return sampler

    def _calculate_rewards(self: Any, inputs: Any, *rest: Any) -> Any:
        """Return TRL's rewards, and store them with the prompt ids of all processes."""
        rewards = super()._calculate_rewards(inputs, *rest)  # type: ignore[misc]
        if self.model.training:
            from accelerate.utils import gather_object  # type: ignore[import-not-found]

            self._scored = gather_object([row[COLUMN] for row in inputs]), rewards
        return rewards

    def _generate_and_score_completions(self: Any, inputs: Any) -> Any:
        """Return TRL's output with the advantages of unequal groups, and pass the rewards to the allocator."""
        output = super()._generate_and_score_completions(inputs)  # type: ignore[misc]
        if not self.model.training:
            return output
        ids, per_function = self._scored
        each = np.array(per_function.tolist())
        rewards = weighted(each, np.array(self.reward_weights.tolist()))
        found = grouped_rewards(rewards, ids, self.scale_rewards)
        begin = self.accelerator.process_index * len(inputs)
        mine = found.advantages[begin : begin + len(inputs)]
        output["advantages"] = output["advantages"].new_tensor(mine.tolist())
        metrics = self._metrics["train"]
        metrics["frac_reward_zero_std"][-1] = float(found.is_std_zero.mean())
        metrics["largest_group"].append(float(np.unique(ids, return_counts=True)[1].max()))
        judged = rewards if self.correctness is None else each[:, self.reward_func_names.index(self.correctness)]
        self.allocator.observe_rewards(ids, judged)
        return output

    def _save_checkpoint(self: Any, model: Any, trial: Any) -> None:
        """Save the allocator and its allocation of this epoch, then what TRL saves."""
        if self.args.should_save:
            folder = os.path.join(self._get_output_dir(trial=trial), f"checkpoint-{self.state.global_step}")
            handed_out = {"sampler.epoch": np.array(self._sampler.begun), "sampler.counts": self._sampler.counts}
            write_state(os.path.join(folder, FILE), {**self.allocator.arrays(), **handed_out})
        super()._save_checkpoint(model, trial)  # type: ignore[misc]

    def _load_optimizer_and_scheduler(self: Any, checkpoint: Any) -> None:
        """Load what TRL loads, then the allocator."""
        super()._load_optimizer_and_scheduler(checkpoint)  # type: ignore[misc]
        if checkpoint is None:
            return
        path = os.path.join(checkpoint, FILE)
        if not os.path.exists(path):
            warnings.warn(f"No {FILE} in {checkpoint}: the allocator begins anew.", stacklevel=2)
            return
        state = read_state(path)
        self.allocator.load_arrays(state)
        counts = np.asarray(state["sampler.counts"])
        if len(counts) != len(self._sampler.counts):
            raise ValueError(
                f"{path}: expected the data set of {len(counts)} prompts, got {len(self._sampler.counts)}."
            )
        self._sampler.begun, self._sampler.counts = int(np.asarray(state["sampler.epoch"])), counts.copy()


def weighted(per_function: Array, weights: Array) -> Array:
    """Return the weighted sum [T] of rewards [T, F]; NaN counts as 0 unless all of a row are NaN."""
    total: Array = np.nansum(per_function * weights, axis=1)
    return np.where(np.isnan(per_function).all(axis=1), np.nan, total)
