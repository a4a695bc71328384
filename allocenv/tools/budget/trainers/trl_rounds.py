"""Make one batch of TRL's GRPOTrainer out of two rounds of generation."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from allocenv.core import LongArray
from allocenv.utils.errors import UserError

N_TOKENS_KEY = "num_items_in_batch"
LEFT_PADDED_KEYS = ("prompt_ids", "prompt_mask")
TOKEN_KEYS = ("prompt_ids", "completion_ids")

#: What TRL pads its other tensors with
PADDING = {
    "prompt_mask": 0,
    "completion_mask": 0,
    "tool_mask": 1,
    "sampling_mask": -1,
    "advantages": 0.0,
    "old_per_token_logps": 0.0,
    "ref_per_token_logps": 0.0,
    "sampling_per_token_logps": 0.0,
}


def fill_up(rows: LongArray, n_processes: int) -> LongArray:
    """Return the rows of a round, and after them as many further rollouts of its prompts as make it divide evenly."""
    return np.concatenate([rows, np.resize(np.unique(rows), -len(rows) % n_processes)])


def thin_out(rows: LongArray, n_kept: int) -> LongArray:
    """Return `n_kept` of the rows of a round, evenly spaced so that all its groups shrink alike."""
    return rows[np.linspace(0, len(rows), n_kept, endpoint=False).astype(np.int64)]


def join_outputs(outputs: Sequence[Mapping[str, Any]], pad_token_id: int) -> dict[str, Any]:
    """Return TRL's output for the rollouts of several rounds together, given its output for each.

    Raises:
        UserError: an output has inputs of the model other than text, such as images that a tool has returned.
    """
    padding = PADDING | dict.fromkeys(TOKEN_KEYS, pad_token_id)
    unknown_keys = {key for output in outputs for key in output} - {*padding, N_TOKENS_KEY}
    if unknown_keys:
        raise UserError(f"Expected only text with RetriedPrompts, got a batch with {', '.join(sorted(unknown_keys))}.")

    joined = {
        key: _concatenate([output[key] for output in outputs], padding[key], pads_left=key in LEFT_PADDED_KEYS)
        for key in outputs[0]
        if key != N_TOKENS_KEY
    }
    return joined | {N_TOKENS_KEY: sum(output[N_TOKENS_KEY] for output in outputs)}


def _concatenate(tensors: Sequence[Any], padding: float, pads_left: bool) -> Any:
    """Concatenate tensors along their first axis, and pad the others to the largest size."""
    sizes = np.max([tensor.shape[1:] for tensor in tensors], axis=0).tolist()
    joined = tensors[0].new_full((sum(map(len, tensors)), *sizes), padding)

    start = 0
    for tensor in tensors:
        places = [slice(-size, None) if pads_left else slice(size) for size in tensor.shape[1:]]
        joined[(slice(start, start + len(tensor)), *places)] = tensor
        start += len(tensor)
    return joined
