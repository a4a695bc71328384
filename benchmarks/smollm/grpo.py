"""One run of GRPO, with one update for each batch and no KL term."""

import time
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.reward import DEFAULT_REPEAT_DISCOUNT, DEFAULT_SATURATION, first_value, freshness
from allocenv.problems.budget.rounds.sampler import TrainingRun, sample_update
from allocenv.tools.budget.trainers.advantages import group_advantages
from benchmarks.smollm.model import Policy
from benchmarks.smollm.questions import Questions, split
from benchmarks.smollm.runs import N_MEASUREMENTS, N_STEPS, ROLLOUTS_PER_STEP, Outcome, Run
from benchmarks.smollm.samplers import find_method

WARM_UP_STEPS = 5
MAX_GRAD_NORM = 1.0
MEASURING_BATCH_SIZE = 96
TEMPERATURES = (1.0, 1.5, 2.0, 2.5, 3.0, 4.0, 5.0, 6.0, 8.0)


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
    generator = torch.Generator().manual_seed(run.seed)
    digits_by_round: list[LongArray] = []  # of the current step

    def success_rates(rows: LongArray) -> Array:
        return measure(policy, questions, pool[rows])[0]

    def generate(rows: LongArray) -> Array:
        digits_by_round.append(sample(policy, questions, pool[rows], generator))
        return _rewards(questions, pool[rows], digits_by_round[-1])

    parameters = policy.reset(generator)
    optimizer = torch.optim.Adam(parameters, fused=True)
    training_run = TrainingRun(questions.kinds[pool], n_steps, n_rollouts, run.seed, success_rates)
    sampler = find_method(run.method)(training_run)
    log = []
    accuracies = []

    for step in range(n_steps):
        digits_by_round.clear()
        rows, rewards = sample_update(sampler, training_run, generate)
        digits = np.concatenate(digits_by_round)
        prompts = pool[rows]
        log += _groups(step, questions, prompts, rewards)

        advantages = group_advantages(rows, rewards).advantages
        if advantages.any():
            optimizer.zero_grad()
            loss(policy, questions, prompts, digits, advantages, generator).backward()
            torch.nn.utils.clip_grad_norm_(parameters, MAX_GRAD_NORM, foreach=True)
            optimizer.param_groups[0]["lr"] = run.learning_rate * min((step + 1) / WARM_UP_STEPS, 1)
            optimizer.step()

        if (step + 1) % (n_steps // N_MEASUREMENTS) == 0:
            accuracies.append(_accuracies(policy, questions, held_out))

    cpu_seconds = time.process_time() - start_time
    greedy, pass_at_8 = np.transpose(accuracies).tolist()
    is_mixed = [0 < group.correct < group.rollouts for group in log]

    training_rates = success_rates_by_temperature(policy, questions, pool)
    held_out_rates = success_rates_by_temperature(policy, questions, held_out)
    best_temperature = max(TEMPERATURES, key=lambda temperature: _pass_at_8(training_rates[temperature]))

    outcome = Outcome(
        greedy,
        pass_at_8,
        mixed_groups=round(float(np.mean(is_mixed)), 4),
        value=round(_value(log), 4),
        cpu_seconds=round(cpu_seconds, 1),
        effective_gradients=round(float(np.average(is_mixed, weights=[group.rollouts for group in log])), 4),
        sampled=round(float(held_out_rates[1.0].mean()), 4),
        best_temperature=best_temperature,
        tempered_pass_at_8=round(_pass_at_8(held_out_rates[best_temperature]), 4),
    )
    return outcome, log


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


def measure(policy: Policy, questions: Questions, prompts: LongArray) -> tuple[Array, BoolArray]:
    """Return each prompt's exact success rate, and whether its greedy answer is right."""
    log_probabilities = _along_right_answers(policy, questions, prompts)
    answers = questions.answers[prompts]
    success_rates = _of_answers(log_probabilities, answers).double().exp().numpy()
    return success_rates, (log_probabilities.argmax(dim=-1).numpy() == answers).all(axis=1)


def success_rates_by_temperature(policy: Policy, questions: Questions, prompts: LongArray) -> dict[float, Array]:
    """Return each prompt's exact success rate if the model samples at each of `TEMPERATURES`."""
    log_probabilities = _along_right_answers(policy, questions, prompts).double()
    answers = questions.answers[prompts]
    return {
        temperature: _of_answers((log_probabilities / temperature).log_softmax(dim=-1), answers).exp().numpy()
        for temperature in TEMPERATURES
    }


@torch.no_grad()
def _along_right_answers(policy: Policy, questions: Questions, prompts: LongArray) -> Tensor:
    """Return the distributions of the first digit, and of the second after a right first one, [B, 2, N_DIGITS]."""
    batches = np.split(prompts, range(MEASURING_BATCH_SIZE, len(prompts), MEASURING_BATCH_SIZE))
    return torch.cat([policy.log_probabilities(batch, questions.answers[batch, 0]) for batch in batches])


def _rewards(questions: Questions, prompts: LongArray, digits: LongArray) -> Array:
    return (digits == questions.answers[prompts]).all(axis=1).astype(np.float64)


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
    return round(float(is_greedy_right.mean()), 4), round(_pass_at_8(success_rates), 4)


def _pass_at_8(success_rates: Array) -> float:
    return float(np.mean(1 - (1 - success_rates) ** 8))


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
