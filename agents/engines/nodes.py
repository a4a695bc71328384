"""Checks of a Ray cluster's nodes: they must have the driver's code, and enough free resources."""

import socket
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.config.code import changed_parts, code_of
from allocenv.core import Problem
from allocenv.utils.code.edited_modules import edited_modules
from allocenv.utils.code.provenance import code_fingerprint
from allocenv.utils.code.source_files import LIBRARY, imported_files, top_level
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import ArgumentError
from allocenv.utils.processes.pickling import refuse_edited

QUIET_SECONDS = 3.0  # a shorter wait for resources is not announced


class CodeCheck:
    """Fingerprints of allocenv and of the user's modules that this process has imported, to compare with other nodes.

    A node may lack a module, since it cannot run that unnoticed. Installed packages count if they define a problem.

    Args:
        config: a config, whose named modules count even if they are installed, and must be on every node.
    """

    def __init__(self, config: RunConfig | None = None) -> None:
        refuse_edited(edited_modules())

        named_modules = {part.partition(":")[0] for part in code_of(config) if ":" in part} if config else set()
        self.packages = set(map(top_level, [*named_modules, *_modules_of_subclasses(Problem)])) - {LIBRARY}
        self.checksums = self._read_checksums(sys.modules.keys() - {"__main__", "__mp_main__"})
        self.required_modules = named_modules & self.checksums.keys()
        self.library = code_fingerprint()

    def validate_this_node(self) -> None:
        """In a worker, raise UserError if its code is not that of the driver."""
        if "" not in sys.path:
            sys.path.insert(0, "")  # as `import_object` would

        checksums = self._read_checksums(self.checksums)
        if code_fingerprint() != self.library:
            fault = "another version of allocenv, Python or a numerical package"
        elif missing := self.required_modules - checksums.keys():
            fault = f"no module {min(missing)}"
        elif changed := checksums.keys() & changed_parts(self.checksums, checksums):
            fault = f"another copy of {', '.join(sorted(changed))}"
        else:
            return
        raise ArgumentError(f"`engine='ray'`: expected the same code on all nodes; {socket.gethostname()} has {fault}.")

    def validate_all_nodes(self) -> None:
        """In the driver, run `validate_this_node` on each node that can take work."""
        import ray  # Ray is optional
        from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

        nodes = {node["NodeID"] for node in ray.nodes() if node["Alive"] and "CPU" in node["Resources"]}
        replies = []
        for node in nodes:
            on_node = ray.remote(num_cpus=0, scheduling_strategy=NodeAffinitySchedulingStrategy(node, soft=True))
            replies.append(on_node(lambda: self.validate_this_node()).remote())

        ray.get(replies)

    def _read_checksums(self, modules: Iterable[str]) -> dict[str, str]:
        return {name: file.checksum for name, file in imported_files(modules, self.packages).items()}


def reserve_cpus(n_cpus: int, purpose: str, count_fn: Callable[[int], int] = lambda room: 1) -> Any:
    """Wait until the cluster has room for a process, and return a placement group of Ray. Announce a long wait.

    Args:
        n_cpus: what each process needs.
        purpose: what a process is for, such as "a trial".
        count_fn: the number of processes to reserve, given the number for which there is room.
    """
    import ray

    room = int(ray.cluster_resources().get("CPU", 0)) // n_cpus
    while True:
        # A pending placement group makes an autoscaler add nodes.
        group = ray.util.placement_group(count_fn(room) * [{"CPU": n_cpus}])
        try:
            while not (is_ready := group.wait(QUIET_SECONDS)) and group.bundle_count == 1:
                warn_once(f"Waiting for {n_cpus} free CPU for {purpose}. Add a node, or stop with Ctrl-C.")
        except KeyboardInterrupt:
            ray.util.remove_placement_group(group)
            raise
        if is_ready:
            return group

        # Other jobs hold some of the CPUs, or a node has just died.
        ray.util.remove_placement_group(group)
        room = min(int(ray.available_resources().get("CPU", 0)) // n_cpus, group.bundle_count - 1)


def _modules_of_subclasses(base: type[object]) -> Iterator[str]:
    for subclass in base.__subclasses__():
        yield subclass.__module__
        yield from _modules_of_subclasses(subclass)
