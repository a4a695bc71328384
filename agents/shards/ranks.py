"""The ranks of a training, as its main process sees them. `engines/ray_ranks.py` starts those on Ray."""

import logging
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_EXCEPTION, Future, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import ExitStack, contextmanager
from functools import cached_property, partial
from logging.handlers import BufferingHandler
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch

from allocenv.agents.config import RunConfig
from allocenv.agents.shards.rank import Rank, RankLostError, rank_count
from allocenv.core import Problem
from allocenv.problems.registry import registrations
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import ArgumentError
from allocenv.utils.processes.workers import Workers, allowed_processes

#: `ranks(function, *arguments)` calls `function(rank, *arguments)` on each `Rank` at once, and returns the results.
type Ranks = Callable[..., list[Any]]


@contextmanager
def local_ranks(config: RunConfig, problem: Problem, n_processes: int = 1) -> Iterator[Ranks]:
    """Start ranks on this machine. A single one stays in this process. Several meet in a file and use the loopback."""
    n_ranks = allowed_processes(rank_count(config.train.shards, n_processes))

    with ExitStack() as resources:
        if n_ranks == 1:
            rank = Rank(config, problem)
            for shard in rank.shards:
                resources.callback(shard.agent.close)
            yield lambda function, *arguments: [function(rank, *arguments)]
            return

        folder = Path(resources.enter_context(TemporaryDirectory(ignore_cleanup_errors=True)))
        workers = [Workers(RankWork(config, problem, index, n_ranks), n_workers=1) for index in range(n_ranks)]
        submit_fns = [resources.enter_context(worker).submit for worker in workers]

        ranks = partial(call_workers, submit_fns, config.train.shard_timeout, BrokenProcessPool)
        open_store = partial(torch.distributed.FileStore, str(folder / "store"), n_ranks)  # type: ignore[attr-defined]
        ranks(Rank.connect, open_store, lambda: "127.0.0.1")
        yield ranks


def call_workers(
    submit_fns: Sequence[Callable[..., Future[Any]]], timeout: float, death: type[Exception], *call: Any
) -> list[Any]:
    """Send a call to the `RankWork` of each worker, and return their results. An error leaves them unusable.

    Args:
        submit_fns: the function that sends it, for each worker.
        timeout: the seconds to wait for them.
        death: the error by which their engine says that a worker has died.
        call: a function of a rank, and its further arguments.
    """
    try:
        futures = [submit(*call) for submit in submit_fns]
        finished, unfinished = wait(futures, timeout, FIRST_EXCEPTION)  # after an error, the others would wait for ever
        replies = [future.result() for future in futures if future in finished]
    except death as error:
        raise RankLostError from error

    if unfinished:
        raise ArgumentError(
            f"A worker process of the training has not answered for {timeout:g} seconds. If an iteration does take "
            "that long, raise train.shard_timeout. To go on, repeat the command without `resume=False`."
        )

    for _, warnings in replies:
        for warning in warnings:
            warn_once(warning)
    return [result for result, _ in replies]


class RankWork:
    """The function of a worker. It returns each result with the warnings so far, which nobody would see on a node."""

    def __init__(self, config: RunConfig, problem: Problem, index: int, n_ranks: int) -> None:
        self.build_rank = partial(Rank, config, problem, index, n_ranks)
        self.registrations = registrations(type(problem))

    @cached_property
    def _rank(self) -> Rank:
        self._log = BufferingHandler(capacity=sys.maxsize)
        logging.getLogger("allocenv.agents").addHandler(self._log)
        for register in self.registrations:
            register()
        return self.build_rank()

    def __call__(self, function: Callable[..., Any], *arguments: Any) -> tuple[Any, list[str]]:
        result = function(self._rank, *arguments)
        return result, [record.getMessage() for record in self._log.buffer]
