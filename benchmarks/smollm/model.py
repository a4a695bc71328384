"""SmolLM2 as a policy that answers with two digits, arranged so that GRPO takes about a minute on one core.

Only LoRA adapters in the top layers learn, and they act from the prompt's last token on. So everything below and
before them is fixed, and is computed once for each prompt. The layers themselves are those of `transformers`.
"""

import copy
from collections.abc import Sequence
from typing import NamedTuple

import torch
from torch import Tensor, nn
from transformers import AutoModel, AutoTokenizer, DynamicCache

from allocenv.core import LongArray
from benchmarks.smollm.runs import MODEL

N_TRAINED_LAYERS = 8  # of 30
LORA_RANK = 16
N_DIGITS = 10
ENCODING_BATCH_SIZE = 32


class EncodedPrompts(NamedTuple):
    """The fixed part of P prompts, each padded on the left to T tokens and a last one."""

    keys: Tensor  # [P, trained layers, heads, T, head width]
    values: Tensor
    mask: Tensor  # [P, T]  0 for padding
    last_input: Tensor  # [P, width]  what the first trained layer receives at the last token
    digit_inputs: Tensor  # [P, N_DIGITS, width]  and at each digit that may follow it


class LoraLinear(nn.Module):
    """A frozen linear layer without a bias, plus a trained term of low rank (arXiv 2106.09685)."""

    def __init__(self, linear: nn.Linear) -> None:
        super().__init__()
        self.frozen = linear.weight.detach().T.contiguous()  # faster for small batches than torch's layout
        self.down = nn.Parameter(torch.zeros(linear.in_features, LORA_RANK))
        self.up = nn.Parameter(torch.zeros(LORA_RANK, linear.out_features))

    @torch.no_grad()
    def reset(self, generator: torch.Generator) -> None:
        """Forget all training."""
        self.down.normal_(std=len(self.down) ** -0.5, generator=generator)
        self.up.zero_()

    def forward(self, inputs: Tensor) -> Tensor:
        rows = inputs.flatten(end_dim=-2)
        return (rows @ self.frozen).addmm_(rows @ self.down, self.up).unflatten(0, inputs.shape[:-1])


class Policy:
    """The pretrained model with its adapters, for a fixed list of prompts. It downloads the model if need be."""

    def __init__(self, prompts: Sequence[str]) -> None:
        tokenizer = AutoTokenizer.from_pretrained(MODEL, padding_side="left")
        model = AutoModel.from_pretrained(MODEL, dtype=torch.float32, attn_implementation="eager")  # faster when short
        model.requires_grad_(False)
        bottom, self._top = _split_layers(model)

        digit_tokens = torch.tensor(tokenizer.convert_tokens_to_ids([str(digit) for digit in range(N_DIGITS)]))
        self._head = model.embed_tokens(digit_tokens).T  # the model's output layer is its embedding

        padded = tokenizer(list(prompts), padding=True, return_tensors="pt")
        batches = zip(
            *(padded[name].split(ENCODING_BATCH_SIZE) for name in ("input_ids", "attention_mask")), strict=True
        )
        encoded = [_encode(bottom, self._top, tokens, mask, digit_tokens) for tokens, mask in batches]
        self._prompts = EncodedPrompts._make(map(torch.cat, zip(*encoded, strict=True)))

        self._adapters = _add_adapters(self._top)

    def reset(self, generator: torch.Generator) -> list[nn.Parameter]:
        """Start from the pretrained model again, and return the parameters to train."""
        for adapter in self._adapters:
            adapter.reset(generator)
        return [parameter for adapter in self._adapters for parameter in adapter.parameters()]

    def log_probabilities(self, prompts: LongArray, first_digits: LongArray) -> Tensor:
        """Return the distributions of the first digit and of the second given the first, [B, 2, N_DIGITS].

        Args:
            prompts: indices into the list of prompts, [B].
            first_digits: the digit on which each second one is conditioned, [B].
        """
        fixed = self._prompts
        inputs = torch.stack([fixed.last_input[prompts], fixed.digit_inputs[prompts, first_digits]], dim=1)
        cache = DynamicCache(zip(fixed.keys[prompts].unbind(1), fixed.values[prompts].unbind(1), strict=True))
        mask = nn.functional.pad(fixed.mask[prompts], (0, 2), value=1)
        return (_run(self._top, inputs, mask, cache) @ self._head).log_softmax(dim=-1)


def _split_layers(model: nn.Module) -> tuple[nn.Module, nn.Module]:
    """Return two models, one with the frozen layers and one with those that will be trained."""
    bottom = copy.deepcopy(model)
    del bottom.layers[-N_TRAINED_LAYERS:]
    bottom.norm = nn.Identity()

    top = copy.deepcopy(model)
    del top.layers[:-N_TRAINED_LAYERS]
    for index, layer in enumerate(top.layers):
        layer.self_attn.layer_idx = index  # its place in the cache
    return bottom, top


def _add_adapters(model: nn.Module) -> list[LoraLinear]:
    """Replace each linear layer by one with an adapter, and return those."""
    for name, module in list(model.named_modules()):
        if isinstance(module, nn.Linear):
            model.set_submodule(name, LoraLinear(module))
    return [module for module in model.modules() if isinstance(module, LoraLinear)]


def _encode(bottom: nn.Module, top: nn.Module, tokens: Tensor, mask: Tensor, digit_tokens: Tensor) -> EncodedPrompts:
    bottom_cache = DynamicCache()
    inputs = _run(bottom, bottom.embed_tokens(tokens), mask, bottom_cache)

    top_cache = DynamicCache()
    _run(top, inputs[:, :-1], mask[:, :-1], top_cache)

    bottom_cache.batch_repeat_interleave(N_DIGITS)
    digits = bottom.embed_tokens(digit_tokens.repeat(len(tokens))[:, None])
    mask_with_digit = nn.functional.pad(mask, (0, 1), value=1).repeat_interleave(N_DIGITS, dim=0)
    digit_inputs = _run(bottom, digits, mask_with_digit, bottom_cache)

    return EncodedPrompts(
        keys=torch.stack([layer.keys for layer in top_cache.layers], dim=1),
        values=torch.stack([layer.values for layer in top_cache.layers], dim=1),
        mask=mask[:, :-1],
        last_input=inputs[:, -1],
        digit_inputs=digit_inputs.reshape(len(tokens), N_DIGITS, -1),
    )


def _run(model: nn.Module, inputs: Tensor, mask: Tensor, cache: DynamicCache) -> Tensor:
    """Return the outputs at L new tokens, [B, L, width], and add these to the cache. The mask covers old and new."""
    positions = (mask.cumsum(dim=1) - 1)[:, -inputs.shape[1] :]
    return model(inputs_embeds=inputs, attention_mask=mask, position_ids=positions, cache=cache).last_hidden_state
