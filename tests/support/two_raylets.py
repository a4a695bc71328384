"""A Ray cluster of two raylets of one CPU each on this machine."""

import re
from pathlib import Path

from tests.support.waiting import HUNG


def two_raylets(tries=3):
    """Start the cluster; Ray gives a raylet 30 seconds to start, which a busy machine may miss, so try again."""
    from ray.cluster_utils import Cluster

    head = {"num_cpus": 1, "object_store_memory": 100_000_000, "include_dashboard": False}
    made = None
    try:
        made = Cluster(initialize_head=True, head_node_args=head)
        made.add_node(num_cpus=1, object_store_memory=100_000_000)
        made.wait_for_nodes(timeout=HUNG)
    except Exception:
        if made is not None:
            made.shutdown()
        if tries > 1:
            return two_raylets(tries - 1)
        raise
    return made


def raylet_of(node):
    """Return the process id of a node's raylet."""
    return node.all_processes["raylet"][0].process.pid


def workers_of(cluster, title):
    """Return the process ids of the cluster's workers whose title, that of their task or actor, contains `title`."""
    raylets = [raylet_of(node) for node in cluster.list_all_nodes()]
    workers = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            parent = int(re.search(r"PPid:\s+(\d+)", (process / "status").read_text())[1])
            if parent in raylets and re.match(rf"ray::\S*{title}", (process / "cmdline").read_text()):
                workers.append(int(process.name))
        except (OSError, TypeError):
            continue  # it has ended
    return workers
