"""One run of GRPO, with one update for each batch and no KL term."""

import time
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.reward import DEFAULT_REPEAT_DISCOUNT, DEFAULT_SATURATION, first_value, freshness
from allocenv.tools.budget.trainers.advantages import group_advantages
from benchmarks.smollm.model import Policy
from benchmarks.smollm.questions import Questions, split
from benchmarks.smollm.runs import N_MEASUREMENTS, N_STEPS, ROLLOUTS_PER_STEP, Outcome, Run
from benchmarks.smollm.samplers import make_sampler

WARM_UP_STEPS = 5
MAX_GRAD_NORM = 1.0
MEASURING_BATCH_SIZE = 96


class Group(NamedTuple):
    """The rollouts of one prompt in one step. The fields are the columns of a log that `allocenv evaluate` reads."""

    step: int
    prompt_id: int
    data_source: int
    correct: int
    rollouts: int


def train(
    policy: Policy, questions: Questions, run: Run, n_steps: int = N_STEPS, n_rollouts: int = ROLLOUTS_PER_STEP
) -> tuple[Outcome, list[Group]]:
    """Train from the pretrained model on half of the questions. Return the results on the others, and the log."""
    start_time = time.process_time()
    pool, held_out = split(questions, run.seed)
    sampler = make_sampler(
        run.method, questions.kinds[pool], run.seed, lambda rows: measure(policy, questions, pool[rows])[0]
    )

    generator = torch.Generator().manual_seed(run.seed)
    parameters = policy.reset(generator)
    optimizer = torch.optim.Adam(parameters, fused=True)
    log = []
    accuracies = []

    for step in range(n_steps):
        rows = sampler.choose(n_rollouts // sampler.group_size)
        prompts = pool[rows]
        digits = sample(policy, questions, prompts, generator)
        rewards = (digits == questions.answers[prompts]).all(axis=1).astype(np.float64)
        sampler.observe(rows, rewards)
        log += _groups(step, questions, prompts, rewards)

        advantages = group_advantages(rewards, rows).advantages
        if advantages.any():
            optimizer.zero_grad()
            loss(policy, questions, prompts, digits, advantages, generator).backward()
            torch.nn.utils.clip_grad_norm_(parameters, MAX_GRAD_NORM, foreach=True)
            optimizer.param_groups[0]["lr"] = run.learning_rate * min((step + 1) / WARM_UP_STEPS, 1)
            optimizer.step()

        if (step + 1) % (n_steps // N_MEASUREMENTS) == 0:
            accuracies.append(_accuracies(policy, questions, held_out))

    greedy, pass_at_8 = np.transpose(accuracies).tolist()
    mixed_groups = float(np.mean([0 < group.correct < group.rollouts for group in log]))
    cpu_seconds = time.process_time() - start_time
    return Outcome(greedy, pass_at_8, round(mixed_groups, 4), round(_value(log), 4), round(cpu_seconds, 1)), log


def measure_untrained(policy: Policy, questions: Questions, seed: int) -> Outcome:
    """Return the pretrained model's results on the held-out questions of a seed."""
    policy.reset(torch.Generator().manual_seed(seed))
    greedy, pass_at_8 = _accuracies(policy, questions, split(questions, seed)[1])
    return Outcome([greedy], [pass_at_8], mixed_groups=0.0, value=0.0, cpu_seconds=0.0)


@torch.no_grad()
def sample(policy: Policy, questions: Questions, prompts: LongArray, generator: torch.Generator) -> LongArray:
    """Return the two digits of T rollouts, [T, 2], with one forward pass for each distinct prompt.

    The second digit is valid only after a right first one. Otherwise it cannot change the reward, so `loss` draws it,
    and only for the few rollouts that have a gradient.
    """
    distinct, index = np.unique(prompts, return_inverse=True)
    return _draw(policy.log_probabilities(distinct, questions.answers[distinct, 0])[index], generator)


def loss(
    policy: Policy,
    questions: Questions,
    prompts: LongArray,
    digits: LongArray,
    advantages: Array,
    generator: torch.Generator,
) -> Tensor:
    """Return GRPO's loss on T rollouts from `sample`. They are on-policy, so no ratio needs clipping."""
    has_gradient = advantages != 0
    weights = torch.from_numpy(advantages[has_gradient] / len(advantages))
    prompts = prompts[has_gradient]
    digits = digits[has_gradient]

    beginnings, index = np.unique(np.stack([prompts, digits[:, 0]]), axis=1, return_inverse=True)
    log_probabilities = policy.log_probabilities(*beginnings)[index]

    begins_wrongly = digits[:, 0] != questions.answers[prompts, 0]
    digits[begins_wrongly, 1] = _draw(log_probabilities[begins_wrongly, 1], generator)
    return -(weights * _of_answers(log_probabilities, digits)).sum()


@torch.no_grad()
def measure(policy: Policy, questions: Questions, prompts: LongArray) -> tuple[Array, BoolArray]:
    """Return each prompt's exact success rate, and whether its greedy answer is right."""
    batches = np.split(prompts, range(MEASURING_BATCH_SIZE, len(prompts), MEASURING_BATCH_SIZE))
    log_probabilities = torch.cat([policy.log_probabilities(batch, questions.answers[batch, 0]) for batch in batches])

    answers = questions.answers[prompts]
    success_rates = _of_answers(log_probabilities, answers).double().exp().numpy()
    return success_rates, (log_probabilities.argmax(dim=-1).numpy() == answers).all(axis=1)


def _draw(log_probabilities: Tensor, generator: torch.Generator) -> LongArray:
    """Return a digit from each distribution along the last axis."""
    probabilities = log_probabilities.detach().exp()
    digits = torch.multinomial(probabilities.flatten(end_dim=-2), 1, generator=generator)
    return digits.reshape(probabilities.shape[:-1]).numpy()


def _of_answers(log_probabilities: Tensor, digits: LongArray) -> Tensor:
    """Return the log-probabilities of B whole answers, [B], given their digits, [B, 2]."""
    return log_probabilities.gather(2, torch.from_numpy(digits)[..., None]).sum(dim=(1, 2))


def _accuracies(policy: Policy, questions: Questions, prompts: LongArray) -> tuple[float, float]:
    """Return the greedy accuracy, and the chance that at least one of 8 samples is right."""
    success_rates, is_greedy_right = measure(policy, questions, prompts)
    return round(float(is_greedy_right.mean()), 4), round(float(np.mean(1 - (1 - success_rates) ** 8)), 4)


def _groups(step: int, questions: Questions, prompts: LongArray, rewards: Array) -> list[Group]:
    distinct, index, sizes = np.unique(prompts, return_inverse=True, return_counts=True)
    n_correct = np.bincount(index, weights=rewards).astype(np.int64)
    columns = np.column_stack([distinct, questions.kinds[distinct], n_correct, sizes])
    return [Group(step, *fields) for fields in columns.tolist()]


def _value(log: list[Group]) -> float:
    """Return the objective of `budget` on a run's real outcomes, per 100 rollouts."""
    n_mixed = dict.fromkeys((group.prompt_id for group in log), 0)
    total = 0.0
    for group in log:
        value = first_value(DEFAULT_SATURATION, group.correct, group.rollouts)
        total += value * freshness(DEFAULT_REPEAT_DISCOUNT, n_mixed[group.prompt_id])
        n_mixed[group.prompt_id] += value > 0
    return 100 * total / sum(group.rollouts for group in log)
