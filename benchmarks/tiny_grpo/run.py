"""Real GRPO training of a tiny model with unequal groups, to measure how much a rollout allocator helps.

    python benchmarks/tiny_grpo/run.py --allocator posterior --seed 0 --steps 480 --out out/tiny_grpo

It runs on one CPU thread. All runs in a folder start from the same supervised model, which is trained once. Groups
without a gradient are dropped, and the optimiser steps once per `--mini-batch` of the remaining rollouts. So a batch
with more signal is learned from for longer, whatever the allocator.

A stopped run resumes exactly where it was, and more `--steps` extend it. It writes ALLOCATOR-SEED.csv, with the pass
rates on the training pool and on unseen questions by rollouts spent. `compare.py` reads these files.
"""

import argparse
import csv
import io
import os
import time
from collections import defaultdict
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from arithmetic import Datasets, Questions, answer_mask, is_correct, make_datasets
from model import Transformer
from torch import Tensor
from torch.optim import Optimizer

from allocenv import Allocator
from allocenv.problems.budget.allocator.advantages import group_advantages
from allocenv.problems.budget.solvers.rules.knapsack_rl import KnapsackRL
from allocenv.utils.io import write_atomically

ALLOCATORS = ("uniform", "posterior", "rasch", "published")
FORGET = 0.85  # the model changes within a few visits; chosen on seeds 100 to 102

# Numbers of questions
N_POOL = 2048
N_UNSEEN = 2000
N_SUPERVISED = 60_000

# The supervised start
SUPERVISED_STEPS = 600
SUPERVISED_BATCH_SIZE = 256
SUPERVISED_LEARNING_RATE = 3.2e-3
SUPERVISED_LOG_EVERY = 100

# GRPO
BATCH_SIZE = 128  # prompts per step
GROUP_SIZE = 8  # on average
MINI_BATCH_SIZE = 256  # rollouts with a gradient per optimiser step, approximately
LEARNING_RATE = 3e-4
CLIP_LOW = 0.2
CLIP_HIGH = 0.28  # wider than below, as in DAPO
MAX_GRAD_NORM = 1.0
ADVANTAGE_EPSILON = 1e-6

# Evaluation
EVAL_EVERY = 16  # steps
EVAL_SAMPLES = 4  # per question

# A generator's seed is `stride * seed + step`, plus an offset for evaluations.
TRAIN_SEED_STRIDE = 1_000_003
EVAL_SEED_STRIDE = 1000
EVAL_SEED_OFFSET = 10**6


class Rollouts(NamedTuple):
    """T rollouts that have a gradient."""

    rows: Tensor  # [T]  the index of each rollout's prompt in the batch
    completions: Tensor  # [T, ANSWER_LENGTH]
    old_log_probs: Tensor  # [T, ANSWER_LENGTH]  at the time of sampling
    advantages: Tensor  # [T]


@dataclass
class Progress:
    """How far a run has come."""

    step: int = 0
    rollouts: float = 0.0
    seconds: float = 0.0  # of training, without evaluations
    evaluations: list[dict[str, float]] = field(default_factory=list)  # the rows of the CSV file


class PublishedAllocator:
    """Knapsack RL as published, with the methods of `Allocator` that this script uses."""

    def __init__(self) -> None:
        self.rule = KnapsackRL(N_POOL)

    def allocate(self, prompts: np.ndarray, total: int) -> np.ndarray:
        return self.rule.allocate(prompts, total, np.random.default_rng(0))

    def observe(self, prompts: np.ndarray, n_correct: np.ndarray, n_rollouts: np.ndarray) -> None:
        self.rule.observe(prompts, n_correct, n_rollouts)

    def state_dict(self) -> dict[str, Any]:
        return {name: array.tolist() for name, array in self.rule.estimator.state_dict().items()}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.rule.estimator.load_state_dict(state)


OptionalAllocator = Allocator | PublishedAllocator | None  # None gives equal groups


