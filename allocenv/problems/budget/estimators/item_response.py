"""A Rasch model in which prompts share information through a common, drifting ability.

A prompt's success rate is sigmoid(ability + ease). The ability is common to all prompts and changes with training, so
the outcomes of one prompt inform the others.

Each prompt's ease is tracked as a distribution over a grid of G logits. A grid can represent any shape, whereas a
Gaussian or Laplace approximation fails for prompts that were never solved. The distribution widens slightly between
visits, because prompts also drift individually. The prior for a new prompt is the average ease of the other prompts
after their first visit (empirical Bayes).

A Kalman filter tracks the ability from the score of each batch. By Fisher's identity, the derivative of
log P(outcomes) is the posterior mean of k - n p, and the sum of its squares estimates the information.

Source: Rasch (1960). On the real run, one common ability has a higher log-likelihood than a smoother for each prompt:
-2.630 against -2.639 per group.
"""

from math import ceil, exp, log
from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray
from allocenv.jit import kernel
from allocenv.problems.budget.estimators.base import Estimator, nonempty_groups
from allocenv.problems.budget.values import Belief
from allocenv.utils.errors import UserError

EASE_GRID = np.linspace(-7.5, 6.0, 37)  # [G] logits
GRID_SPACING = float(EASE_GRID[1] - EASE_GRID[0])

INITIAL_PRIOR_WEIGHT = 50.0  # in prompts
INITIAL_ABILITY_VARIANCE = 0.01  # logits^2
NEVER_VISITED = -1.0

MIN_RATE = 1e-9  # keeps logarithms finite
MIN_GRID_WEIGHT = 1e-12  # ensures that no grid point is ruled out permanently
MAX_DIFFUSION_PER_STEP = 1 / 3  # the fraction of a weight that moves to each neighbour; more would be unstable
MAX_DIFFUSION_STEPS = 30


# State fields that are saved under a different key, for compatibility with existing checkpoints
SAVED_KEYS = {"last_visit": "met", "prior_weight": "known"}


class ItemResponseState(NamedTuple):
    """The state of `ItemResponse`. Saved allocators use the field names as keys, except for SAVED_KEYS."""

    ease: Array  # [P, G]  each prompt's distribution over the grid at its last visit
    last_visit: Array  # [P]  the clock at that visit, or NEVER_VISITED
    prior: Array  # [G]  the distribution of a new prompt's ease
    ability: Array  # [2]  the mean and variance of the ability, in logits
    clock: Array  # [1]  passes over the data set so far: groups / P
    prior_weight: Array  # [1]  the weight of the prior, in prompts


