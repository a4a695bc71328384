"""Checks of a Ray cluster's nodes: they must have the driver's code and data, and enough free resources."""

import os
import socket
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.engines.node_data import DataCheck, WorkerInput
from allocenv.agents.run_code import changed_parts, code_of
from allocenv.core import Problem
from allocenv.utils.code.edited_modules import edited_modules
from allocenv.utils.code.provenance import code_fingerprint
from allocenv.utils.code.source_files import LIBRARY, imported_files, top_level
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import ArgumentError, InputError, UserError
from allocenv.utils.files.paths import MissingData
from allocenv.utils.processes.pickling import refuse_edited, sendable_errors

QUIET_SECONDS = 3.0  # a shorter wait for resources is not announced

_NOT_FOUND = (FileNotFoundError, ModuleNotFoundError)


class NodeCheck:
    """What a worker must share with the driver: its working folder, its code and its data.

    Args:
        inputs: what the workers read from their own disks.
        shared_entry: a new file or folder in a folder that all nodes must share. An older one could be a copy.
    """

    def __init__(self, inputs: Sequence[WorkerInput] = (), shared_entry: Path | None = None) -> None:
        self.working_folder = Path.cwd()
        self.shared_entry = shared_entry
        self.code = CodeCheck([entry for entry in inputs if isinstance(entry, RunConfig)])
        self.data = DataCheck(inputs)

    def admit_this_worker(self) -> None:
        """In a worker, enter the driver's working folder. Raise UserError if this node differs from the driver."""
        with suppress(OSError):  # absolute paths work without it
            os.chdir(self.working_folder)
        node = socket.gethostname()

        if fault := self.code.fault_of_this_node():
            raise ArgumentError(f"`engine='ray'`: expected the same code on all nodes; {node} has {fault}.")
        if fault := self.data.fault_of_this_node():
            raise ArgumentError(f"`engine='ray'`: expected the same data on all nodes; {node} has {fault}.")

        if self.shared_entry is not None and not self.shared_entry.exists():
            out = self.working_folder / self.shared_entry.parent
            raise ArgumentError(f"`out`: expected a folder on all nodes; {node} does not share {out}.")

    def validate_all_nodes(self) -> None:
        """In the driver, admit a worker on each node that can take work, so that a refusal comes before any work."""
        import ray  # Ray is optional
        from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

        nodes = {node["NodeID"] for node in ray.nodes() if node["Alive"] and "CPU" in node["Resources"]}
        replies = []
        for node in nodes:
            on_node = ray.remote(num_cpus=0, scheduling_strategy=NodeAffinitySchedulingStrategy(node, soft=True))
            replies.append(on_node(_admit).remote(self))

        ray.get(replies)


class CodeCheck:
    """Fingerprints of allocenv and of the user's modules that this process has imported, to compare with other nodes.

    A node may lack a module, since it cannot run that unnoticed. Installed packages count if they define a problem.

    Args:
        configs: configs, whose named modules count even if they are installed, and must be on every node.
    """

    def __init__(self, configs: Sequence[RunConfig]) -> None:
        refuse_edited(edited_modules())

        named_modules = {part.partition(":")[0] for config in configs for part in code_of(config) if ":" in part}
        self.packages = set(map(top_level, [*named_modules, *_modules_of_subclasses(Problem)])) - {LIBRARY}
        self.checksums = self._read_checksums(sys.modules.keys() - {"__main__", "__mp_main__"})
        self.required_modules = named_modules & self.checksums.keys()
        self.library = code_fingerprint()

    def fault_of_this_node(self) -> str:
        """In a worker, return what this node has in place of the driver's code; empty if it has the same."""
        if "" not in sys.path:
            sys.path.insert(0, "")  # as `import_object` would

        checksums = self._read_checksums(self.checksums)
        if code_fingerprint() != self.library:
            return "another version of allocenv, Python or a numerical package"
        if missing := self.required_modules - checksums.keys():
            return f"no module {min(missing)}"
        if changed := checksums.keys() & changed_parts(self.checksums, checksums):
            return f"another copy of {', '.join(sorted(changed))}"
        return ""

    def _read_checksums(self, modules: Iterable[str]) -> dict[str, str]:
        return {name: file.checksum for name, file in imported_files(modules, self.packages).items()}


@contextmanager
def errors_of_this_node() -> Iterator[None]:
    """In a worker, let errors reach the driver. One about a file or a module also names the node."""
    with sendable_errors():
        try:
            yield
        except Exception as error:
            message = f"On the node {socket.gethostname()}: {error}"
            if isinstance(error, InputError | MissingData):
                error.args = (message,)
            elif isinstance(error, _NOT_FOUND) or (
                isinstance(error, UserError) and isinstance(error.__context__, _NOT_FOUND)
            ):
                raise UserError(message) from error
            raise


def reserve_cpus(n_cpus: int, purpose: str, count_fn: Callable[[int], int] = lambda room: 1) -> Any:
    """Wait until the cluster has room for a process, and return a placement group of Ray. Announce a long wait.

    Args:
        n_cpus: what each process needs.
        purpose: what a process is for, such as "a shard".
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


def _admit(node_check: NodeCheck) -> None:
    with errors_of_this_node():
        node_check.admit_this_worker()


def _modules_of_subclasses(base: type[object]) -> Iterator[str]:
    for subclass in base.__subclasses__():
        yield subclass.__module__
        yield from _modules_of_subclasses(subclass)
