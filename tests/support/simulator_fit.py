"""Fit of the learner simulator to half of a real run's prompts and visits, and its comparison with all others.

    PYTHONPATH=. python -m tests.support.simulator_fit

prints the constants of `allocenv/problems/budget/simulator.py`. They are fitted by the method of simulated
moments: figures of made-up learners under equal groups of 8, each weighed by its sampling error. Three choices of form
were made with all visits in view: that sharpening acts on positive logits only, that slips exist, and about how long
the early pace lasts (where the search begins).
"""

from typing import NamedTuple

import numpy as np
from scipy.optimize import minimize

from allocenv.jit import kernel
from allocenv.problems.budget.readers import ABSENT, GROUP, read_real_run, tuning_half
from allocenv.problems.budget.simulator import (
    REAL_RUN,
    Traits,
    count_tokens,
    draw_learner,
    empty_learners,
    next_batch,
    reset,
    roll,
    update,
)

PROMPTS, BATCH = 1209, 128  # of the real run
FIRST_HALF, WHOLE = 23, 46  # visits
EARLY_GAINS = slice(0, 5), slice(18, 23)  # visits between which gains are taken, in the half of the time
GAINS = slice(5, 10), slice(41, 46)  # in all of it
KIND = Traits(0.0, 60.0, False)  # what one prompt learns helps all, as the run shows; under equal groups the noise
# of the gradient says nothing
FITTED = (
    "first_wins",
    "first_losses",
    "pace",
    "early",
    "sharpening",
    "slips",
    "slope_spread",
    "early_steps",
    "slip_steps",
)
EVALUATIONS = 350
LEARNERS = 8  # made-up ones by evaluation
STEP = 0.15  # of the first simplex, in logarithms

# Figures of all 1,209 prompts of the real run, a third of which no file here holds
FULL_TRANSITIONS = (0.213, 0.601, 0.825, 0.928, 0.949, 0.915, 0.827, 0.611, 0.268)
FULL_GAINS = (0.008, 0.038, 0.137, 0.165, 0.235, 0.205, 0.131, 0.063, 0.024)
FULL_BETA, FULL_LAGS = (0.30, 0.34), (0.915, 0.909, 0.895, 0.853)

# Sampling errors of the figures of half the prompts (bootstrap over prompts)
ERROR_BETA, ERROR_LAG, ERROR_LEVEL, ERROR_RISE, SPREAD_GAIN = 0.03, 0.006, 0.015, 0.006, 0.18


@kernel
def learn_evenly(params, s, group, steps, met, out, lo, hi):
    """Let rows lo..hi learn from equal groups.

    Args:
        params, s: constants and state.
        group: rollouts of a prompt.
        steps: updates.
        met: [B, P] int32, zeros: becomes how often each prompt was met.
        out: [B, P, V] int32: becomes the correct ones at each of the first V visits.
        lo, hi: rows.
    """
    for b in range(lo, hi):
        for _ in range(steps):
            for j in range(s.prompt.shape[1]):
                i = s.prompt[b, j]
                k = roll(s, b, j, group)
                if met[b, i] < out.shape[2]:
                    out[b, i, met[b, i]] = k
                met[b, i] += 1
            count_tokens(s, b)
            update(params, s, b)
            next_batch(params, s, b)


LAGS = (1, 10, 20, 40)  # visits
EDGES = (0.0, 0.03, 0.08, 0.18, 0.34, 0.5, 0.65, 0.82, 0.92, 1.01)  # of the rate at the start, for gains
WIDTH = 5  # visits averaged for a gain


class Figures(NamedTuple):
    """Of a pool of prompts over some visits."""

    transitions: np.ndarray  # [9]  P(both outcomes in the next group | k of 8 correct now)
    gains: np.ndarray  # [9]  how much it has risen at the end
    members: np.ndarray  # [9]  prompts in the bin
    lags: np.ndarray  # [4]  correlation of counts so many visits apart; NaN: too few visits
    path: np.ndarray  # [V]  mean rate at each visit


