"""How much any agent could still gain over `signal_index` on rollout budgets, early and late in training.

python -m tests.benchmarks.budget_headroom [LEARNERS]     (about a minute of one core for 256)

Episodes: gain of the mean success rate. `look_ahead` knows as much as `signal_index`, but also weighs what the next
outcomes will tell (an index as Gittins defined it: the price of a rollout at which going on just pays). `oracle_signal`
knows every success rate.

One update: the signal of `signal_index` as a share of what no policy can exceed that knows the beliefs alone, if these
are right (rates are drawn from them). The bound prices rollouts instead of limiting them, which leaves one stopping
problem for each prompt (Lagrangian relaxation of weakly coupled problems; Hawkins, thesis, MIT, 2003).
"""

import sys

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.resource_state import UNPLACED
from allocenv.core.rollout import rollout
from allocenv.jit import inlined, kernel
from allocenv.problems.budget.instance_sets import Instance
from allocenv.problems.budget.model import legal
from allocenv.problems.budget.observation import posterior
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.simulator import draw_learner, draw_traits
from allocenv.problems.budget.solvers.registry import even, oracle_signal, signal_index

STAGES = {"first pass": 0, "second pass": 8, "7th pass": 48, "51st pass": 400}  # updates before the episode
MOST = 34  # rollouts of a prompt: the highest level, and its part of what is left at the end
HIGHEST = 0.5  # signal of a rollout


@inlined
def surplus(x, y, n, k, price, value):
    """Return what going on adds to the signal sqrt(k (n - k)) of a prompt if each further rollout has this price."""
    x, y = x - k, y - (n - k)  # before the outcomes of this update
    for right in range(k, MOST + 1):
        value[right] = np.sqrt(right * (MOST - right))
    for m in range(MOST - 1, n - 1, -1):
        for right in range(k, k + m - n + 1):
            chance = (x + right) / (x + y + m)
            more = chance * value[right + 1] + (1.0 - chance) * value[right] - price
            value[right] = more if m == n else max(more, np.sqrt(right * (m - right)))
    return value[k] - np.sqrt(k * (n - k))


@kernel
def raise_the_most_promising(e, known, actions, value):
    """Write the action of `look_ahead`; `known` [B, M, 3] keeps the index of prompts without new outcomes."""
    for b in range(len(actions)):
        best = 0.0
        for j in range(known.shape[1]):
            level = 0 if e.alloc.bin_of[b, j] == UNPLACED else e.alloc.variant_of[b, j] + 1
            if level >= e.alloc.demand.shape[2] or not legal(e, b, j, level):
                continue
            n, k, at = e.learner.rollouts[b, j], e.learner.correct[b, j], e.learner.steps[b]
            if known[b, j, 0] != at or known[b, j, 1] != n:
                x, y = posterior(e, b, j)
                low, high = 0.0, HIGHEST
                for _ in range(12):
                    middle = (low + high) / 2.0
                    if surplus(x, y, n, k, middle, value) > 0.0:
                        low = middle
                    else:
                        high = middle
                known[b, j, 0], known[b, j, 1], known[b, j, 2] = at, n, low
            if known[b, j, 2] > best:
                best = known[b, j, 2]
                actions[b, 0], actions[b, 1] = j, level


def look_ahead():
    """Return the policy, which raises the prompt with the largest index."""
    known, value = {}, np.empty(MOST + 1)

    def policy(batch: Batch):
        actions = even(batch)
        size = (batch.n, batch.problem.batch, 3)
        raise_the_most_promising(batch.state, known.setdefault(size, np.full(size, -1.0)), actions, value)
        return actions

    return policy


@kernel
def least_bound(x, y, budget, value):
    """Return the upper bound on the expected signal of `budget` rollouts under the beliefs Beta(x, y)."""
    best = np.inf
    for step in range(1, 101):
        price = HIGHEST * step / 100
        total = price * budget
        for j in range(len(x)):
            total += max(surplus(x[j], y[j], 0, 0, price, value), 0.0)
        best = min(best, total)
    return best / budget


def learners(count: int, warm: int) -> list[Instance]:
    """Draw learners of all kinds after `warm` updates with equal groups; the same ones at each stage."""
    drawn = (np.random.default_rng([500_002, i]) for i in range(count))
    return [Instance(draw_learner(rng, Budget().prompts, draw_traits(rng)), warm) for rng in drawn]


def gains(instances: list[Instance], policy) -> np.ndarray:
    return np.array([played.metrics["gain"] for played in rollout(Budget(), instances, policy)])


def share_of_the_bound(instances: list[Instance]) -> float:
    """Return the mean signal of `signal_index` in one update, over the mean upper bound."""
    problem, rng = Budget(updates=1), np.random.default_rng(0)
    batch = Batch(problem, len(instances))
    batch.load(instances)
    beliefs, prompts = batch.state.beliefs, batch.state.learner.prompt
    x = beliefs.prior[:, :1] + np.take_along_axis(beliefs.correct, prompts, 1)
    y = beliefs.prior[:, 1:] + np.take_along_axis(beliefs.wrong, prompts, 1)
    batch.state.learner.rate[:] = rng.beta(x, y)
    live = np.ones(batch.n, np.bool_)
    while live.any():
        live &= ~batch.step(signal_index(batch)).terminated
    bound = [least_bound(*row, problem.batch * problem.group, np.empty(MOST + 1)) for row in zip(x, y, strict=True)]
    return float(batch.state.learner.signal.mean() / np.mean(bound))


def main(count: int) -> None:
    print("gain in points of `signal_index`; more by the others, 95 % interval over learners; signal as share of bound")
    for stage, warm in STAGES.items():
        instances = learners(count, warm)
        base = gains(instances, signal_index)
        cells = [f"{stage:12}", f"signal_index {base.mean():.3f}"]
        for name, policy in {"even": even, "look_ahead": look_ahead(), "oracle_signal": oracle_signal}.items():
            more = gains(instances, policy) - base
            half = 1.96 * more.std(ddof=1) / count**0.5
            cells.append(f"{name} {more.mean() / base.mean():+.1%} ± {half / base.mean():.1%}")
        cells.append(f"share {share_of_the_bound(instances):.1%}")
        print("   ".join(cells), flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 128)
