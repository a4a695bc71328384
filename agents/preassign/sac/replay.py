"""Replay buffer of named tensors."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor


class ReplayBuffer:
    """A ring buffer of at most `size` rows, sampled uniformly. Storage is allocated on the first `add`."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.count = 0  # number of rows ever added
        self.rows: dict[str, Tensor] = {}

    def __len__(self) -> int:
        return min(self.count, self.size)

    def add(self, rows: Mapping[str, Tensor]) -> None:
        """Add n rows, each tensor [n, ...], and overwrite the oldest ones."""
        n_new = len(next(iter(rows.values())))
        if not self.rows:
            self.rows = {name: rows[name].new_zeros(self.size, *rows[name].shape[1:]) for name in rows}

        n_kept = min(n_new, self.size)
        self.count += n_new
        positions = torch.arange(self.count - n_kept, self.count) % self.size
        for name, tensor in rows.items():
            self.rows[name][positions] = tensor[n_new - n_kept :]

    def sample(self, n: int) -> dict[str, Tensor]:
        """Sample n rows with replacement."""
        indices = torch.randint(len(self), (n,))
        return {name: tensor[indices] for name, tensor in self.rows.items()}

    def state_dict(self) -> dict[str, Any]:
        return {"count": self.count, "rows": {name: tensor[: len(self)].clone() for name, tensor in self.rows.items()}}

    def load_state_dict(self, saved: Mapping[str, Any]) -> None:
        self.count = saved["count"]
        self.rows = {}
        for name, tensor in saved["rows"].items():
            self.rows[name] = tensor.new_zeros(self.size, *tensor.shape[1:])
            self.rows[name][: len(tensor)] = tensor
