"""Connection to a Ray cluster, an existing one or a new one on this machine, and its worker pool.

A job is sent once and prepared once per worker process; tasks are short texts. A task whose worker or machine dies is
repeated elsewhere: its result depends only on its name.
"""

import logging
import os
import pickle
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any, cast

from allocenv.evaluation.pool import Done, Job, Pool, Task, Ticket, Work, do_chunk
from allocenv.utils.errors import one_line
from allocenv.utils.provenance import code_fingerprint

OBJECT_STORE_BYTES = 200_000_000  # on this machine; only parameters, rows and weights are transferred


@contextmanager
def connected(address: str | None = None, cpus: int | None = None) -> Iterator[Any]:
    """Connect to a Ray cluster and yield the module `ray`; reuse an existing connection and leave it open.

    Args:
        address: of a cluster, as `ray start --head` prints it; None: start a cluster on this machine.
        cpus: number of CPUs of a cluster started on this machine.

    Raises:
        ValueError: no cluster answers at the address.
    """
    os.environ.setdefault("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", "0")  # Ray leaves CUDA_VISIBLE_DEVICES alone
    import ray

    if ray.is_initialized():
        yield ray
        return
    if address is not None:
        _expect_answer(address)
    own = {} if address else {"num_cpus": cpus, "object_store_memory": OBJECT_STORE_BYTES, "include_dashboard": False}
    try:
        ray.init(address=address or "local", log_to_driver=False, logging_level=logging.ERROR, **own)
    except ConnectionError as error:
        hint = "one that asks for a token needs RAY_AUTH_MODE=token"
        raise ValueError(f"--address: no Ray cluster answers at {address} ({hint}): {error}") from None
    try:
        yield ray
    finally:
        ray.shutdown()


def _expect_answer(address: str) -> None:
    """Raise ValueError if nothing listens at `host:port`; Ray itself would retry for minutes."""
    host, _, port = address.rpartition(":")
    if not port.isdigit() or "//" in host:
        return  # `auto` or the address of a Ray client: left to Ray
    try:
        socket.create_connection((host, int(port)), timeout=10).close()
    except OSError as error:
        raise ValueError(f"--address: no Ray cluster answers at {address}: {error}") from None


RETRIES = 5  # per chunk whose worker died; a chunk that kills this many workers would kill them all


@contextmanager
def ray_pool(job: Job, address: str | None = None, cpus: int | None = None) -> Iterator[Pool]:
    """Open a pool of cluster workers, one per core; see `connected` for the arguments.

    Raises:
        ValueError: Ray is not available, a chunk's worker died too often, or the cluster runs other sources.
            Errors of the work itself are passed on.
    """
    with connected(address, cpus) as ray:
        try:
            yield _Cluster(ray, job)
        except ray.exceptions.RayTaskError as error:
            raise error.cause from None
        except ray.exceptions.RayError as error:
            raise ValueError(f"--engine ray: {one_line(str(error).strip().splitlines()[0])}") from None


class _Cluster:
    def __init__(self, ray: Any, job: Job) -> None:
        packed = ray.cloudpickle.dumps(job)  # it may hold a user's function
        self._ray, self._key = ray, blake2b(packed, digest_size=16).hexdigest()
        self._job = [ray.put(packed)]  # in a list, so that workers fetch it on demand instead of with every chunk
        self._do = ray.remote(num_cpus=1, max_retries=RETRIES)(_do)
        for _ in range(self.workers):
            self.submit(())  # starts the preparation in parallel with the caller's

    @property
    def workers(self) -> int:
        return max(1, int(self._ray.cluster_resources().get("CPU", 1)))

    def submit(self, tasks: Sequence[Task]) -> Ticket:
        return self._do.remote(self._job, self._key, code_fingerprint(), list(tasks))

    def ended(self, tickets: Sequence[Ticket]) -> Sequence[Ticket]:
        self._ray.wait(tickets, num_returns=1)
        return cast("list[Ticket]", self._ray.wait(tickets, num_returns=len(tickets), timeout=0)[0])

    def result(self, ticket: Ticket) -> Done:
        return cast("Done", self._ray.get(ticket))


_prepared: tuple[str, Work] | None = None  # in a worker: the key of its job, and the work


def _do(job: Sequence[Any], key: str, code: str, tasks: Sequence[Task]) -> Done:
    """Run tasks in a worker; prepare the job first if it is new."""
    global _prepared
    if _prepared is None or _prepared[0] != key:
        import ray

        if code_fingerprint() != code:
            where = ray.util.get_node_ip_address()
            raise ValueError(f"--engine ray: expected the same allocenv on all machines; {where} has another version.")
        described: Job = pickle.loads(ray.get(job[0]))
        _prepared = None  # free the previous job first
        _prepared = key, described.prepare()
    return do_chunk(_prepared[1], tasks)
