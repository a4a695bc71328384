"""Which rows of a data set are candidates for a batch, and how sources are kept from starving."""

import numpy as np

from allocenv.core import Array, IntArray, LongArray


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


class SourceQuotas:
    """Guarantees each source `min_share` of the prompts that it would get if they were chosen at random.

    A rule that only seeks gradients abandons hard sources, and the model then gets worse at them.

    Attributes:
        owed: the prompts that each source is still owed, [G]. Fractions carry over, so small sources get their turn.
    """

    def __init__(self, n_sources: int, min_share: float) -> None:
        self.min_share = min_share
        self.owed: Array = np.zeros(n_sources)

    def select(self, ranked_sources: IntArray, n_chosen: int) -> LongArray:
        """Return `n_chosen` indices into the sources of M candidates, which are ranked best first.

        The best candidates of the sources that are owed prompts come first, and then the best of the rest.
        """
        n_candidates = np.bincount(ranked_sources, minlength=len(self.owed))
        self.owed += self.min_share * n_chosen * n_candidates / len(ranked_sources)

        by_source = np.argsort(ranked_sources, kind="stable")
        n_of_earlier_sources = np.cumsum(n_candidates) - n_candidates
        rank_in_source = np.empty(len(ranked_sources), np.int64)
        rank_in_source[by_source] = np.arange(len(by_source)) - n_of_earlier_sources[ranked_sources[by_source]]

        is_owed = rank_in_source + 1 <= self.owed[ranked_sources]
        return np.argsort(~is_owed, kind="stable")[:n_chosen]

    def record(self, chosen_sources: IntArray) -> None:
        """Subtract the prompts that were chosen from what their sources are owed."""
        self.owed = np.maximum(self.owed - np.bincount(chosen_sources, minlength=len(self.owed)), 0.0)
