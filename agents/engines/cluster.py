"""Connecting to a Ray cluster (or starting one on this machine), and a worker pool that runs on it.

A job is sent once, and prepared once per worker process; its tasks are small. A task whose worker or machine
dies is repeated elsewhere, which is safe because its result depends on nothing else.
"""

import logging
import os
import pickle
import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from hashlib import blake2b
from types import ModuleType
from typing import TYPE_CHECKING, NamedTuple

from allocenv.agents.engines.nodes import NodeCheck, errors_of_this_node, reserve_cpus
from allocenv.utils.errors import ArgumentError, one_line
from allocenv.utils.processes.cores import usable_cores
from allocenv.utils.processes.pickling import Parcel
from allocenv.utils.processes.pool import ChunkResult, Job, Task, Work, WorkerPool, run_chunk

if TYPE_CHECKING:
    from ray import ObjectRef

OBJECT_STORE_BYTES = 200_000_000  # for a local cluster; only parameters, rows and weights are transferred
CONNECT_TIMEOUT_SECONDS = 10
MAX_RETRIES = 5  # per chunk; a chunk that kills this many workers would kill them all


class RemoteTracebackError(Exception):
    """The traceback of an error in another process, as text. Pickling loses it, so it is attached as the cause."""


@contextmanager
def ray_connection(address: str | None = None, cpus: int | None = None) -> Iterator[ModuleType]:
    """Connect to a Ray cluster, and yield the `ray` module. An existing connection is reused and left open.

    Args:
        address: the cluster's address, as `ray start --head` prints it. By default a cluster starts on this machine.
        cpus: the number of CPUs, if a local cluster is started.

    Raises:
        UserError: no cluster answers at the address, or Ray fails. A worker's error is raised as itself.
    """
    os.environ.setdefault("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", "0")  # so that Ray leaves CUDA_VISIBLE_DEVICES alone
    import ray

    was_connected = ray.is_initialized()
    if not was_connected:
        _connect(ray, address, cpus)

    try:
        yield ray
    except ray.exceptions.RayTaskError as error:
        raise error.cause from RemoteTracebackError(str(error))
    except ray.exceptions.RayError as error:
        first_line = str(error).strip().splitlines()[0]
        raise ArgumentError(f"`engine='ray'`: {one_line(first_line)}") from None
    finally:
        if not was_connected:
            ray.shutdown()


def _connect(ray: ModuleType, address: str | None, cpus: int | None) -> None:
    if address:
        _validate_reachable(address)
        local_options = {}
    else:
        local_options = {
            "num_cpus": cpus or usable_cores(),
            "object_store_memory": OBJECT_STORE_BYTES,
            "include_dashboard": False,
        }

    try:
        ray.init(address=address or "local", log_to_driver=False, logging_level=logging.ERROR, **local_options)
    except ConnectionError as error:
        raise ArgumentError(f"`address`: no Ray cluster answers at {address or 'this machine'}: {error}") from None


@contextmanager
def ray_pool(
    job: Job, node_check: NodeCheck, address: str | None = None, cpus: int | None = None
) -> Iterator[WorkerPool]:
    """Open a pool with one worker per CPU of a cluster. `ray_connection` describes `address` and `cpus`.

    Raises:
        UserError: the cluster is unavailable, a node has other code or data, or a chunk exceeded `MAX_RETRIES`.
            Exceptions raised by the tasks are propagated.
    """
    with ray_connection(address, cpus) as ray:
        ray.util.remove_placement_group(reserve_cpus(1, "a worker"))  # return once a CPU is free
        if node_check.shared_entry is not None:  # the workers will write there, so a refusal must come first
            node_check.validate_all_nodes()
        yield _RayPool(ray, job, node_check)


def _validate_reachable(address: str) -> None:
    """Raise UserError if nothing listens at `host:port`. Ray itself would retry for minutes."""
    host, _, port = address.rpartition(":")
    if not port.isdigit() or "//" in host:
        return  # `auto`, or the address of a Ray client

    try:
        socket.create_connection((host, int(port)), timeout=CONNECT_TIMEOUT_SECONDS).close()
    except OSError as error:
        raise ArgumentError(f"`address`: no Ray cluster answers at {address}: {error}") from None


class _JobHandle(NamedTuple):
    """A job in Ray's object store.

    Ray would fetch a bare reference among a call's arguments for every call. Inside this tuple it is fetched on demand.
    """

    pickled_job: "ObjectRef[bytes]"
    key: str  # a hash of the pickle
    node_check: NodeCheck


class _RayPool:
    """A pool of the workers of a Ray cluster."""

    def __init__(self, ray: ModuleType, job: Job, node_check: NodeCheck) -> None:
        self.ray = ray
        self.run_remotely = ray.remote(num_cpus=1, max_retries=MAX_RETRIES)(_run_in_worker)

        pickled_job = pickle.dumps(Parcel(job))
        key = blake2b(pickled_job, digest_size=16).hexdigest()
        self.handle = _JobHandle(ray.put(pickled_job), key, node_check)

        # Empty chunks make the workers prepare the job while the caller does the same.
        for _ in range(self.n_workers):
            self.submit([])

    @property
    def n_workers(self) -> int:
        return max(1, int(self.ray.cluster_resources().get("CPU", 1)))

    def submit(self, tasks: Sequence[Task]) -> Future[ChunkResult]:
        future: Future[ChunkResult] = self.run_remotely.remote(self.handle, list(tasks)).future()
        return future


_prepared_work: dict[str, Work] = {}  # per-worker cache: job key -> the prepared current job


def _run_in_worker(handle: _JobHandle, tasks: Sequence[Task]) -> ChunkResult:
    """Run tasks in a worker process. Prepare their job first, if it is new to this process."""
    import ray

    with errors_of_this_node():
        if handle.key not in _prepared_work:
            handle.node_check.admit_this_worker()
            _prepared_work.clear()  # frees the memory of the previous job
            job: Job = pickle.loads(ray.get(handle.pickled_job)).open()
            _prepared_work[handle.key] = job.prepare()

        return run_chunk(_prepared_work[handle.key], tasks)