def make_allocator(name: str) -> OptionalAllocator:
    """Return a new allocator for one of the names in ALLOCATORS."""
    if name == "posterior":
        return Allocator(estimator="beta", forget=FORGET, n_prompts=N_POOL)
    if name == "rasch":
        return Allocator(estimator="rasch", n_prompts=N_POOL)
    if name == "published":
        return PublishedAllocator()
    return None


def supervised_start(path: Path, questions: Questions, n_steps: int) -> dict[str, Tensor]:
    """Return the weights in `path`. If the file does not exist, train them on the questions' answers first."""
    if path.exists():
        return torch.load(path, weights_only=True)

    torch.manual_seed(0)
    rng = np.random.default_rng(0)
    model = Transformer()
    optimizer = torch.optim.AdamW(model.parameters(), SUPERVISED_LEARNING_RATE)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, SUPERVISED_LEARNING_RATE, total_steps=max(n_steps, 2))
    start_time = time.perf_counter()

    for step in range(1, n_steps + 1):
        batch = torch.from_numpy(rng.integers(0, len(questions.prompts), SUPERVISED_BATCH_SIZE))
        answers = questions.answers[batch]
        mask = answer_mask(answers)
        log_probs = model.log_probabilities(questions.prompts[batch], torch.arange(len(batch)), answers)
        loss = -(log_probs * mask).sum() / mask.sum()

        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        schedule.step()

        if step % SUPERVISED_LOG_EVERY == 0:
            seconds = time.perf_counter() - start_time
            print(f"supervised start {step}/{n_steps}: loss {loss:.3f}, {seconds:.0f} s", flush=True)

    save_atomically(path, model.state_dict())
    return model.state_dict()


# GRPO


def batch_of_step(n_prompts: int, batch_size: int, seed: int, step: int) -> np.ndarray:
    """Return the prompts of a step. Each epoch has its own random order, and drops an incomplete last batch."""
    batch_size = min(batch_size, n_prompts)
    epoch, batch = divmod(step, n_prompts // batch_size)
    order = np.random.default_rng([seed, epoch]).permutation(n_prompts)
    return order[batch * batch_size : (batch + 1) * batch_size]


def grpo_step(
    model: Transformer,
    optimizer: Optimizer,
    allocator: OptionalAllocator,
    pool: Questions,
    prompt_ids: np.ndarray,
    generator: torch.Generator,
    mini_batch_size: int,
) -> dict[str, float]:
    """Sample a group for each prompt, report the outcomes to the allocator, and learn. Return the step's metrics."""
    n_prompts = len(prompt_ids)
    if allocator is None:
        counts = np.full(n_prompts, GROUP_SIZE)
    else:
        counts = allocator.allocate(prompt_ids, GROUP_SIZE * n_prompts)

    prompts = pool.prompts[prompt_ids]
    rows = np.repeat(np.arange(n_prompts), counts)
    completions, log_probs = model.sample(prompts, torch.from_numpy(rows), generator)

    rewards = is_correct(completions, pool.answers[prompt_ids[rows]]).double().numpy()
    n_correct = np.bincount(rows, weights=rewards, minlength=n_prompts)
    if allocator is not None:
        allocator.observe(prompt_ids, n_correct, counts)

    advantages = torch.from_numpy(group_advantages(rewards, rows, epsilon=ADVANTAGE_EPSILON).advantages)
    has_gradient = advantages != 0
    rollouts = Rollouts(
        rows=torch.from_numpy(rows)[has_gradient],
        completions=completions[has_gradient],
        old_log_probs=log_probs[has_gradient],
        advantages=advantages[has_gradient].float(),
    )
    learn(model, optimizer, prompts, rollouts, generator, mini_batch_size)

    is_effective = (n_correct > 0) & (n_correct < counts)
    return {
        "effective_prompts": float(is_effective.mean()),
        "effective_rollouts": float(counts[is_effective].sum() / counts.sum()),
        "max_rollouts": float(counts.max()),
        "rollouts": float(counts.sum()),
    }


def learn(
    model: Transformer,
    optimizer: Optimizer,
    prompts: Tensor,
    rollouts: Rollouts,
    generator: torch.Generator,
    mini_batch_size: int,
) -> None:
    """Make one pass over the rollouts in mini-batches, with the clipped objective averaged over tokens."""
    n_rollouts = len(rollouts.rows)
    if n_rollouts == 0:
        return

    n_mini_batches = max(round(n_rollouts / mini_batch_size), 1)
    for indices in torch.randperm(n_rollouts, generator=generator).chunk(n_mini_batches):
        completions = rollouts.completions[indices]
        advantages = rollouts.advantages[indices, None]
        mask = answer_mask(completions)

        log_probs = model.log_probabilities(prompts, rollouts.rows[indices], completions)
        ratio = (log_probs - rollouts.old_log_probs[indices]).exp()
        objective = torch.minimum(ratio * advantages, ratio.clamp(1 - CLIP_LOW, 1 + CLIP_HIGH) * advantages)
        loss = -(objective * mask).sum() / mask.sum()

        optimizer.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), MAX_GRAD_NORM)
        optimizer.step()


