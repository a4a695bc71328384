"""The CPU time of a training iteration on two Ray nodes on this machine, and in a single process.

    python -m benchmarks.ray_overhead vm missions

The engines take turns. Ray's time includes the driver, which learns, two env runners, and all of Ray's own processes.
"""

import os
import sys
import time
from contextlib import closing, suppress

import numpy as np
import psutil
import torch
from ray.cluster_utils import Cluster
from stable_baselines3.common.logger import Logger

from allocenv.agents.base import Trainable, build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.builders import ray_builder

N_ITERATIONS = 6
NODE_RESOURCES = {"num_cpus": 1, "object_store_memory": 200_000_000}


def children_seconds() -> dict[int, float]:
    """Return the CPU time of each process that descends from this one, by its id."""
    seconds = {}
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            seconds[process.pid] = times.user + times.system
    return seconds


def time_iteration(agent: Trainable) -> tuple[float, float, float]:
    """Return the seconds of one iteration: wall time, this process's CPU time, and that of its descendants."""
    before = children_seconds()
    start_wall = time.perf_counter()
    start_cpu = time.process_time()
    agent.run_iteration()

    wall = time.perf_counter() - start_wall
    cpu = time.process_time() - start_cpu
    return wall, cpu, sum(seconds - before.get(pid, 0.0) for pid, seconds in children_seconds().items())


def compare(name: str, address: str) -> None:
    """Print the mean times of a config's iterations on both engines, without the first, which starts the runners."""
    config = RunConfig.load(name)
    arguments = (config, config.make_problem(), Logger(folder=None, output_formats=[]))
    with (
        ray_builder(config, address, n_runners=2) as build_on_cluster,
        closing(build_agent(*arguments)) as local,
        closing(build_on_cluster(*arguments)) as on_ray,
    ):
        times = [(time_iteration(local), time_iteration(on_ray)) for _ in range(1 + N_ITERATIONS)]

    (local_wall, local_cpu, _), (ray_wall, driver_cpu, nodes_cpu) = np.mean(times[1:], axis=0)
    ray_cpu = driver_cpu + nodes_cpu
    print(
        f"{name}: local {local_cpu:.2f} CPU s, Ray {ray_cpu:.2f} (driver {driver_cpu:.2f}); "
        f"ratio {ray_cpu / local_cpu:.2f}, of wall times {ray_wall / local_wall:.2f}"
    )


if __name__ == "__main__":
    os.environ.setdefault("RAY_worker_niceness", "0")
    torch.set_num_threads(1)
    cluster = Cluster(initialize_head=True, head_node_args=NODE_RESOURCES | {"include_dashboard": False})
    try:
        cluster.add_node(**NODE_RESOURCES)
        for config_name in sys.argv[1:]:
            compare(config_name, cluster.address)
    finally:
        cluster.shutdown()
