"""What the moves of an episode have cost so far, if `move_price` counts in the objective."""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray


class SearchPrice(float):
    """A `move_price` that only steers the search for a plan. The plan states its objective without it."""


class Payments(NamedTuple):
    """The moves of B episodes."""

    n_moves: Annotated[IntArray, "B"]  # those that have been paid for
    total_cost: Annotated[Array, "B"]  # the sum of their VMs' costs


class NoPayments(NamedTuple):
    """Stands for `Payments` where moves are free."""


def pay(payments: Payments, n_moves: IntArray, vm_cost: Array, vms: IntArray, lo: int, hi: int) -> None:
    """Add the cost of the chosen VM in each row that has made a move since the last call.

    Args:
        payments: the totals to update.
        n_moves: the migrations so far, [B].
        vm_cost: the cost of moving each VM, [B, M].
        vms: the VMs that the last step has chosen, [B].
        lo: the first row.
        hi: the end of the rows.
    """
    rows = lo + np.flatnonzero(n_moves[lo:hi] > payments.n_moves[lo:hi])
    payments.total_cost[rows] += vm_cost[rows, vms[rows]]
    payments.n_moves[rows] = n_moves[rows]