def figures(correct, begin, end):
    """Figures of successes [P, V] of 8.

    Args:
        correct: ABSENT where there was no visit.
        begin, end: visits between which gains are taken.
    """
    now, after = correct[:, :-1], correct[:, 1:]
    both = (after > 0) & (after < GROUP)
    pairs = (now != ABSENT) & (after != ABSENT)
    found = [both[pairs & (now == k)] for k in range(GROUP + 1)]
    whole = (correct[:, begin] != ABSENT).all(axis=1) & (correct[:, end] != ABSENT).all(axis=1)
    start = correct[whole][:, begin].mean(axis=1) / GROUP
    gain = correct[whole][:, end].mean(axis=1) / GROUP - start
    bin_of = np.digitize(start, EDGES[1:-1])
    bins = range(len(EDGES) - 1)
    seen = correct != ABSENT
    return Figures(
        transitions=np.array([_mean(x) for x in found]),
        gains=np.array([_mean(gain[bin_of == x]) for x in bins]),
        members=np.bincount(bin_of, minlength=len(EDGES) - 1),
        lags=np.array([_correlation(correct, lag) for lag in LAGS]),
        path=np.where(seen, correct, 0).sum(axis=0) / (GROUP * seen.sum(axis=0)),
    )


def fitted_beta(correct):
    """The Beta [2] whose first two moments are those of the rates behind counts [P] of 8; NaN: they do not differ."""
    k = correct[correct != ABSENT].astype(np.float64)
    p, square = k.mean() / GROUP, (k * (k - 1)).mean() / (GROUP * (GROUP - 1))
    if square <= p * p:
        return np.full(2, np.nan)
    strength = p * (1 - p) / (square - p * p) - 1
    return np.array([p * strength, (1 - p) * strength])


def _correlation(correct, lag):
    """Of counts `lag` visits apart, over all pairs."""
    if correct.shape[1] <= lag:
        return float("nan")
    now, after = correct[:, :-lag], correct[:, lag:]
    pairs = (now != ABSENT) & (after != ABSENT)
    return float(np.corrcoef(now[pairs], after[pairs])[0, 1])


def _mean(x):
    return float(x.mean()) if x.size else float("nan")


class Bar(NamedTuple):
    """One kind of figure on prompts and visits that were not fitted."""

    real: np.ndarray
    simulated: np.ndarray
    limit: float  # by how much they may differ

    @property
    def error(self):
        """The largest difference."""
        return float(np.nanmax(np.abs(self.real - self.simulated)))


