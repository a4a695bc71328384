"""How much any agent could still gain over `signal_index` on rollout budgets, early and late in training.

python -m benchmarks.budget_headroom [LEARNERS]     (about a minute of one core for 256)

Over episodes, it compares the gain in the mean success rate. `look_ahead` knows as much as `signal_index`, but also
values what the next outcomes will reveal. Its index is Gittins': the price of a rollout at which continuing just pays.
`oracle_signal` knows every success rate.

For one update, it gives the signal of `signal_index` as a share of an upper bound. The bound holds for any policy that
knows only the beliefs, if the rates are sampled from these. It prices rollouts instead of limiting them, which leaves
one stopping problem per prompt (Lagrangian relaxation of weakly coupled problems; Hawkins, thesis, MIT, 2003).
"""

import sys

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.rollout import rollout
from allocenv.jit import inlined, kernel
from allocenv.problems.budget.beliefs import posterior
from allocenv.problems.budget.instances.sets import Instance
from allocenv.problems.budget.model import is_legal, next_level
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.simulator import sample_learner, sample_traits
from allocenv.problems.budget.solvers.index_policies import even, oracle_signal, signal_index

STAGES = {"first pass": 0, "second pass": 8, "7th pass": 48, "51st pass": 400}  # the updates before the episode
SEED = 500_002
MAX_ROLLOUTS = 34  # of a prompt: the highest level, plus its share of what is left at the end
MAX_SIGNAL = 0.5  # of one rollout
BISECTION_STEPS = 12
N_PRICES = 100

# The columns of the cache of indices. An index stays valid until its prompt has new outcomes.
CACHED_UPDATE = 0
CACHED_ROLLOUTS = 1
CACHED_INDEX = 2


@inlined
def surplus(alpha, beta, n, k, price, values):
    """Return what continuing adds to the signal sqrt(k (n - k)) of a group, if each further rollout has this price.

    The posterior Beta(alpha, beta) includes the k correct rollouts of n. `values` is scratch space, [MAX_ROLLOUTS + 1].
    """
    prior_alpha = alpha - k
    prior_beta = beta - (n - k)

    # Backward induction over the group's size. `values` is indexed by the number of correct rollouts.
    for correct in range(k, MAX_ROLLOUTS + 1):
        values[correct] = np.sqrt(correct * (MAX_ROLLOUTS - correct))
    for size in range(MAX_ROLLOUTS - 1, n - 1, -1):
        for correct in range(k, k + size - n + 1):
            rate = (prior_alpha + correct) / (prior_alpha + prior_beta + size)
            continuing = rate * values[correct + 1] + (1.0 - rate) * values[correct] - price
            stopping = np.sqrt(correct * (size - correct))
            values[correct] = continuing if size == n else max(continuing, stopping)

    return values[k] - np.sqrt(k * (n - k))


@inlined
def gittins_index(alpha, beta, n, k, values):
    """Return the highest price at which continuing has a surplus."""
    lower = 0.0
    upper = MAX_SIGNAL
    for _ in range(BISECTION_STEPS):
        price = (lower + upper) / 2.0
        if surplus(alpha, beta, n, k, price, values) > 0.0:
            lower = price
        else:
            upper = price
    return lower


@kernel
def raise_largest_index(state, cache, actions, values):
    """Write the actions of `look_ahead`, and keep the cache, [B, M, 3], up to date."""
    learner = state.learner
    for row in range(len(actions)):
        best_index = 0.0

        for slot in range(cache.shape[1]):
            level = next_level(state.alloc, row, slot)
            if level >= state.alloc.demand.shape[2] or not is_legal(state, row, slot, level):
                continue

            cached = cache[row, slot]
            n_rollouts = learner.rollouts[row, slot]
            if cached[CACHED_UPDATE] != learner.n_updates[row] or cached[CACHED_ROLLOUTS] != n_rollouts:
                alpha, beta = posterior(state.beliefs, learner, row, slot)
                cached[CACHED_UPDATE] = learner.n_updates[row]
                cached[CACHED_ROLLOUTS] = n_rollouts
                cached[CACHED_INDEX] = gittins_index(alpha, beta, n_rollouts, learner.correct[row, slot], values)

            if cached[CACHED_INDEX] > best_index:
                best_index = cached[CACHED_INDEX]
                actions[row, 0] = slot
                actions[row, 1] = level


def look_ahead(n_rows: int):
    """Return a policy for one batch of episodes, which raises the prompt with the largest Gittins index."""
    cache = np.full((n_rows, Budget().batch, 3), -1.0)
    values = np.empty(MAX_ROLLOUTS + 1)

    def policy(batch: Batch[Budget]):
        actions = even(batch)
        raise_largest_index(batch.state, cache, actions, values)
        return actions

    return policy


@kernel
def signal_bound(alphas, betas, budget, values):
    """Return an upper bound on the expected signal of `budget` rollouts under the beliefs Beta(alphas, betas), [M]."""
    lowest = np.inf
    for i in range(1, N_PRICES + 1):
        price = MAX_SIGNAL * i / N_PRICES
        bound = price * budget
        for slot in range(len(alphas)):
            bound += max(surplus(alphas[slot], betas[slot], 0, 0, price, values), 0.0)
        lowest = min(lowest, bound)
    return lowest / budget


def make_instances(n_learners: int, warm_up_updates: int) -> list[Instance]:
    """Return learners of all kinds. They are the same ones at each stage."""
    instances = []
    for index in range(n_learners):
        rng = np.random.default_rng([SEED, index])
        instances.append(Instance(sample_learner(rng, Budget().prompts, sample_traits(rng)), warm_up_updates))
    return instances


def gains(instances: list[Instance], policy) -> np.ndarray:
    return np.array([episode.metrics["gain"] for episode in rollout(Budget(), instances, policy)])


def share_of_bound(instances: list[Instance]) -> float:
    """Return the mean signal of `signal_index` in one update, divided by the mean upper bound."""
    problem = Budget(updates=1)
    batch = Batch(problem, len(instances))
    batch.load(instances)

    beliefs = batch.state.beliefs
    learner = batch.state.learner
    alphas = beliefs.prior[:, :1] + np.take_along_axis(beliefs.correct, learner.prompt, 1)
    betas = beliefs.prior[:, 1:] + np.take_along_axis(beliefs.wrong, learner.prompt, 1)
    learner.rate[:] = np.random.default_rng(0).beta(alphas, betas)

    running = np.ones(batch.n, np.bool_)
    while running.any():
        running &= ~batch.step(signal_index(batch)).terminated

    values = np.empty(MAX_ROLLOUTS + 1)
    bounds = [signal_bound(alphas[row], betas[row], problem.batch * problem.group, values) for row in range(batch.n)]
    return float(learner.signal.mean() / np.mean(bounds))


def main(n_learners: int) -> None:
    print("gain of `signal_index` in points; relative gain of the others, with 95 % interval; signal as share of bound")
    for stage, warm_up_updates in STAGES.items():
        instances = make_instances(n_learners, warm_up_updates)
        baseline = gains(instances, signal_index)
        cells = [f"{stage:12}", f"signal_index {baseline.mean():.3f}"]

        policies = {"even": even, "look_ahead": look_ahead(n_learners), "oracle_signal": oracle_signal}
        for name, policy in policies.items():
            differences = gains(instances, policy) - baseline
            half_width = 1.96 * differences.std(ddof=1) / n_learners**0.5
            cells.append(f"{name} {differences.mean() / baseline.mean():+.1%} ± {half_width / baseline.mean():.1%}")

        cells.append(f"share {share_of_bound(instances):.1%}")
        print("   ".join(cells), flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 128)
