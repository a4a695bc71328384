"""One run of GRPO on the tiny model: from the supervised start, with one way of spending rollouts, to its accuracy."""

import io
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, Protocol

import numpy as np
import torch
from torch import Tensor
from typing_extensions import NotRequired, TypedDict

import allocenv
from allocenv.core import Array, LongArray
from allocenv.problems.budget.solvers.greso import TUNED_GRESO, Greso
from allocenv.problems.budget.solvers.mopps import TUNED_MOPPS, Mopps
from allocenv.problems.budget.solvers.selector import Selector
from allocenv.tools.budget.allocator.selection import ShuffledRows
from allocenv.utils.files.io import write_atomically
from benchmarks.tiny_grpo.arithmetic import KINDS, Questions, Splits, answer_mask, draw_rows, is_correct
from benchmarks.tiny_grpo.model import Transformer

# The supervised start
SUPERVISED_STEPS = 600
SUPERVISED_BATCH_SIZE = 256
SUPERVISED_LEARNING_RATE = 3.2e-3

# The settings. A pool is visited many times; the data set of one epoch is too large for any row to return.
POOL = "pool"
SMALL_POOL = "small_pool"
ONE_EPOCH = "one_epoch"
POOL_SIZES = {POOL: 8192, SMALL_POOL: 1024}
ONE_EPOCH_SIZE = 500_000

# GRPO, with one optimiser step per batch
ROLLOUTS_PER_STEP = 512
WARM_UP_STEPS = 20
MAX_GRAD_NORM = 1.0
ADVANTAGE_EPSILON = 1e-6

MOPPS_CANDIDATES = 8  # per chosen prompt, as published; 3 gave a lower sampled accuracy on the tuning seed


class Run(NamedTuple):
    """What determines a run."""

    setting: str  # POOL, SMALL_POOL or ONE_EPOCH
    method: str  # see `make_sampler`
    steps: int
    learning_rate: float
    seed: int
    start: int = 0  # each number has its own supervised start and its own training data


class Outcome(TypedDict):
    """What a run has spent and learned. Some stored runs have measured only the sampled accuracy."""

    accuracy: list[float]  # the chance that one sample is correct, on held-out questions of each kind
    greedy: NotRequired[list[float]]  # that the greedy answer is
    pass_at_8: NotRequired[list[float]]  # that at least one of 8 samples is
    rollouts: list[int]  # spent on each kind
    tokens: int  # generated
    cpu_seconds: float  # of sampling, choosing and learning
    mixed_groups: list[tuple[int, int, int, int]]  # rollouts, correct ones, earlier mixed groups; how often


class Sampler(Protocol):
    """The methods of `Allocator` that a run uses."""

    group_size: int

    def choose(self, n_prompts: int, /) -> LongArray: ...

    def observe(self, rows: LongArray, rewards: Array, tokens: LongArray, /) -> None: ...


class EqualGroups:
    """GRPO's usual data loader: shuffled epochs, and the same number of rollouts for every prompt."""

    def __init__(self, n_rows: int, group_size: int, seed: int) -> None:
        self.n_rows = n_rows
        self.group_size = group_size
        self._rng = np.random.default_rng(seed)
        self._queue = np.zeros(0, np.int64)

    def choose(self, n_prompts: int) -> LongArray:
        if len(self._queue) < n_prompts:
            self._queue = self._rng.permutation(self.n_rows)
        rows, self._queue = np.split(self._queue, [n_prompts])
        return np.repeat(rows, self.group_size)

    def observe(self, rows: LongArray, rewards: Array, tokens: LongArray) -> None:
        pass


