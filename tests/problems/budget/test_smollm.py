"""The policy of benchmarks/smollm is the pretrained model, its shortcuts are exact, and a short run learns."""

from functools import partial
from importlib.util import find_spec

import numpy as np
import pytest
import torch

from allocenv.problems.budget.instances.recorded import load_log
from benchmarks.smollm.questions import make_questions, split
from benchmarks.smollm.runs import MAIN_RATE, MODEL, Run, read_runs
from benchmarks.smollm.samplers import METHODS
from tests.support.own_sampler import page_blocks, write_page_sampler

if find_spec("transformers"):
    from transformers import AutoModelForCausalLM, AutoTokenizer

    from benchmarks.smollm import grpo
    from benchmarks.smollm import run as command
    from benchmarks.smollm.model import Policy
    from benchmarks.smollm.run import write_log

pytestmark = [
    pytest.mark.slow,
    pytest.mark.trl,
    pytest.mark.xdist_group("smollm"),
    pytest.mark.skipif(not find_spec("transformers"), reason="needs transformers: make trl"),
]

QUESTIONS = make_questions(n_per_kind=8)


@pytest.fixture(scope="module")
def shared_policy():
    return Policy(QUESTIONS.prompts)


@pytest.fixture
def policy(shared_policy):
    shared_policy.reset(torch.Generator().manual_seed(0))
    return shared_policy


def test_the_cached_policy_gives_the_probabilities_of_the_whole_model(policy):
    tokenizer = AutoTokenizer.from_pretrained(MODEL)
    model = AutoModelForCausalLM.from_pretrained(MODEL, dtype=torch.float32).requires_grad_(False)
    digit_tokens = tokenizer.convert_tokens_to_ids(list("0123456789"))
    prompts = np.arange(0, len(QUESTIONS.prompts), 7)  # of all kinds, so with different padding
    first_digits = prompts % 10

    for prompt, digit, cached in zip(
        prompts, first_digits, policy.log_probabilities(prompts, first_digits), strict=True
    ):
        logits = model(**tokenizer(f"{QUESTIONS.prompts[prompt]}{digit}", return_tensors="pt")).logits
        torch.testing.assert_close(cached, logits[0, -2:, digit_tokens].log_softmax(dim=-1), atol=1e-3, rtol=0)


def test_rollouts_succeed_at_the_measured_rates(policy):
    prompts = np.arange(len(QUESTIONS.prompts))
    rates, is_greedy_right = grpo.measure(policy, QUESTIONS, prompts)

    digits = grpo.sample(policy, QUESTIONS, np.repeat(prompts, 2000), torch.Generator().manual_seed(0))
    is_right = (digits.reshape(len(prompts), -1, 2) == QUESTIONS.answers[:, None]).all(axis=2)

    assert is_right.mean(axis=1) == pytest.approx(rates, abs=0.04)
    assert set(is_greedy_right[rates > 0.5]) == {True}
    assert set(is_greedy_right[rates < 0.01]) == {False}


def test_the_loss_keeps_a_second_digit_after_a_right_first_one_and_otherwise_draws_it(policy):
    right_digit = QUESTIONS.answers[0, 0]
    wrong_digit = right_digit % 9 + 1
    after_right, after_wrong = policy.log_probabilities(np.zeros(2, int), np.array([right_digit, wrong_digit])).detach()

    def mean_log_probability(digits):
        rollouts = (np.zeros(4000, int), np.tile(digits, (4000, 1)), np.ones(4000))
        return -grpo.loss(policy, QUESTIONS, *rollouts, torch.Generator().manual_seed(0)).item()

    kept = after_right[0, right_digit] + after_right[1, 0]
    drawn = after_wrong[0, wrong_digit] + after_wrong[1].exp() @ after_wrong[1]
    assert mean_log_probability([right_digit, 0]) == pytest.approx(kept.item(), abs=1e-3)
    assert mean_log_probability([wrong_digit, 0]) == pytest.approx(drawn.item(), abs=0.05)


@pytest.mark.parametrize("method", METHODS)
def test_every_method_spends_the_same_rollouts_on_half_of_the_questions(policy, method):
    _, log = grpo.train(policy, QUESTIONS, Run(method, MAIN_RATE, seed=0), n_steps=4, n_rollouts=24)
    training, held_out = split(QUESTIONS, seed=0)

    assert sum(group.rollouts for group in log) == 4 * 24
    assert {group.prompt_id for group in log} <= set(training) - set(held_out)


def test_the_sampler_on_the_page_trains_the_model_by_the_command_on_the_page(policy, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    write_page_sampler()
    (line,) = (block for block in page_blocks("bash") if block.startswith("python -m benchmarks.smollm.run"))

    monkeypatch.setattr("sys.argv", line.split()[2:])
    monkeypatch.setattr(command, "make_questions", lambda: QUESTIONS)
    monkeypatch.setattr(command, "Policy", lambda prompts: policy)
    monkeypatch.setattr(grpo, "train", partial(grpo.train, n_steps=4, n_rollouts=24))
    monkeypatch.setattr(torch, "set_flush_denormal", lambda mode: None)  # it would outlast this test
    command.main()

    assert Run("my_method:SkipSolved", MAIN_RATE, 42936) in read_runs(tmp_path / "out" / "smollm" / "runs.jsonl")
    assert "over equal_3, on 6 seeds" in capsys.readouterr().out


def test_a_short_run_learns_and_repeats_exactly(policy, tmp_path):
    training, _ = split(QUESTIONS, seed=0)
    rates_before, _ = grpo.measure(policy, QUESTIONS, training)

    run = Run("equal_3", MAIN_RATE, seed=0)
    (first, log), (second, _) = (grpo.train(policy, QUESTIONS, run, n_steps=12, n_rollouts=72) for _ in range(2))
    rates_after, _ = grpo.measure(policy, QUESTIONS, training)

    assert rates_after.mean() > rates_before.mean() + 0.1
    assert first._replace(cpu_seconds=0) == second._replace(cpu_seconds=0)

    write_log(tmp_path / "log.csv", log)
    assert load_log(str(tmp_path / "log.csv")).logged_mixed == pytest.approx(first.mixed_groups, abs=1e-4)