# Evaluation


def pass_rates(model: Transformer, questions: Questions, seed: int) -> np.ndarray:
    """Return the share of correct completions among EVAL_SAMPLES of each question."""
    rows = torch.arange(len(questions.prompts)).repeat_interleave(EVAL_SAMPLES)
    completions, _ = model.sample(questions.prompts, rows, torch.Generator().manual_seed(seed))

    rewards = is_correct(completions, questions.answers[rows]).double()
    return rewards.view(-1, EVAL_SAMPLES).mean(dim=1).numpy()


def evaluate(model: Transformer, datasets: Datasets, seed: int, step: int) -> dict[str, float]:
    """Return the pass rates on the pool and on unseen questions, and the shares of the pool never and always solved."""
    eval_seed = EVAL_SEED_OFFSET + EVAL_SEED_STRIDE * seed + step
    pool_rates = pass_rates(model, datasets.pool, eval_seed)
    unseen_rates = pass_rates(model, datasets.unseen, eval_seed)

    return {
        "pool": float(pool_rates.mean()),
        "unseen": float(unseen_rates.mean()),
        "pool_at_0": float((pool_rates == 0).mean()),
        "pool_at_1": float((pool_rates == 1).mean()),
    }


# Files


def save_atomically(path: Path, state: dict[str, Any]) -> None:
    """Call `torch.save` so that an interruption never leaves a partial file."""
    buffer = io.BytesIO()
    torch.save(state, buffer)
    write_atomically(path, buffer.getvalue())


def save_checkpoint(
    path: Path, model: Transformer, optimizer: Optimizer, allocator: OptionalAllocator, progress: Progress
) -> None:
    checkpoint = {
        "model": model.state_dict(),
        "optimizer": optimizer.state_dict(),
        "allocator": None if allocator is None else allocator.state_dict(),
        "progress": asdict(progress),
    }
    save_atomically(path, checkpoint)


def load_checkpoint(path: Path, model: Transformer, optimizer: Optimizer, allocator: OptionalAllocator) -> Progress:
    checkpoint = torch.load(path, weights_only=True)
    model.load_state_dict(checkpoint["model"])
    optimizer.load_state_dict(checkpoint["optimizer"])
    if allocator is not None:
        allocator.load_state_dict(checkpoint["allocator"])
    return Progress(**checkpoint["progress"])


def write_csv(path: Path, evaluations: list[dict[str, float]]) -> None:
    text = io.StringIO()
    columns = list(evaluations[-1])  # the first evaluation has no training metrics
    writer = csv.DictWriter(text, columns, lineterminator="\n")
    writer.writeheader()
    writer.writerows(evaluations)
    write_atomically(path, text.getvalue())


