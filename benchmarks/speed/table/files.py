"""Generating, reading and planning files."""

import json
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow
import pyarrow.csv
import pyarrow.parquet

from allocenv.problems.budget.readers.history import read_history
from allocenv.problems.storage.readers.registry import read_trace
from allocenv.problems.task.instances.files import read_instance
from allocenv.problems.vm.readers.registry import read_cluster
from benchmarks.clusters.kubernetes_objects import cluster, node, pod
from benchmarks.speed.table.measuring import Cost, Timing, alone, calling, commands_repeated, measure, repeated

FACTORS = (1, 10)
PLAN_SECONDS = 0.5

#: Each problem's file ending, its options of `data generate` at the usual size, and its reader.
GENERATED = {
    "vm": (".json", {"machines": 280}, read_cluster),
    "storage": (".csv", {"requests": 20_000}, read_trace),
    "task": (".json", {"entities": 60, "tasks": 30}, read_instance),
    "missions": (".json", {"entities": 5, "tasks": 12}, None),  # read as `task` is
    "budget": (".csv", {"prompts": 2000}, read_history),
}
N_NODES = 100
PODS_PER_NODE = 20
N_LOGGED_PROMPTS = 512

#: The fastest reader that we know for each file ending.
PEERS: dict[str, tuple[str, Callable[[str], object]]] = {
    ".json": ("json.loads", lambda path: json.loads(Path(path).read_bytes())),
    ".csv": ("pyarrow", pyarrow.csv.read_csv),
    ".parquet": ("pyarrow", pyarrow.parquet.read_table),
}


def files() -> Iterator[Timing]:
    pyarrow.set_cpu_count(1)

    paths = {}
    for name, (ending, sizes, read) in GENERATED.items():
        paths[name] = [f"{name}{factor}{ending}" for factor in FACTORS]
        options = [" ".join(f"--{key} {size * factor}" for key, size in sizes.items()) for factor in FACTORS]
        lines = [f"data generate {name} --out {path} {size}" for path, size in zip(paths[name], options, strict=True)]

        yield Timing(f"data generate {name} {options[0]}", commands_repeated(lines))
        if read is not None:
            yield _reading(f"that {name} file", paths[name], read)

    dumps = [_write_dump(N_NODES * factor) for factor in FACTORS]
    logs = [_write_log(N_LOGGED_PROMPTS * factor) for factor in FACTORS]
    yield _reading(f"a Kubernetes dump of {N_NODES * PODS_PER_NODE:,} pods", dumps, read_cluster)
    yield _reading(f"a Parquet log of {N_LOGGED_PROMPTS} prompts", logs, read_history)

    yield _planning("plan vm", "vm", paths["vm"], PLAN_SECONDS)
    yield _planning("plan vm, the Kubernetes dump", "vm", dumps, PLAN_SECONDS)
    yield _planning("plan missions", "missions", paths["missions"], PLAN_SECONDS)
    yield _planning("plan storage", "storage", paths["storage"])
    yield _planning("plan budget", "budget", paths["budget"])


def _reading(name: str, paths: Sequence[str], read: Callable[[str], object]) -> Timing:
    peer_name, peer = PEERS[Path(paths[0]).suffix]
    costs = repeated([partial(measure, partial(read, path)) for path in paths])
    return Timing(f"read {name}", costs, peer_name, alone(*(calling(peer, path) for path in paths)))


def _planning(name: str, problem: str, paths: Sequence[str], seconds: float | None = None) -> Timing:
    limit = f"--seconds {seconds}" if seconds else ""
    costs = commands_repeated(f"plan {problem} --input {path} --out plan-{Path(path).stem} {limit}" for path in paths)
    return Timing(name, costs, "its time limit", [Cost(seconds)] * len(paths)) if seconds else Timing(name, costs)


def _write_dump(n_nodes: int) -> str:
    """Write what kubectl prints for a cluster that is about half full, and return the file's name."""
    rng = np.random.default_rng(0)
    nodes = [node(f"node-{index}", cpu="32", memory="128Gi") for index in range(n_nodes)]
    pods = [
        pod(f"app{index // 4}-{index}", f"node-{index % n_nodes}", f"{millicores}m", f"{4 * millicores}Mi")
        for index, millicores in enumerate(rng.choice([250, 500, 1000, 1500], n_nodes * PODS_PER_NODE))
    ]

    path = Path(f"dump{n_nodes}.json")
    path.write_text(json.dumps(cluster(*nodes, *pods), indent=4))
    return path.name


def _write_log(n_prompts: int) -> str:
    """Write a trainer's log of three epochs with eight rollouts per prompt, and return the file's name."""
    rng = np.random.default_rng(0)
    prompts = np.tile(np.repeat(np.arange(n_prompts), 8), 3)
    success_rates = rng.beta(0.6, 0.6, n_prompts)
    columns = {
        "step": np.arange(len(prompts)) // 1024,
        "prompt_id": [f"q{prompt}" for prompt in prompts],
        "reward": (rng.random(len(prompts)) < success_rates[prompts]).astype(float),
        "tokens": rng.integers(50, 4000, len(prompts)),
    }

    name = f"log{n_prompts}.parquet"
    pyarrow.parquet.write_table(pyarrow.table(columns), name)
    return name
