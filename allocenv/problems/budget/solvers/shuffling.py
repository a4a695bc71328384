"""The rows of a data set in shuffled order."""

import numpy as np

from allocenv.core import LongArray


class ShuffledRows:
    """The rows of a data set in shuffled epochs. Like a data loader, it drops an epoch's incomplete last batch."""

    def __init__(self, n_rows: int, seed: int, epoch: int = 0, position: int = 0) -> None:
        self.n_rows = n_rows
        self.seed = seed
        self.epoch = epoch
        self.position = position
        self._order = self._shuffle()

    def take(self, n_rows: int) -> LongArray:
        """Return the next rows, which are distinct."""
        if self.position + n_rows > self.n_rows:
            self.epoch += 1
            self.position = 0
            self._order = self._shuffle()

        self.position += n_rows
        return self._order[self.position - n_rows : self.position]

    def _shuffle(self) -> LongArray:
        return np.random.default_rng([self.seed, self.epoch]).permutation(self.n_rows)
