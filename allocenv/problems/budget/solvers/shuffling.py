"""The rows of a data set in shuffled order."""

import numpy as np

from allocenv.core import Array, LongArray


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


def batch_order(rows: LongArray, questions: LongArray, sources: Array, rng: np.random.Generator) -> LongArray:
    """Return the rows of a batch of equal groups in the order of their rollouts, given their questions and sources.

    The order is random, except that repeated questions go last, and then half of each source's rows go first. It has
    no effect on an update, but the stored runs of `benchmarks/smollm` repeat exactly only with this one.
    """
    order = np.argsort(-rng.random(len(rows)), kind="stable")
    order = order[np.argsort(_n_earlier(questions[order]) > 0, kind="stable")]

    half_of_source = np.bincount(sources)[sources[order]] // 2
    order = order[np.argsort(_n_earlier(sources[order]) >= half_of_source, kind="stable")]
    return rows[order]


def _n_earlier(labels: Array) -> LongArray:
    """Return how often each label has occurred before."""
    order = np.argsort(labels, kind="stable")
    counts = np.empty(len(labels), np.int64)
    counts[order] = np.arange(len(labels)) - np.searchsorted(labels[order], labels[order])
    return counts
