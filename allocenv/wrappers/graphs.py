"""A problem's graph in Gymnasium: its space, and what `graph=True` adds to an environment."""

from collections.abc import Iterable, Iterator
from typing import Any

import numpy as np
from gymnasium import spaces
from gymnasium.vector import utils

from allocenv.core import Array, BoolArray, FloatArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import GRAPH, Graph
from allocenv.core.problem.graph_variants import observed_schema

ITEM_REWARDS = "item_rewards"  # the key of the reward's parts in `info`


class GraphSpace(spaces.Space[Graph]):
    """The graphs of `n_rows` episodes of a problem. It cannot be flattened.

    To a library that stacks observations in arrays, a graph is a single object. `as_graph` joins such an array.
    """

    def __init__(self, problem: Problem, n_rows: int = 1) -> None:
        super().__init__(shape=(), dtype=object)
        self.problem = problem
        self.schema = observed_schema(problem)
        self.n_rows = n_rows

    def __repr__(self) -> str:
        return f"GraphSpace({', '.join(self.schema.nodes)}; n_rows={self.n_rows})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, GraphSpace) and (other.schema, other.n_rows) == (self.schema, self.n_rows)

    @property
    def is_np_flattenable(self) -> bool:
        return False

    def sample(self, mask: None = None, probability: None = None) -> Graph:
        """Return the graph at the start of random episodes."""
        batch = Batch(self.problem, self.n_rows)
        batch.reset(int(self.np_random.integers(2**31)))
        return batch.graph()

    def contains(self, x: object) -> bool:
        return isinstance(x, Graph) and (x.schema, x.n_rows) == (self.schema, self.n_rows)


class GraphObserver:
    """The graph of an environment's batch, which is built once for both steps of a decision.

    Raises:
        UserError: the problem has no graph.
    """

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        self.space = GraphSpace(batch.problem)
        self._graph: Graph | None = None

    def extend_space(self, space: spaces.Dict) -> spaces.Dict:
        """Return the observation space of one row with the graph."""
        return spaces.Dict({**space.spaces, GRAPH: self.space})

    def observe(self) -> Graph:
        """Return the graph of the present states."""
        if self._graph is None:
            self._graph = self.batch.graph()
        return self._graph

    def discard(self) -> None:
        """Forget the graph, because a row changes."""
        self._graph = None

    def after_step(self, has_decided: BoolArray) -> FloatArray:
        """Take note that these rows, [B], have completed a decision. Return the parts of the rewards, [B, S + 1]."""
        item_rewards = self.no_item_rewards()
        if has_decided.any():
            item_rewards[has_decided] = self.batch.item_rewards()[has_decided]
            self.discard()
        return item_rewards

    def no_item_rewards(self) -> FloatArray:
        """Return the parts of rewards of zero, [B, S + 1]."""
        return np.zeros((self.batch.n, self.batch.problem.sizes.slots + 1), np.float32)


def as_graph(graphs: Graph | Iterable[Graph]) -> Graph:
    """Return a graph as it is, or join the graphs of single environments."""
    return graphs if isinstance(graphs, Graph) else Graph.concatenate(list(graphs))


def split_graph(graph: Graph) -> Array:
    """Return an array of objects with the graph of each row, [B]."""
    return np.array([graph.take([row]) for row in range(graph.n_rows)], object)


# With these, Gymnasium's own vector environments also give one graph of B rows.


@utils.batch_space.register(GraphSpace)
def _batch_space(space: GraphSpace, n: int = 1) -> GraphSpace:
    return GraphSpace(space.problem, n * space.n_rows)


@utils.concatenate.register(GraphSpace)
def _concatenate(space: GraphSpace, items: Iterable[Graph], out: Any) -> Graph:
    return as_graph(items)


@utils.iterate.register(GraphSpace)
def _iterate(space: GraphSpace, items: Graph) -> Iterator[Graph]:  # type: ignore[misc]
    return iter(split_graph(items))