class SelectedPrompts:
    """A data loader that offers the next `n_candidates` rows of shuffled epochs to a selector."""

    def __init__(self, selector: Selector, n_rows: int, n_candidates: int, seed: int) -> None:
        self.selector = selector
        self.group_size = selector.group_size
        self.n_candidates = min(n_candidates, n_rows)
        self._loader = ShuffledRows(n_rows, seed)

    def choose(self, n_prompts: int) -> LongArray:
        candidates = self._loader.take(self.n_candidates)
        return np.repeat(candidates[self.selector.rank(candidates)[:n_prompts]], self.group_size)

    def observe(self, rows: LongArray, rewards: Array, tokens: LongArray) -> None:
        self.selector.observe(rows[:: self.group_size], rewards.reshape(-1, self.group_size).mean(axis=1))


def make_sampler(method: str, data: Questions, seed: int) -> Sampler:
    """Return the sampler of a method.

    The methods are `equal_N`, `allocator` (with its defaults), `min_share_X` (the allocator with that `min_share`),
    `mopps`, `greso`, `knapsack_rl` and `agent` (the pretrained one).
    """
    n_rows = len(data.kinds)
    rng = np.random.default_rng(seed).spawn(1)[0]  # independent of the shuffling and of the model's samples

    if method == "mopps":
        n_candidates = MOPPS_CANDIDATES * (ROLLOUTS_PER_STEP // TUNED_MOPPS.group_size)
        return SelectedPrompts(Mopps(TUNED_MOPPS, n_rows, rng), n_rows, n_candidates, seed)
    if method == "greso":  # it keeps its own epochs
        return SelectedPrompts(Greso(TUNED_GRESO, n_rows, rng), n_rows, n_candidates=n_rows, seed=seed)
    if method.startswith("equal_"):
        return EqualGroups(n_rows, int(method.removeprefix("equal_")), seed)
    if method.startswith("min_share_"):
        min_share = float(method.removeprefix("min_share_"))
        return allocenv.Allocator(n_rows, sources=data.kinds, min_share=min_share, seed=seed)

    options = {
        "allocator": {},
        "knapsack_rl": {"rule": "knapsack_rl", "group_size": 8},
        "agent": {"agent": "budget_two_stage"},
    }
    return allocenv.Allocator(n_rows, sources=data.kinds, seed=seed, **options[method])


def training_data(setting: str, train: Questions, start: int) -> Questions:
    """Return the data set of a setting. A pool's questions are distinct; in one epoch, small kinds repeat texts."""
    rows = draw_rows(train, ONE_EPOCH_SIZE, np.random.default_rng(2 * start))
    if setting in POOL_SIZES:
        _, first_draws = np.unique(rows, return_index=True)
        rows = rows[np.sort(first_draws)[: POOL_SIZES[setting]]]
    return train.select(rows)


def supervised_start(path: Path, splits: Splits, start: int, n_steps: int = SUPERVISED_STEPS) -> dict[str, Tensor]:
    """Return the weights in `path`. If the file does not exist, train them on correct answers first."""
    if path.exists():
        return torch.load(path, weights_only=True)

    torch.manual_seed(start)
    model = Transformer()
    optimizer = torch.optim.AdamW(model.parameters(), SUPERVISED_LEARNING_RATE, fused=True)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, SUPERVISED_LEARNING_RATE, total_steps=n_steps)

    rows = draw_rows(splits.train, n_steps * SUPERVISED_BATCH_SIZE, np.random.default_rng(2 * start + 1))
    for batch in map(splits.train.select, np.split(rows, n_steps)):
        loss = -model.log_probabilities(batch.prompts, batch.answers).sum() / answer_mask(batch.answers).sum()
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        schedule.step()

    buffer = io.BytesIO()
    torch.save(model.state_dict(), buffer)
    write_atomically(path, buffer.getvalue())
    return model.state_dict()


