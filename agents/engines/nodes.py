"""Checks of a Ray cluster's nodes: they must have the driver's code, and enough free resources."""

import logging
import socket
import sys
from collections import Counter
from collections.abc import Iterable, Iterator

from allocenv.agents.config import RunConfig
from allocenv.agents.config.code import changed_parts, code_of
from allocenv.core import Problem
from allocenv.utils.errors import ArgumentError
from allocenv.utils.imported_sources import edited_modules
from allocenv.utils.pickling import refuse_edited
from allocenv.utils.provenance import code_fingerprint
from allocenv.utils.source_files import LIBRARY, imported_files, top_level

QUIET_SECONDS = 3.0  # a shorter wait for resources is not announced

_log = logging.getLogger(__name__)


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
        self._valid_nodes: set[str] = set()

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

    def validate_new_nodes(self) -> None:
        """In the driver, run `validate_this_node` on each node that can take work and has not passed it yet."""
        import ray  # which is optional
        from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

        nodes = {node["NodeID"] for node in ray.nodes() if node["Alive"] and node["Resources"].keys() & {"CPU", "GPU"}}
        replies = []
        for node in nodes - self._valid_nodes:
            on_node = ray.remote(num_cpus=0, scheduling_strategy=NodeAffinitySchedulingStrategy(node, soft=True))
            replies.append(on_node(lambda: self.validate_this_node()).remote())

        try:
            ray.get(replies)
        except ray.exceptions.RayTaskError as error:
            if isinstance(error.cause, ArgumentError):
                raise error.cause from None
            raise
        self._valid_nodes |= nodes

    def _read_checksums(self, modules: Iterable[str]) -> dict[str, str]:
        return {name: file.checksum for name, file in imported_files(modules, self.packages).items()}


def wait_for_resources(bundles: list[dict[str, float]], purpose: str) -> None:
    """Return once the cluster has room for processes that each need a bundle, such as `{"CPU": 1}`. Announce a wait."""
    import ray

    group = ray.util.placement_group(bundles)  # unlike polling, this makes an autoscaler add nodes
    try:
        if not group.wait(QUIET_SECONDS):
            needed = sum(map(Counter, bundles), Counter[str]())
            free = ray.available_resources()
            amounts = [f"{amount:g} {name} ({free.get(name, 0):g} free)" for name, amount in needed.items()]
            _log.warning("Waiting for %s for %s. Add a node, or stop with Ctrl-C.", " and ".join(amounts), purpose)

        while not group.wait(timeout_seconds=1):  # signals are handled between these calls
            pass
    finally:
        ray.util.remove_placement_group(group)


def _modules_of_subclasses(base: type[object]) -> Iterator[str]:
    for subclass in base.__subclasses__():
        yield subclass.__module__
        yield from _modules_of_subclasses(subclass)
