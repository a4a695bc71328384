"""The fit of the learner simulator to half of a real run's prompts and visits, and its comparison with the rest.

    python -m tests.support.simulator_fit

prints the constants of `allocenv/problems/budget/simulator.py`. They are fitted by the method of simulated moments:
statistics of simulated learners with equal groups of 8, each weighted by its sampling error. Three choices of form were
made with all visits in view: that sharpening acts only on positive logits, that slips exist, and roughly how long the
early boost lasts, which is where the search starts.

Outcomes are arrays [P, V] of the correct rollouts, out of 8, of P prompts at V visits, with NO_VISIT where there was
none.
"""

from typing import NamedTuple

import numpy as np
from scipy.optimize import minimize

from allocenv.core import Array
from allocenv.jit import kernel
from allocenv.problems.budget.readers.real_run import GROUP_SIZE, NO_VISIT, read_real_run, tuning_half
from allocenv.problems.budget.simulator import (
    FITTED_PARAMS,
    Traits,
    allocate_learners,
    load_learner,
    load_next_batch,
    sample_learner,
    sample_rollouts,
    sample_tokens,
    start_training,
    update_learner,
)

# The real run
N_PROMPTS = 1209
BATCH_SIZE = 128
N_VISITS = 46
N_FITTED_VISITS = 23

# In the run, what is learned from one prompt helps all of them. Equal groups reveal nothing about the noise.
TRAITS = Traits(directness=0.0, noise=60.0, plain_sgd=False)

# The statistics. Gains are taken between two ranges of visits, and binned by the rate in the first.
HALF_RUN_RANGES = (slice(0, 5), slice(18, 23))
FULL_RUN_RANGES = (slice(5, 10), slice(41, 46))
RATE_BIN_EDGES = (0.03, 0.08, 0.18, 0.34, 0.5, 0.65, 0.82, 0.92)
N_RATE_BINS = len(RATE_BIN_EDGES) + 1
LAGS = (1, 10, 20, 40)  # visits
RISE_VISITS = [5, 10, 15, -1]  # at which the mean rate is compared with that of the first three

# The statistics of all 1,209 prompts. A third of these prompts is in no file that we have.
FULL_TRANSITIONS = np.array([0.213, 0.601, 0.825, 0.928, 0.949, 0.915, 0.827, 0.611, 0.268])
FULL_GAINS = np.array([0.008, 0.038, 0.137, 0.165, 0.235, 0.205, 0.131, 0.063, 0.024])
FULL_BETA = np.array([0.30, 0.34])
FULL_CORRELATIONS = np.array([0.915, 0.909, 0.895, 0.853])

# The sampling errors of the statistics of half the prompts, from a bootstrap over prompts
BETA_ERROR = 0.03
CORRELATION_ERROR = 0.006
MEAN_RATE_ERROR = 0.015
RISE_ERROR = 0.006
GAIN_STD = 0.18  # of one prompt

# The search
FITTED_FIELDS = (
    "initial_alpha",
    "initial_beta",
    "step_size",
    "early_boost",
    "sharpening",
    "slip_rate",
    "slope_std",
    "early_boost_updates",
    "slip_updates",
)
MAX_EVALUATIONS = 350
LEARNERS_PER_EVALUATION = 8
INITIAL_SIMPLEX_SIZE = 0.15  # in logarithms


# Simulation


@kernel
def train_with_equal_groups(params, state, group_size, n_updates, n_visits, outcomes, lo, hi):
    """Train the learners in rows lo..hi.

    `n_visits`, [B, P], starts as zeros and counts the visits. `outcomes`, [B, P, V], receives those of the first V.
    """
    for row in range(lo, hi):
        for _ in range(n_updates):
            for slot in range(state.prompt.shape[1]):
                prompt = state.prompt[row, slot]
                n_correct = sample_rollouts(state, row, slot, group_size)
                if n_visits[row, prompt] < outcomes.shape[2]:
                    outcomes[row, prompt, n_visits[row, prompt]] = n_correct
                n_visits[row, prompt] += 1

            sample_tokens(state, row)
            update_learner(params, state, row)
            load_next_batch(params, state, row)