def train(run: Run, start: dict[str, Tensor], data: Questions, held_out: Questions) -> Outcome:
    """Train from the weights `start` on `data`, and measure the accuracy on `held_out` at the end."""
    model = Transformer()
    model.load_state_dict(start)
    optimizer = torch.optim.Adam(model.parameters(), fused=True)
    sampler = make_sampler(run.method, data, run.seed)
    rng = np.random.default_rng([run.seed, 1])

    rollouts = np.zeros(len(KINDS), np.int64)
    n_tokens = 0
    n_mixed = np.zeros(len(data.kinds), np.int64)
    mixed_groups: Counter[tuple[int, int, int]] = Counter()
    start_time = time.process_time()

    for learning_rate in _learning_rates(run):
        rows = sampler.choose(ROLLOUTS_PER_STEP // sampler.group_size)
        batch = data.select(rows)
        completions = model.sample(batch.prompts, rng)
        rewards = is_correct(completions, batch.answers).astype(np.float64)
        tokens = answer_mask(completions).sum(axis=1)
        sampler.observe(rows, rewards, tokens)

        prompts, groups, sizes = np.unique(rows, return_inverse=True, return_counts=True)
        n_correct = np.bincount(groups, weights=rewards).astype(np.int64)
        optimizer.param_groups[0]["lr"] = learning_rate
        learn(model, optimizer, batch.prompts, completions, advantages(rewards, n_correct[groups], sizes[groups]))

        is_mixed = (n_correct > 0) & (n_correct < sizes)
        mixed_groups.update(map(tuple, np.column_stack([sizes, n_correct, n_mixed[prompts]])[is_mixed].tolist()))
        n_mixed[prompts] += is_mixed
        rollouts += np.bincount(batch.kinds, minlength=len(KINDS))
        n_tokens += int(tokens.sum())

    cpu_seconds = time.process_time() - start_time
    sampled, greedy, pass_at_8 = accuracies_by_kind(model, held_out).round(5).tolist()
    return Outcome(
        accuracy=sampled,
        greedy=greedy,
        pass_at_8=pass_at_8,
        rollouts=rollouts.tolist(),
        tokens=n_tokens,
        cpu_seconds=round(cpu_seconds, 2),
        mixed_groups=[(*group, count) for group, count in sorted(mixed_groups.items())],
    )


def advantages(rewards: Array, n_correct: LongArray, sizes: LongArray) -> Array:
    """Return GRPO's advantages of T rewards of 0 or 1, given the correct and total rollouts of each one's group."""
    variances = n_correct * (sizes - n_correct) / (sizes * (sizes - 1))
    return (rewards - n_correct / sizes) / (np.sqrt(variances) + ADVANTAGE_EPSILON)


def learn(
    model: Transformer, optimizer: torch.optim.Optimizer, prompts: LongArray, completions: LongArray, advantages: Array
) -> None:
    """Take one step on the rollouts that have a gradient. They are on-policy, so no ratio needs clipping."""
    has_gradient = advantages != 0
    if not has_gradient.any():
        return

    log_probs = model.log_probabilities(prompts[has_gradient], completions[has_gradient])
    weights = advantages[has_gradient] / answer_mask(completions[has_gradient]).sum()
    loss = -(log_probs * torch.from_numpy(weights).float()).sum()

    optimizer.zero_grad()
    loss.backward()
    torch.nn.utils.clip_grad_norm_(model.parameters(), MAX_GRAD_NORM, foreach=True)
    optimizer.step()


@torch.no_grad()
def accuracies_by_kind(model: Transformer, questions: Questions) -> Array:
    """Return the exact sampled accuracy, greedy accuracy and pass@8 on each kind of question, [3, kinds]."""
    sampled = model.log_probabilities(questions.prompts, questions.answers).exp().numpy()
    greedy = model.is_greedy(questions.prompts, questions.answers)
    pass_at_8 = 1 - (1 - sampled) ** 8

    sums = [np.bincount(questions.kinds, weights=measure) for measure in (sampled, greedy, pass_at_8)]
    return np.array(sums) / np.bincount(questions.kinds)


def _learning_rates(run: Run) -> Iterator[float]:
    """Yield the rate of each step: a warm-up, and then a linear decay to zero."""
    for step in range(run.steps):
        yield run.learning_rate * min((step + 1) / WARM_UP_STEPS, 1 - step / run.steps)
