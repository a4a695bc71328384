"""The ranks of a training as actors of a Ray cluster."""

import signal
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.engines.nodes import NodeCheck, errors_of_this_node, reserve_cpus
from allocenv.agents.shards.rank import Rank, rank_count
from allocenv.agents.shards.ranks import Ranks, RankWork, call_workers
from allocenv.agents.training.signals import handle_stop_signals
from allocenv.core import Problem
from allocenv.utils.processes.pickling import Parcel


@contextmanager
def ray_ranks(config: RunConfig, problem: Problem) -> Iterator[Ranks]:
    """Start a rank for each shard on the connected cluster, or as many as it has room for."""
    import ray  # Ray is optional
    from torch.distributed import TCPStore  # type: ignore[attr-defined]

    n_cpus = config.train.cores_per_process
    with handle_stop_signals(signal.default_int_handler):  # the wait may be endless, and there is nothing to save yet
        group = reserve_cpus(n_cpus, "a shard", partial(rank_count, config.train.shards))

    try:
        in_group = ray.util.scheduling_strategies.PlacementGroupSchedulingStrategy(group)
        actor_class = ray.remote(num_cpus=n_cpus, scheduling_strategy=in_group)(RankActor)
        node_check = NodeCheck([config])
        works = [RankWork(config, problem, index, group.bundle_count) for index in range(group.bundle_count)]
        submit_fns = [partial(_submit, actor_class.remote(Parcel(work).sealed(), node_check)) for work in works]
        ranks = partial(call_workers, submit_fns, config.train.shard_timeout, ray.exceptions.RayActorError)

        host = ray.util.get_node_ip_address()
        store = open_store(host)
        ranks(Rank.connect, partial(TCPStore, host, store.port), ray.util.get_node_ip_address)
        yield ranks
    finally:
        ray.util.remove_placement_group(group)  # removing the group kills the actors in it


def open_store(host: str) -> Any:
    """Return a `TCPStore` for the ranks to meet at. It asks for no token, so it listens at this IP address only."""
    from torch.distributed import TCPStore  # type: ignore[attr-defined]

    listener = socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    port = listener.getsockname()[1]
    return TCPStore(host, port, is_master=True, wait_for_workers=False, master_listen_fd=listener.detach())


class RankActor:
    """A worker that checks its node before it unpickles any of the user's code."""

    def __init__(self, work: Parcel[RankWork], node_check: NodeCheck) -> None:
        self.work = work
        self.pending_check: NodeCheck | None = node_check

    def run(self, call: Parcel[tuple[Any, ...]]) -> Any:
        """Pass a call to the `RankWork`. Outside a parcel, Ray would make its arrays read-only."""
        with errors_of_this_node():
            if self.pending_check is not None:
                self.pending_check.admit_this_worker()
                self.pending_check = None
            return self.work.open()(*call.open())


def _submit(actor: Any, *call: Any) -> Any:
    return actor.run.remote(Parcel(call)).future()
