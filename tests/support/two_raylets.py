"""A Ray cluster on this machine, of two nodes with one CPU each."""

import re
from pathlib import Path

from tests.support.waiting import HUNG

NODE_RESOURCES = {"num_cpus": 1, "object_store_memory": 100_000_000}


def two_raylets(tries=3):
    """Start the cluster. Ray gives a raylet 30 seconds to start, which a busy machine may miss, so this retries."""
    from ray.cluster_utils import Cluster

    cluster = None
    try:
        cluster = Cluster(initialize_head=True, head_node_args=NODE_RESOURCES | {"include_dashboard": False})
        cluster.add_node(**NODE_RESOURCES)
        cluster.wait_for_nodes(timeout=HUNG)
    except Exception:
        if cluster is not None:
            cluster.shutdown()
        if tries > 1:
            return two_raylets(tries - 1)
        raise
    return cluster


def raylet_of(node):
    """Return the process id of a node's raylet."""
    return node.all_processes["raylet"][0].process.pid


def workers_of(cluster, title):
    """Return the process ids of the cluster's workers whose task or actor has `title` in its name."""
    raylets = [raylet_of(node) for node in cluster.list_all_nodes()]

    workers = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            parent = int(re.search(r"PPid:\s+(\d+)", (process / "status").read_text())[1])
            if parent in raylets and re.match(rf"ray::\S*{title}", (process / "cmdline").read_text()):
                workers.append(int(process.name))
        except OSError, TypeError:
            continue  # the process has ended
    return workers
