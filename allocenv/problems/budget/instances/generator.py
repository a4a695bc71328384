"""Synthetic pools of prompts.

Success rates are logit-normal within a source, so most prompts are nearly always or nearly never solved, as in real
runs. Lengths are log-normal, and harder prompts are longer. Each pool draws its own constants from the ranges below.
"""

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.instances.pool import MAX_SEED, N_LENGTHS, N_STAGES, Pool, as_lengths

MAX_SOURCES = 6

# Success rates, in logits
MEAN_EASE = 0.5
EASE_STD = 1.5  # between pools, and again between the sources of a pool
PROMPT_STD_RANGE = (1.5, 4.5)  # between the prompts of a source
DRIFT_RANGE = (0.0, 1.0)  # how much easier the mean prompt becomes during an episode
RELATIVE_DRIFT_STD = 0.9  # between prompts

# Lengths, in logarithms of tokens
MEDIAN_LENGTH = 1000
SOURCE_LENGTH_STD = 0.4
SOURCE_LENGTH_PER_LOGIT = -0.1
PROMPT_LENGTH_SLOPE_RANGE = (-0.7, 0.0)  # per standard deviation of ease within the source
PROMPT_LENGTH_STD_RANGE = (0.2, 0.6)
ROLLOUT_LENGTH_STD = 0.3
EQUAL_LENGTHS_PROBABILITY = 0.25  # as for a trainer that counts only rollouts


def generate_pool(rng: np.random.Generator, n_prompts: int) -> Pool:
    """Return a random pool with one to MAX_SOURCES sources."""
    n_sources = rng.integers(1, MAX_SOURCES + 1)
    source = rng.integers(n_sources, size=n_prompts)
    source_ease = rng.normal(MEAN_EASE, EASE_STD) + rng.normal(0.0, EASE_STD, n_sources)
    relative_ease = rng.normal(size=n_prompts)

    first_logits = source_ease[source] + rng.uniform(*PROMPT_STD_RANGE, n_sources)[source] * relative_ease
    drift = rng.uniform(*DRIFT_RANGE) * rng.normal(1.0, RELATIVE_DRIFT_STD, n_prompts)
    logits = first_logits[:, None] + drift[:, None] * np.linspace(0.0, 1.0, N_STAGES)

    lengths = as_lengths(MEDIAN_LENGTH * np.exp(_log_lengths(rng, source, source_ease, relative_ease)))
    return Pool(
        rates=1.0 / (1.0 + np.exp(-logits)),
        lengths=np.stack([lengths, lengths], axis=1),
        source=source.astype(np.int32),
        keys=rng.integers(MAX_SEED, size=n_prompts),
    )


def _log_lengths(rng: np.random.Generator, source: LongArray, source_ease: Array, relative_ease: Array) -> Array:
    """Return the logarithms of each prompt's possible lengths, [P, L], relative to the median."""
    n_prompts = len(source)
    if rng.random() < EQUAL_LENGTHS_PROBABILITY:
        return np.zeros((n_prompts, N_LENGTHS))

    of_source = rng.normal(0.0, SOURCE_LENGTH_STD, len(source_ease)) + SOURCE_LENGTH_PER_LOGIT * source_ease
    of_prompt = of_source[source] + rng.uniform(*PROMPT_LENGTH_SLOPE_RANGE) * relative_ease
    of_prompt += rng.normal(0.0, rng.uniform(*PROMPT_LENGTH_STD_RANGE), n_prompts)

    log_lengths: Array = of_prompt[:, None] + rng.normal(0.0, ROLLOUT_LENGTH_STD, (n_prompts, N_LENGTHS))
    return log_lengths