class ItemResponse(Estimator):
    """An estimator with one ability that is common to all prompts.

    Args:
        n_prompts: the number of prompts, P.
        ease_drift: the variance that a prompt's ease gains per pass over the data set, in logits^2.
        ability_drift: the variance that the ability gains per pass, in logits^2.
    """

    state: ItemResponseState

    def __init__(self, n_prompts: int, ease_drift: float = 0.03, ability_drift: float = 0.003) -> None:
        for name, drift in (("ease_drift", ease_drift), ("ability_drift", ability_drift)):
            if not 0 <= drift < np.inf:
                raise UserError(f"Expected {name} >= 0, got {drift}.")

        self.n_prompts = n_prompts
        self.ease_drift = float(ease_drift)
        self.ability_drift = float(ability_drift)

        # Jeffreys' prior, Beta(0.5, 0.5), as a density over logits
        rates = _sigmoid(EASE_GRID)
        prior = np.sqrt(rates * (1 - rates))
        prior /= prior.sum()

        self.state = ItemResponseState(
            ease=np.tile(prior, (n_prompts, 1)),
            last_visit=np.full(n_prompts, NEVER_VISITED),
            prior=prior,
            ability=np.array([0.0, INITIAL_ABILITY_VARIANCE]),
            clock=np.zeros(1),
            prior_weight=np.full(1, INITIAL_PRIOR_WEIGHT),
        )

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        prompts, n_correct, n_rollouts = nonempty_groups(prompts, n_correct, n_rollouts)
        if len(prompts) == 0:
            return

        ease = self._current_ease(prompts)
        rates = self.grid_rates()
        score, information = _apply_bayes_rule(ease, rates, np.log(rates), np.log1p(-rates), n_correct, n_rollouts)

        is_new = self.state.last_visit[prompts] == NEVER_VISITED
        if is_new.any():
            self._update_prior(ease[is_new])

        passes = len(prompts) / self.n_prompts
        self._update_ability(score, information, passes)

        self.state.ease[prompts] = ease
        self.state.clock[0] += passes
        self.state.last_visit[prompts] = self.state.clock[0]

    def grid_rates(self) -> Array:
        """Return the success rate at each ease of the grid, [G], given the current ability."""
        return _sigmoid(EASE_GRID + self.state.ability[0])

    def mean(self, prompts: ArrayLike) -> Array:
        return self._current_ease(np.asarray(prompts, np.int64)) @ self.grid_rates()

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return a mixture of G known rates for each prompt."""
        ease = self._current_ease(np.asarray(prompts, np.int64))
        rates = np.tile(self.grid_rates(), (len(ease), 1))
        return Belief(weight=ease, alpha=rates, beta=1.0 - rates, increment=0.0)

    def state_dict(self) -> dict[str, Array]:
        return {SAVED_KEYS.get(field, field): array for field, array in super().state_dict().items()}

    def load_state_dict(self, saved: dict[str, Array]) -> None:
        field_names = {key: field for field, key in SAVED_KEYS.items()}
        super().load_state_dict({field_names.get(key, key): array for key, array in saved.items()})

    def _current_ease(self, prompts: LongArray) -> Array:
        """Return the distributions of the prompts' ease, [M, G], widened for the time since their last visit."""
        last_visit = self.state.last_visit[prompts]
        is_new = last_visit == NEVER_VISITED
        ease = np.where(is_new[:, None], self.state.prior, self.state.ease[prompts])

        passes = np.where(is_new, 0.0, self.state.clock[0] - last_visit)
        _diffuse(ease, passes * (self.ease_drift / (2 * GRID_SPACING**2)))
        return ease

    def _update_prior(self, new_ease: Array) -> None:
        """Average the posteriors of prompts after their first visit, [n, G], into the prior."""
        n_new = len(new_ease)
        step_size = n_new / (self.state.prior_weight[0] + n_new)
        self.state.prior[:] += step_size * (new_ease.mean(axis=0) - self.state.prior)
        self.state.prior_weight[0] += n_new

    def _update_ability(self, score: float, information: float, passes: float) -> None:
        """Take one step of the Kalman filter."""
        mean, variance = self.state.ability
        predicted_variance = variance + self.ability_drift * passes
        variance = predicted_variance / (1 + predicted_variance * information)
        self.state.ability[:] = mean + variance * score, variance


def _sigmoid(logits: Array) -> Array:
    return np.clip(1.0 / (1.0 + np.exp(-logits)), MIN_RATE, 1.0 - MIN_RATE)


@kernel
def _diffuse(ease: Array, amounts: Array) -> None:
    """Move a fraction `amounts`, [M], of each weight in `ease`, [M, G], to each neighbour, conserving the total."""
    last_point = ease.shape[1] - 1

    for prompt in range(ease.shape[0]):
        n_steps = min(ceil(amounts[prompt] / MAX_DIFFUSION_PER_STEP), MAX_DIFFUSION_STEPS)
        for _ in range(n_steps):
            fraction = min(amounts[prompt] / n_steps, MAX_DIFFUSION_PER_STEP)

            left = ease[prompt, 0]
            for point in range(last_point + 1):
                centre = ease[prompt, point]
                right = ease[prompt, point + 1] if point < last_point else centre
                ease[prompt, point] = centre + fraction * (left - 2.0 * centre + right)
                left = centre


@kernel
def _apply_bayes_rule(
    ease: Array, rates: Array, log_success: Array, log_failure: Array, n_correct: Array, n_rollouts: LongArray
) -> tuple[float, float]:
    """Turn each prompt's `ease`, [M, G], into its posterior. Return the score and the information of the ability.

    `rates` are the success rates p on the grid, `log_success` is log(p) and `log_failure` is log(1 - p), all [G].
    """
    total_score = 0.0
    information = 0.0

    for prompt in range(ease.shape[0]):
        k = float(n_correct[prompt])
        n = float(n_rollouts[prompt])

        # Likelihoods are taken relative to their maximum, to avoid underflow for large groups.
        observed_rate = min(max(k / n, MIN_RATE), 1.0 - MIN_RATE)
        max_log_likelihood = k * log(observed_rate) + (n - k) * log(1.0 - observed_rate)

        total_weight = 0.0
        for point in range(rates.size):
            likelihood = exp(k * log_success[point] + (n - k) * log_failure[point] - max_log_likelihood)
            weight = max(ease[prompt, point] * likelihood, MIN_GRID_WEIGHT)
            ease[prompt, point] = weight
            total_weight += weight

        score = 0.0
        for point in range(rates.size):
            ease[prompt, point] /= total_weight
            score += ease[prompt, point] * (k - n * rates[point])

        total_score += score
        information += score * score

    return total_score, information
