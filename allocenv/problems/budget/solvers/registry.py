"""Index rules, which allocate one action at a time without learning, as policies and as solvers.

`allocator` is the `Allocator` of real trainers, which maximises the published value (`allocator_policy.py`).

`signal_index` uses what a rollout adds to the update instead. A group contributes its size times the deviation of its
rewards to the gradient (`learner.py`), so a rollout of a prompt is worth about E[sqrt(p (1-p))], however
many it has. The prompt with the largest index is raised one level at a time until the budget is spent.
`oracle_signal` is the same at the true rates: what no agent can know.
"""

import math

import numpy as np

from allocenv.core import FloatArray, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.resource_state import UNPLACED
from allocenv.core.rollout import PolicySolver, rollout
from allocenv.core.solver import SolverSpec
from allocenv.jit import kernel
from allocenv.problems.budget.model import legal
from allocenv.problems.budget.observation import posterior
from allocenv.problems.budget.solvers.allocator_policy import allocator_policy


def even(batch: Batch) -> IntArray:
    """Stop at once, which gives equal groups."""
    return np.tile(np.array(batch.problem.noop_action, np.int32), (batch.n, 1))


def signal_index(batch: Batch) -> IntArray:
    """Raise the prompt whose rollouts differ most under the posterior."""
    actions = even(batch)
    _raise_the_widest(batch.state, False, actions)
    return actions


def oracle_signal(batch: Batch) -> IntArray:
    """Raise the prompt whose rollouts differ most at the true rates."""
    actions = even(batch)
    _raise_the_widest(batch.state, True, actions)
    return actions


@kernel
def _raise_the_widest(e, oracle, actions):
    """Write the next level for the prompt with the largest E[sqrt(p (1-p))], in its pool or the one with most room."""
    batch, n_levels = e.learner.prompt.shape[1], e.alloc.demand.shape[2]
    for b in range(actions.shape[0]):
        best = 0.0
        for j in range(batch):
            x, y = posterior(e, b, j)
            # E[sqrt(p (1-p))] = B(x + 1/2, y + 1/2) / B(x, y)
            rises = math.lgamma(x + 0.5) - math.lgamma(x) + math.lgamma(y + 0.5) - math.lgamma(y)
            index = math.exp(rises) / (x + y)
            if oracle:
                index = math.sqrt(e.learner.rate[b, j] * (1.0 - e.learner.rate[b, j]))
            if index <= best:
                continue
            level = 0 if e.alloc.bin_of[b, j] == UNPLACED else e.alloc.variant_of[b, j] + 1
            most = -1
            for pool in range(e.alloc.n_bins[b]):
                room = e.alloc.capacity[b, 0, pool] - e.alloc.used[b, 0, pool]
                if level < n_levels and room > most and legal(e, b, j, pool * n_levels + level):
                    most, best = room, index
                    actions[b, 0], actions[b, 1] = j, pool * n_levels + level


def expert(problem: Problem, instance: Instance, steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return at most `steps` actions of `signal_index`, the best rule, and their rewards."""
    (played,) = rollout(problem, [instance], signal_index, steps)
    return played.actions, played.rewards


SOLVERS = {
    "even": SolverSpec(PolicySolver(lambda *_: even, "even"), "quick"),
    "allocator": SolverSpec(PolicySolver(lambda *_: allocator_policy, "allocator"), "quick"),
    "signal_index": SolverSpec(PolicySolver(lambda *_: signal_index, "signal_index"), "quick"),
    "oracle_signal": SolverSpec(PolicySolver(lambda *_: oracle_signal, "oracle_signal"), "none"),
}


def solvers_for(problem: Problem) -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem, by name."""
    return SOLVERS