def simulate(params, n_visits, learners=LEARNERS_PER_EVALUATION, seed=0):
    """Return the outcomes of the prompts of several learners, [learners * P, V]."""
    state = allocate_learners(learners, N_PROMPTS, BATCH_SIZE)
    for row in range(learners):
        load_learner(state, row, sample_learner(np.random.default_rng([seed, row]), N_PROMPTS, TRAITS, params))
        start_training(params, state, row)

    n_passes = int(n_visits / 0.95) + 4  # each pass drops 57 of the 1,209 prompts
    n_updates = n_passes * (N_PROMPTS // BATCH_SIZE)
    visit_counts = np.zeros((learners, N_PROMPTS), np.int32)
    outcomes = np.full((learners, N_PROMPTS, n_visits), NO_VISIT, np.int32)
    train_with_equal_groups(params, state, GROUP_SIZE, n_updates, visit_counts, outcomes, 0, learners)
    return outcomes.reshape(-1, n_visits)


# Statistics


class PoolStatistics(NamedTuple):
    """The statistics of some outcomes. NaN marks one for which there are no data."""

    transitions: Array  # [9]  the probability that the next group has both outcomes, given k of 8 correct now
    gains: Array  # [9]  how much the success rate rises, by the bin of its initial value
    bin_sizes: Array  # [9]  the prompts in each bin
    correlations: Array  # [4]  of outcomes that are LAGS visits apart
    mean_rates: Array  # [V]


def pool_statistics(outcomes, first_visits, last_visits):
    """Return the statistics of outcomes, with the gains between two ranges of visits."""
    was_visited = outcomes != NO_VISIT

    current = outcomes[:, :-1]
    following = outcomes[:, 1:]
    is_effective = (following > 0) & (following < GROUP_SIZE)
    transitions = [_mean(is_effective[(current == k) & was_visited[:, 1:]]) for k in range(GROUP_SIZE + 1)]

    is_complete = was_visited[:, first_visits].all(axis=1) & was_visited[:, last_visits].all(axis=1)
    initial_rates = outcomes[is_complete][:, first_visits].mean(axis=1) / GROUP_SIZE
    gains = outcomes[is_complete][:, last_visits].mean(axis=1) / GROUP_SIZE - initial_rates
    rate_bins = np.digitize(initial_rates, RATE_BIN_EDGES)

    return PoolStatistics(
        transitions=np.array(transitions),
        gains=np.array([_mean(gains[rate_bins == rate_bin]) for rate_bin in range(N_RATE_BINS)]),
        bin_sizes=np.bincount(rate_bins, minlength=N_RATE_BINS),
        correlations=np.array([_correlation(outcomes, lag) for lag in LAGS]),
        mean_rates=np.where(was_visited, outcomes, 0).sum(axis=0) / (GROUP_SIZE * was_visited.sum(axis=0)),
    )


def fitted_beta(outcomes):
    """Return the parameters, [2], of the Beta distribution with the rates' first two moments; NaN if they are equal."""
    k = outcomes[outcomes != NO_VISIT].astype(np.float64)
    mean = k.mean() / GROUP_SIZE
    mean_square = (k * (k - 1)).mean() / (GROUP_SIZE * (GROUP_SIZE - 1))
    if mean_square <= mean * mean:
        return np.full(2, np.nan)

    strength = mean * (1 - mean) / (mean_square - mean * mean) - 1
    return np.array([mean * strength, (1 - mean) * strength])


def _final_beta(outcomes):
    return fitted_beta(outcomes[:, N_VISITS - 3 : N_VISITS])


def _correlation(outcomes, lag):
    if outcomes.shape[1] <= lag:
        return float("nan")

    earlier = outcomes[:, :-lag]
    later = outcomes[:, lag:]
    has_both = (earlier != NO_VISIT) & (later != NO_VISIT)
    return float(np.corrcoef(earlier[has_both], later[has_both])[0, 1])


def _mean(values):
    return float(values.mean()) if values.size else float("nan")


# Fitting


def fit(outcomes, start=FITTED_PARAMS):
    """Return the constants with which simulated learners resemble these outcomes most."""
    real_moments = _moments(outcomes)
    weights = 1 / _sampling_errors(outcomes)

    def to_params(logarithms):
        return start._replace(**dict(zip(FITTED_FIELDS, np.exp(logarithms).tolist(), strict=True)))

    def loss(logarithms):
        simulated = simulate(to_params(logarithms), n_visits=outcomes.shape[1])
        return float(np.nansum(((_moments(simulated) - real_moments) * weights) ** 2))

    initial = np.log([getattr(start, field) for field in FITTED_FIELDS])
    simplex = np.vstack([initial, initial + INITIAL_SIMPLEX_SIZE * np.eye(len(initial))])
    options = {"initial_simplex": simplex, "maxfev": MAX_EVALUATIONS}
    return to_params(minimize(loss, initial, method="Nelder-Mead", options=options).x)


def _moments(outcomes):
    stats = pool_statistics(outcomes, *HALF_RUN_RANGES)
    has_lag = np.array(LAGS) < outcomes.shape[1]
    moments = [
        stats.transitions,
        stats.gains,
        fitted_beta(outcomes[:, :3]),
        fitted_beta(outcomes[:, -3:]),
        stats.correlations[has_lag],
        stats.mean_rates.mean(keepdims=True),
        stats.mean_rates[RISE_VISITS] - stats.mean_rates[:3].mean(),
    ]
    return np.concatenate(moments)


def _sampling_errors(outcomes):
    """Return the sampling error of each of the `_moments`."""
    stats = pool_statistics(outcomes, *HALF_RUN_RANGES)
    current = outcomes[:, :-1]
    n_groups = np.bincount(current[current != NO_VISIT], minlength=GROUP_SIZE + 1)
    n_lags = sum(lag < outcomes.shape[1] for lag in LAGS)

    errors = [
        np.sqrt(stats.transitions * (1 - stats.transitions) / n_groups),
        GAIN_STD / np.sqrt(stats.bin_sizes),
        np.full(4, BETA_ERROR),
        np.full(n_lags, CORRELATION_ERROR),
        [MEAN_RATE_ERROR],
        np.full(len(RISE_VISITS), RISE_ERROR),
    ]
    return np.concatenate(errors)


def reference_batch(params):
    """Return the mean signal and the share of effective rollouts with equal groups, over the whole run."""
    outcomes = simulate(params, N_VISITS)
    rates = outcomes[outcomes != NO_VISIT] / GROUP_SIZE

    signal = np.sqrt(rates * (1 - rates)).mean()
    effective = ((rates > 0) & (rates < 1)).mean()
    return float(signal), float(effective)


# Validation


class Check(NamedTuple):
    """One statistic of the real run beside that of the simulator."""

    real: Array
    simulated: Array
    limit: float  # by how much they may differ

    @property
    def error(self):
        """The largest difference."""
        return float(np.nanmax(np.abs(self.real - self.simulated)))


def compare_with_run(outcomes, params=FITTED_PARAMS, learners=24):
    """Return checks of the simulator, by name, against outcomes with at least 46 visits."""
    real = outcomes[:, :N_VISITS]
    simulated = simulate(params, N_VISITS, learners, seed=1)

    late_real = pool_statistics(real[:, N_FITTED_VISITS:], *HALF_RUN_RANGES)
    late_simulated = pool_statistics(simulated[:, N_FITTED_VISITS:], *HALF_RUN_RANGES)
    stats = pool_statistics(real, *FULL_RUN_RANGES)
    return {
        "transitions, visits 23 to 45": Check(late_real.transitions, late_simulated.transitions, limit=0.03),
        "gain by bin, visits 23 to 45": Check(late_real.gains, late_simulated.gains, limit=0.04),
        **_check_all_visits(simulated, stats.transitions, stats.gains, _final_beta(real), stats.correlations),
    }


def compare_with_full_run(params=FITTED_PARAMS, learners=24):
    """Return checks of the simulator, by name, against the statistics of all 1,209 prompts."""
    simulated = simulate(params, N_VISITS, learners, seed=1)
    return _check_all_visits(simulated, FULL_TRANSITIONS, FULL_GAINS, FULL_BETA, FULL_CORRELATIONS)


def _check_all_visits(simulated, transitions, gains, final_beta, correlations):
    stats = pool_statistics(simulated, *FULL_RUN_RANGES)
    return {
        "transitions, all visits": Check(transitions, stats.transitions, limit=0.03),
        "gain by bin": Check(gains, stats.gains, limit=0.04),
        "Beta of the last visits": Check(final_beta, _final_beta(simulated), limit=0.05),
        "correlations at lags": Check(correlations, stats.correlations, limit=0.02),
    }


def main():
    run = read_real_run()
    params = fit(run.correct[tuning_half(run)][:, :N_FITTED_VISITS])
    signal, effective = reference_batch(params)

    print(f"FITTED_PARAMS = {params}")
    print(f"REFERENCE_SIGNAL = {signal:.3f}")
    print(f"REFERENCE_EFFECTIVE = {effective:.3f}")
    for name, check in compare_with_run(run.correct[~tuning_half(run)], params).items():
        print(f"{name:30} within {check.error:.3f} (limit {check.limit:.2f})")


if __name__ == "__main__":
    main()
