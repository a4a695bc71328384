"""The policy of benchmarks/smollm is the pretrained model, its shortcuts are exact, and a short run learns."""

from importlib.util import find_spec

import numpy as np
import pytest
import torch

from benchmarks.smollm.questions import make_questions, split
from benchmarks.smollm.runs import MAIN_RATE, METHODS_BY_RATE, MODEL, Run

if find_spec("transformers"):
    from transformers import AutoModelForCausalLM, AutoTokenizer

    from benchmarks.smollm import grpo
    from benchmarks.smollm.model import Policy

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
