"""The tiny language model: a character-level transformer of 0.15 million parameters.

Rollouts share most of their prefixes. Like an inference server with a prefix cache, the model computes each distinct
prefix only once, as a node of a prefix tree. The results are those of an ordinary transformer.

Shapes: T sequences, N nodes, L positions.
"""

from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.core import BoolArray, LongArray
from benchmarks.tiny_grpo.arithmetic import ALPHABET, ANSWER_LENGTH, END_TOKEN, PROMPT_LENGTH, answer_mask, is_correct
from benchmarks.tiny_grpo.attention import HEAD_WIDTH, N_HEADS, NO_NODE, tree_attention

WIDTH = N_HEADS * HEAD_WIDTH
MLP_WIDTH = 4 * WIDTH
N_LAYERS = 3
N_POSITIONS = PROMPT_LENGTH + ANSWER_LENGTH - 1  # the last token is never an input
POSITION_INIT_STD = 0.02


class Nodes(NamedTuple):
    """N nodes of a prefix tree, in the order of their positions."""

    tokens: LongArray  # [N]
    positions: LongArray  # [N]
    paths: LongArray  # [N, L]  the nodes from the root to this one, followed by NO_NODE


class PrefixTree:
    """A prefix tree over T sequences, which grows position by position.

    Attributes:
        node_of: the node of each prefix of each sequence, or NO_NODE, [T, L].
    """

    def __init__(self, n_sequences: int) -> None:
        self.node_of = np.full((n_sequences, N_POSITIONS), NO_NODE)
        self.n_nodes = 0

    def extend(self, tokens: LongArray, is_used: BoolArray, positions: range) -> Nodes:
        """Add the used tokens, both [T, L], at these positions. Return the new nodes."""
        levels = []
        for position in positions:
            sequences = np.flatnonzero(is_used[:, position])
            parents = self.node_of[sequences, position - 1] if position > 0 else 0
            prefixes = parents * len(ALPHABET) + tokens[sequences, position]
            _, first, index = np.unique(prefixes, return_index=True, return_inverse=True)

            self.node_of[sequences, position] = self.n_nodes + index
            self.n_nodes += len(first)
            examples = sequences[first]
            levels.append(Nodes(tokens[examples, position], np.full(len(first), position), self.node_of[examples]))
        return Nodes._make(map(np.concatenate, zip(*levels, strict=True)))


class Layer(nn.Module):
    """Causal self-attention and an MLP, each with a layer norm before it and a residual connection."""

    def __init__(self) -> None:
        super().__init__()
        self.attention_norm = nn.LayerNorm(WIDTH)
        self.query = nn.Linear(WIDTH, WIDTH)
        self.key_value = nn.Linear(WIDTH, 2 * WIDTH)
        self.attention_output = nn.Linear(WIDTH, WIDTH)

        self.mlp_norm = nn.LayerNorm(WIDTH)
        self.mlp = nn.Sequential(nn.Linear(WIDTH, MLP_WIDTH), nn.GELU(), nn.Linear(MLP_WIDTH, WIDTH))

    def forward(self, hidden: Tensor, paths: LongArray, past: Tensor | None, first: int) -> tuple[Tensor, Tensor]:
        """Return the outputs of the new nodes from `first` on, and the keys and values of all nodes."""
        normed = self.attention_norm(hidden)
        keys_values = self.key_value(normed)
        if past is not None:
            keys_values = torch.cat([past, keys_values])

        attended = tree_attention(self.query(normed[first:]), keys_values, paths[first:])
        hidden = hidden[first:] + self.attention_output(attended)
        return hidden + self.mlp(self.mlp_norm(hidden)), keys_values


class Transformer(nn.Module):
    """A decoder that predicts the tokens of an answer."""

    def __init__(self) -> None:
        super().__init__()
        self.token_embedding = nn.Embedding(len(ALPHABET), WIDTH)
        self.position_embedding = nn.Embedding(N_POSITIONS, WIDTH)
        nn.init.normal_(self.position_embedding.weight, std=POSITION_INIT_STD)

        self.layers = nn.ModuleList(Layer() for _ in range(N_LAYERS))
        self.norm = nn.LayerNorm(WIDTH)
        self.head = nn.Linear(WIDTH, len(ALPHABET))

    def forward(self, nodes: Nodes, past: list[Tensor] | None = None) -> tuple[Tensor, list[Tensor]]:
        """Return next-token log-probabilities of the last nodes, which precede answer tokens, and the caches."""
        hidden = self.token_embedding(torch.from_numpy(nodes.tokens))
        hidden = hidden + self.position_embedding(torch.from_numpy(nodes.positions))
        n_within_prompts = int(np.searchsorted(nodes.positions, PROMPT_LENGTH - 1))

        caches = []
        for index, layer in enumerate(self.layers):
            first = n_within_prompts if index == N_LAYERS - 1 else 0
            hidden, cache = layer(hidden, nodes.paths, None if past is None else past[index], first)
            caches.append(cache)
        return self.head(self.norm(hidden)).log_softmax(dim=-1), caches

    def log_probabilities(self, prompts: LongArray, completions: LongArray) -> Tensor:
        """Return the log-probability of each of T completions up to its full stop, [T]."""
        log_probs, rows = self._predict(prompts, completions)
        token_log_probs = log_probs[torch.from_numpy(rows), torch.from_numpy(completions)]
        return (token_log_probs * torch.from_numpy(answer_mask(completions))).sum(dim=1)

    @torch.no_grad()
    def is_greedy(self, prompts: LongArray, completions: LongArray) -> BoolArray:
        """Return whether greedy decoding gives each of T completions, [T]."""
        log_probs, rows = self._predict(prompts, completions)
        return is_correct(log_probs.argmax(dim=1).numpy()[rows], completions)

    @torch.no_grad()
    def sample(self, prompts: LongArray, rng: np.random.Generator) -> LongArray:
        """Return a completion of each of T prompts at temperature 1, padded with full stops, [T, ANSWER_LENGTH]."""
        tokens = np.hstack([prompts, np.full((len(prompts), ANSWER_LENGTH), END_TOKEN)])
        tree = PrefixTree(len(prompts))
        caches = None
        n_read = 0

        for position in range(PROMPT_LENGTH, PROMPT_LENGTH + ANSWER_LENGTH):
            is_used = tokens != END_TOKEN
            running = np.flatnonzero(is_used[:, position - 1])
            if len(running) == 0:
                break

            log_probs, caches = self(tree.extend(tokens, is_used, range(n_read, position)), caches)
            n_read = position

            rows = tree.node_of[running, position - 1] - (tree.n_nodes - len(log_probs))
            cumulative = log_probs.exp().cumsum(dim=1).numpy()[rows]
            tokens[running, position] = (cumulative[:, :-1] < rng.random((len(running), 1))).sum(axis=1)
        return tokens[:, PROMPT_LENGTH:]

    def _predict(self, prompts: LongArray, completions: LongArray) -> tuple[Tensor, LongArray]:
        """Return next-token log-probabilities, and the row that predicts each completion token, [T, ANSWER_LENGTH]."""
        mask = answer_mask(completions)
        is_used = np.hstack([np.ones_like(prompts[:, 1:], bool), mask])
        tree = PrefixTree(len(prompts))
        log_probs, _ = self(tree.extend(np.hstack([prompts, completions]), is_used, range(N_POSITIONS)))

        rows = np.where(mask, tree.node_of[:, PROMPT_LENGTH - 1 :] - (tree.n_nodes - len(log_probs)), 0)
        return log_probs, rows