# The training loop


def train(
    allocator_name: str,
    seed: int,
    n_steps: int,
    out: Path,
    supervised_steps: int = SUPERVISED_STEPS,
    batch_size: int = BATCH_SIZE,
    eval_every: int = EVAL_EVERY,
    mini_batch_size: int = MINI_BATCH_SIZE,
) -> Path:
    """Train up to `n_steps` steps, resuming from a checkpoint in `out` if there is one. Return the CSV file's path."""
    checkpoint_path = out / f"{allocator_name}-{seed}.pt"
    csv_path = out / f"{allocator_name}-{seed}.csv"

    datasets = make_datasets(N_POOL, N_UNSEEN, N_SUPERVISED)
    model = Transformer()
    model.load_state_dict(supervised_start(out / "start.pt", datasets.supervised, supervised_steps))
    optimizer = torch.optim.Adam(model.parameters(), LEARNING_RATE)
    allocator = make_allocator(allocator_name)

    def record_evaluation(progress: Progress, training_metrics: dict[str, float]) -> None:
        metrics = {**evaluate(model, datasets, seed, progress.step), **training_metrics, "seconds": progress.seconds}
        progress.evaluations.append({"step": progress.step, "rollouts": progress.rollouts, **metrics})

        summary = ", ".join(f"{name} {value:.3f}" for name, value in metrics.items())
        print(f"{allocator_name} {seed}, step {progress.step}: {summary}", flush=True)

    if checkpoint_path.exists():
        progress = load_checkpoint(checkpoint_path, model, optimizer, allocator)
    else:
        progress = Progress()
        record_evaluation(progress, {})

    metric_sums: dict[str, float] = defaultdict(float)  # since the last evaluation
    while progress.step < n_steps:
        start_time = time.perf_counter()
        prompt_ids = batch_of_step(N_POOL, batch_size, seed, progress.step)
        generator = torch.Generator().manual_seed(TRAIN_SEED_STRIDE * seed + progress.step)
        step_metrics = grpo_step(model, optimizer, allocator, datasets.pool, prompt_ids, generator, mini_batch_size)

        progress.step += 1
        progress.rollouts += step_metrics.pop("rollouts")
        progress.seconds += time.perf_counter() - start_time
        for name, value in step_metrics.items():
            metric_sums[name] += value

        if progress.step % eval_every == 0:
            record_evaluation(progress, {name: total / eval_every for name, total in metric_sums.items()})
            metric_sums.clear()
            save_checkpoint(checkpoint_path, model, optimizer, allocator, progress)
        if progress.step % eval_every == 0 or progress.step == n_steps:
            write_csv(csv_path, progress.evaluations)

    return csv_path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--allocator", choices=ALLOCATORS, default="posterior")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--steps", type=int, default=480)
    parser.add_argument("--out", type=Path, default=Path("out/tiny_grpo"))
    parser.add_argument("--start-steps", type=int, default=SUPERVISED_STEPS, help="steps of the supervised start")
    parser.add_argument("--prompts", type=int, default=BATCH_SIZE, help="prompts per step")
    parser.add_argument("--mini-batch", type=int, default=MINI_BATCH_SIZE, help="rollouts per optimiser step, roughly")
    parser.add_argument("--every", type=int, default=EVAL_EVERY, help="steps between evaluations and checkpoints")
    args = parser.parse_args()

    torch.set_num_threads(int(os.environ.get("OMP_NUM_THREADS", "1")))
    csv_path = train(
        args.allocator,
        args.seed,
        args.steps,
        args.out,
        supervised_steps=args.start_steps,
        batch_size=args.prompts,
        eval_every=args.every,
        mini_batch_size=args.mini_batch,
    )
    print(f"Written: {csv_path}")


if __name__ == "__main__":
    main()
