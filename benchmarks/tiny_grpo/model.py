"""The tiny language model: a character-level transformer of 0.15 million parameters, with a key-value cache.

M is the number of prompts and T the number of rollouts. `rows`, [T], gives the prompt of each rollout, so that a prompt
is read only once, however many rollouts it has.
"""

import torch
from arithmetic import ALPHABET, ANSWER_LENGTH, PROMPT_LENGTH
from torch import Tensor, nn
from torch.nn import functional

WIDTH = 64
MLP_WIDTH = 4 * WIDTH
N_HEADS = 4
HEAD_WIDTH = WIDTH // N_HEADS
N_LAYERS = 3
POSITION_INIT_STD = 0.02

LayerCache = tuple[Tensor, Tensor]  # keys and values, each [batch, N_HEADS, length, HEAD_WIDTH]
Cache = list[LayerCache]


class Layer(nn.Module):
    """Causal self-attention and an MLP, each with a layer norm before it and a residual connection."""

    def __init__(self) -> None:
        super().__init__()
        self.attention_norm = nn.LayerNorm(WIDTH)
        self.query_key_value = nn.Linear(WIDTH, 3 * WIDTH)
        self.attention_output = nn.Linear(WIDTH, WIDTH)

        self.mlp_norm = nn.LayerNorm(WIDTH)
        self.mlp = nn.Sequential(nn.Linear(WIDTH, MLP_WIDTH), nn.GELU(), nn.Linear(MLP_WIDTH, WIDTH))

    def forward(self, hidden: Tensor, past: LayerCache | None) -> tuple[Tensor, LayerCache]:
        attended, cache = self._attend(self.attention_norm(hidden), past)
        hidden = hidden + self.attention_output(attended)
        return hidden + self.mlp(self.mlp_norm(hidden)), cache

    def _attend(self, hidden: Tensor, past: LayerCache | None) -> tuple[Tensor, LayerCache]:
        batch_size, length, _ = hidden.shape
        projections = self.query_key_value(hidden).view(batch_size, length, 3, N_HEADS, HEAD_WIDTH)
        queries, keys, values = projections.permute(2, 0, 3, 1, 4)

        mask = None
        if past is not None:
            past_keys, past_values = past
            keys = torch.cat([past_keys, keys], dim=2)
            values = torch.cat([past_values, values], dim=2)
            if length > 1:  # a single new token may attend to everything
                mask = torch.ones(length, keys.shape[2], dtype=torch.bool).tril(past_keys.shape[2])

        heads = functional.scaled_dot_product_attention(queries, keys, values, attn_mask=mask, is_causal=past is None)
        return heads.transpose(1, 2).reshape(batch_size, length, WIDTH), (keys, values)


class Transformer(nn.Module):
    """A decoder that predicts the next token."""

    def __init__(self) -> None:
        super().__init__()
        self.token_embedding = nn.Embedding(len(ALPHABET), WIDTH)
        self.position_embedding = nn.Parameter(POSITION_INIT_STD * torch.randn(PROMPT_LENGTH + ANSWER_LENGTH, WIDTH))
        self.layers = nn.ModuleList(Layer() for _ in range(N_LAYERS))
        self.norm = nn.LayerNorm(WIDTH)
        self.head = nn.Linear(WIDTH, len(ALPHABET))

    def forward(self, tokens: Tensor, past: Cache | None = None) -> tuple[Tensor, Cache]:
        """Return the logits after each token, [batch, length, alphabet], and the cache that includes these tokens."""
        start = 0
        if past is not None:
            past_keys, _ = past[0]
            start = past_keys.shape[2]
        hidden = self.token_embedding(tokens) + self.position_embedding[start : start + tokens.shape[1]]

        cache: Cache = []
        for i, layer in enumerate(self.layers):
            hidden, layer_cache = layer(hidden, None if past is None else past[i])
            cache.append(layer_cache)
        return self.head(self.norm(hidden)), cache

    def log_probabilities(self, prompts: Tensor, rows: Tensor, completions: Tensor) -> Tensor:
        """Return the log-probability of each token of the completions, [T, ANSWER_LENGTH]."""
        prompt_logits, cache = self(prompts)
        later_logits, _ = self(completions[:, :-1], _select_rows(cache, rows))
        first_logits = prompt_logits[:, -1:].index_select(0, rows)

        log_probs = torch.cat([first_logits, later_logits], dim=1).log_softmax(dim=-1)
        return log_probs.gather(2, completions[:, :, None])[:, :, 0]

    @torch.no_grad()
    def sample(self, prompts: Tensor, rows: Tensor, generator: torch.Generator) -> tuple[Tensor, Tensor]:
        """Return completions sampled at temperature 1, and their tokens' log-probabilities, both [T, ANSWER_LENGTH]."""
        logits, cache = self(prompts)
        next_logits = logits[rows, -1]
        cache = _select_rows(cache, rows)

        tokens = []
        token_log_probs = []
        for position in range(ANSWER_LENGTH):
            log_probs = next_logits.log_softmax(dim=-1)
            token = torch.multinomial(log_probs.exp(), 1, generator=generator)
            tokens.append(token)
            token_log_probs.append(log_probs.gather(1, token))

            if position < ANSWER_LENGTH - 1:
                logits, cache = self(token, cache)
                next_logits = logits[:, -1]

        return torch.cat(tokens, dim=1), torch.cat(token_log_probs, dim=1)


def _select_rows(cache: Cache, rows: Tensor) -> Cache:
    return [(keys.index_select(0, rows), values.index_select(0, rows)) for keys, values in cache]