def simulate(params, visits, learners=LEARNERS, kind=KIND, seed=0):
    """Successes [learners x P, V] of 8 at each visit under equal groups, and the learners in the end."""
    s = empty_learners(learners, PROMPTS, BATCH)
    for b in range(learners):
        reset(params, s, b, draw_learner(np.random.default_rng([seed, b]), PROMPTS, kind, params))
    met = np.zeros((learners, PROMPTS), np.int32)
    out = np.full((learners, PROMPTS, visits), ABSENT, np.int32)
    passes = int(visits / 0.95) + 4  # 57 of 1,209 prompts are dropped in each pass
    learn_evenly(params, s, GROUP, passes * (PROMPTS // BATCH), met, out, 0, learners)
    return out.reshape(-1, visits), s


def fit(correct, start=REAL_RUN):
    """The constants under which made-up learners look like successes [P, V] of 8 over V visits."""
    visits = correct.shape[1]
    real, weights = _moments(correct), _weights(correct)

    def loss(x):
        made, _ = simulate(_params(x, start), visits)
        return float(np.nansum(((_moments(made) - real) * weights) ** 2))

    x0 = np.log([getattr(start, name) for name in FITTED])
    simplex = np.vstack([x0, x0 + STEP * np.eye(len(x0))])
    options = {"initial_simplex": simplex, "maxfev": EVALUATIONS}
    return _params(minimize(loss, x0, method="Nelder-Mead", options=options).x, start)


def judge(correct, params=REAL_RUN, learners=24):
    """How far the simulator is from successes [P, V] of 8 over at least 46 visits."""
    made, _ = simulate(params, WHOLE, learners, seed=1)
    return compare(correct, made)


def compare(correct, made):
    """Figures of successes [P, V] of 8 beside those of made-up ones [Q, W], both over at least 46 visits."""
    real, made = correct[:, :WHOLE], made[:, :WHOLE]
    one = figures(real, *GAINS)
    late, late_made = (figures(x[:, FIRST_HALF:], *EARLY_GAINS) for x in (real, made))
    return {
        "transitions, visits 23 to 45": Bar(late.transitions, late_made.transitions, 0.03),
        "gain by bin, visits 23 to 45": Bar(late.gains, late_made.gains, 0.04),
    } | _over_all_visits(one.transitions, one.gains, _late_beta(real), one.lags, made)


def judge_full(params=REAL_RUN, learners=24):
    """How far the simulator is from the figures of the whole real run."""
    made, _ = simulate(params, WHOLE, learners, seed=1)
    transitions, gains = np.array(FULL_TRANSITIONS), np.array(FULL_GAINS)
    return _over_all_visits(transitions, gains, np.array(FULL_BETA), np.array(FULL_LAGS), made)


def _over_all_visits(transitions, gains, beta, lags, made):
    """Figures of a real run over 46 visits beside those of made-up successes [Q, V] of 8."""
    other = figures(made, *GAINS)
    return {
        "transitions, all visits": Bar(transitions, other.transitions, 0.03),
        "gain by bin": Bar(gains, other.gains, 0.04),
        "Beta of the last visits": Bar(beta, _late_beta(made), 0.05),
        "correlations at lags": Bar(lags, other.lags, 0.02),
    }


def reference(params):
    """Mean signal and share of effective rollouts of learners under equal groups, over the run."""
    made, _ = simulate(params, WHOLE)
    share = made[made != ABSENT] / GROUP
    return float(np.sqrt(share * (1 - share)).mean()), float(((share > 0) & (share < 1)).mean())


def _moments(correct):
    f = figures(correct, *EARLY_GAINS)
    known = np.array(LAGS) < correct.shape[1]
    rise = f.path[[5, 10, 15, -1]] - f.path[:3].mean()
    betas = [fitted_beta(correct[:, :3]), fitted_beta(correct[:, -3:])]
    return np.concatenate([f.transitions, f.gains, *betas, f.lags[known], f.path.mean(keepdims=True), rise])


def _weights(correct):
    """1 / sampling error of each of the moments."""
    f = figures(correct, *EARLY_GAINS)
    groups = np.bincount(correct[:, :-1][correct[:, :-1] != ABSENT], minlength=GROUP + 1)
    chance = f.transitions * (1 - f.transitions)
    known = sum(lag < correct.shape[1] for lag in LAGS)
    return 1 / np.concatenate(
        [
            np.sqrt(chance / groups),
            SPREAD_GAIN / np.sqrt(f.members),
            np.full(4, ERROR_BETA),
            np.full(known, ERROR_LAG),
            [ERROR_LEVEL],
            np.full(4, ERROR_RISE),
        ]
    )


def _late_beta(correct):
    return fitted_beta(correct[:, WHOLE - 3 : WHOLE])


def _params(x, start):
    return start._replace(**dict(zip(FITTED, np.exp(x).tolist(), strict=True)))


def main():
    """Fit, and print what `params.py` holds."""
    run = read_real_run()
    params = fit(run.correct[tuning_half(run)][:, :FIRST_HALF])
    signal, effective = reference(params)
    print(f"REAL_RUN = {params}\nREFERENCE_SIGNAL = {signal:.3f}\nREFERENCE_EFFECTIVE = {effective:.3f}")
    for name, bar in judge(run.correct[~tuning_half(run)], params).items():
        print(f"{name:30} within {bar.error:.3f} (limit {bar.limit:.2f})")


if __name__ == "__main__":
    main()
