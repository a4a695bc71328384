"""The tiny model of benchmarks/tiny_grpo is an ordinary transformer, and its experiment is fair."""

import numpy as np
import pytest
import torch
from torch.nn import functional

from benchmarks.tiny_grpo import arithmetic, grpo
from benchmarks.tiny_grpo.arithmetic import END_TOKEN, PROMPT_LENGTH, answer_mask
from benchmarks.tiny_grpo.attention import HEAD_WIDTH, N_HEADS
from benchmarks.tiny_grpo.model import Transformer

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def splits():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(arithmetic, "MAX_QUESTIONS_PER_KIND", 800)
        return arithmetic.make_splits()


@pytest.fixture
def model():
    torch.manual_seed(0)
    return Transformer()


def plain_log_probabilities(model, prompts, completions):
    """Return the log-probabilities of completions, with every sequence computed on its own by torch's attention."""
    tokens = torch.from_numpy(np.hstack([prompts, completions[:, :-1]]))
    hidden = model.token_embedding(tokens) + model.position_embedding.weight

    for layer in model.layers:
        normed = layer.attention_norm(hidden)
        projections = (layer.query(normed), *layer.key_value(normed).chunk(2, dim=-1))
        heads = [projection.unflatten(-1, (N_HEADS, HEAD_WIDTH)).transpose(1, 2) for projection in projections]
        attended = functional.scaled_dot_product_attention(*heads, is_causal=True).transpose(1, 2).flatten(2)
        hidden = hidden + layer.attention_output(attended)
        hidden = hidden + layer.mlp(layer.mlp_norm(hidden))

    log_probs = model.head(model.norm(hidden[:, PROMPT_LENGTH - 1 :])).log_softmax(dim=-1)
    token_log_probs = log_probs.gather(2, torch.from_numpy(completions)[:, :, None])[:, :, 0]
    return (token_log_probs * torch.from_numpy(answer_mask(completions))).sum(dim=1)


def test_the_prefix_tree_gives_the_probabilities_and_gradients_of_a_plain_transformer(model, splits):
    rng = np.random.default_rng(0)
    prompts = np.repeat(splits.train.prompts[::150], 4, axis=0)
    completions = rng.choice([1, 2, END_TOKEN], (len(prompts), 5))
    weights = torch.from_numpy(rng.normal(size=len(prompts))).float()

    fast = model.log_probabilities(prompts, completions)
    plain = plain_log_probabilities(model, prompts, completions)

    torch.testing.assert_close(fast, plain, atol=1e-4, rtol=1e-4)
    gradients = [torch.autograd.grad(log_probs @ weights, list(model.parameters())) for log_probs in (fast, plain)]
    torch.testing.assert_close(*gradients, atol=1e-3, rtol=1e-3)


def test_completions_are_sampled_with_their_probabilities(model, splits):
    model.head.weight.data *= 8  # so that some completions are frequent
    prompts = np.repeat(splits.train.prompts[[0, -1]], 3000, axis=0)
    sequences = np.hstack([prompts, model.sample(prompts, np.random.default_rng(0))])

    distinct, counts = np.unique(sequences, axis=0, return_counts=True)
    with torch.no_grad():
        probabilities = plain_log_probabilities(model, *np.hsplit(distinct, [PROMPT_LENGTH])).exp()

    assert counts.max() > 150
    np.testing.assert_allclose(counts / 3000, probabilities, atol=0.03)


def test_the_three_measures_agree_with_sampling(model, splits):
    model.head.weight.data *= 8  # so that some completions are frequent
    prompts = splits.train.prompts[::200]
    rng = np.random.default_rng(0)
    questions = arithmetic.Questions(prompts, model.sample(prompts, rng), kinds=np.zeros(len(prompts), np.int64))
    sampled, greedy, pass_at_8 = grpo.accuracies_by_kind(model, questions)[:, 0]

    repeated = questions.select(np.repeat(np.arange(len(prompts)), 400))
    is_correct = arithmetic.is_correct(model.sample(repeated.prompts, rng), repeated.answers)
    assert sampled == pytest.approx(is_correct.mean(), abs=0.02)
    assert pass_at_8 == pytest.approx(is_correct.reshape(-1, 8).any(axis=1).mean(), abs=0.04)

    model.head.weight.data *= 1e4  # a temperature near 0
    model.head.bias.data *= 1e4
    assert 0 < greedy == arithmetic.is_correct(model.sample(prompts, rng), questions.answers).mean() < 1


def test_held_out_questions_are_never_trained_on(splits):
    texts = [bytes(prompt) for questions in splits for prompt in questions.prompts]
    assert len(set(texts)) == len(texts)


@pytest.mark.filterwarnings("ignore:.*no right answer")  # the model is untrained
@pytest.mark.parametrize("method", ["equal_8", "allocator", "knapsack_rl", "mopps", "greso"])
def test_a_run_repeats_exactly_and_keeps_to_its_budget(model, splits, method):
    run = grpo.Run(grpo.POOL, method, steps=2, learning_rate=1e-3, seed=0)
    first, second = (grpo.train(run, model.state_dict(), splits.train, splits.validation) for _ in range(2))

    assert first | {"cpu_seconds": 0} == second | {"cpu_seconds": 0}
    assert 0.99 * 2 * grpo.ROLLOUTS_PER_STEP < sum(first["rollouts"]) <= 2 * grpo.ROLLOUTS_PER_STEP
