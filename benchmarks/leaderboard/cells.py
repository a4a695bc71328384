"""The cells of the leaderboard: what the runs of one algorithm on one task depend on, and whether they still hold.

A cell is *stale* once its training task, its environment's version or its algorithm's settings, which include
the stop rule, have changed. Other changes are meant to leave results as they are, and
`python -m benchmarks.leaderboard.run FOLDER --probe` tests that.
"""

import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import allocenv
from allocenv.evaluation.suite.algorithms import FunctionAlgorithm
from allocenv.evaluation.suite.config_algorithms import ConfigAlgorithm, without_hidden_layers
from allocenv.evaluation.suite.entries import as_algorithm
from allocenv.evaluation.suite.files import LEADERBOARD_ARRAYS, LEADERBOARD_FILE, published_records
from allocenv.evaluation.suite.records import Record
from allocenv.evaluation.suite.task import Task
from allocenv.evaluation.suite.tasks import TASKS, VERSION, choose_tasks
from allocenv.problems.registry import make_problem
from allocenv.utils.code.provenance import machine
from allocenv.utils.code.source_files import file_fingerprint
from allocenv.utils.files.io import read_json_object, write_together
from allocenv.utils.validation import convert
from benchmarks.leaderboard.archives import to_npz

#: The published algorithms by name, as `allocenv.benchmark` takes them.
ALGORITHMS = {
    "two_stage": "two_stage",
    "linear_policy": "linear_policy",
    "maskable_ppo": "maskable_ppo",
    "cma_es": "cma_es",
    "single_file_ppo": "allocenv.examples.single_file_ppo:train",
    "random": "random",
}
N_SEEDS = 5

#: What more compute buys: these tasks are also published with a larger budget, each with a config for it.
LARGE_CONFIGS = {
    "vm-plain": "vm/plain_large",
    "missions-robots": "missions/robots_large",
    "missions-technicians": "missions/technicians_large",
    "missions-projects": "missions/projects_large",
}
LARGE_AGENT = "two_stage_large"
LARGE_LINEAR = "linear_policy_large"
#: The algorithms of that budget, as changes to those configs.
LARGE_ALGORITHMS = {LARGE_AGENT: {}, LARGE_LINEAR: without_hidden_layers(on_graph=True)}
LARGE_BUDGET = 8
N_LARGE_SEEDS = 3

TASKS_BY_NAME = {task.name: task for task in TASKS}
TRAINING_SETTINGS = ("n_envs", "learning_rate", "learning_rate_decay")  # the others change no weight


class Recipe(NamedTuple):
    """The arguments of `allocenv.benchmark` that make the runs of a cell."""

    source: str
    overrides: Mapping[str, Any]
    budget: int
    n_seeds: int

    @classmethod
    def of(cls, algorithm: str, task: str) -> Recipe:
        if algorithm in LARGE_ALGORITHMS:
            return cls(LARGE_CONFIGS[task], LARGE_ALGORITHMS[algorithm], LARGE_BUDGET, N_LARGE_SEEDS)
        return cls(ALGORITHMS[algorithm], {}, 1, N_SEEDS)

    def task(self, name: str) -> Task:
        """Return a task with this recipe's budget."""
        return next(task for task in choose_tasks(name, budget=self.budget) if task.name == name)


@dataclass(frozen=True)
class Cell:
    """Where the runs of an algorithm on a task come from."""

    algorithm: str
    task: str
    commit: str
    machine: str
    depends_on: dict[str, str]  # all settings, so that a changed default is noticed, and a new option changes nothing

    @classmethod
    def of_present(cls, algorithm: str, task: str, commit: str) -> Cell:
        """Return the cell of runs that this code has just carried out on this machine."""
        return cls(algorithm, task, commit, machine(), dependencies(algorithm, task))

    @property
    def changes(self) -> list[str]:
        """What has changed since its runs; empty unless it is stale."""
        present = dependencies(self.algorithm, self.task)
        return [name for name, value in self.depends_on.items() if present.get(name) != value]

    def holds(self, record: Record) -> bool:
        """Return whether a run belongs to this cell."""
        return (record.algorithm, record.task) == (self.algorithm, self.task)


@dataclass(frozen=True)
class Board:
    """The content of the package's `leaderboard.json` and `leaderboard.npz`."""

    version: int
    cells: list[Cell]
    records: list[Record]

    @classmethod
    def read(cls) -> Board:
        document = read_json_object(LEADERBOARD_FILE)
        cells = convert(document["cells"], list[Cell], str(LEADERBOARD_FILE))
        return cls(document["version"], cells, published_records())

    def write(self) -> None:
        write_together(self.files())

    def files(self) -> dict[Path, str | bytes]:
        """Return the content of both files."""
        records = []
        arrays = {}
        for record in self.records:
            records.append({name: value for name, value in record.summary_fields().items() if name != "scores"})
            arrays |= {record.array_name(track): each for track, each in record.instance_objectives.items()}

        document = {"version": self.version, "cells": [asdict(cell) for cell in self.cells], "records": records}
        return {LEADERBOARD_FILE: json.dumps(document, indent=1) + "\n", LEADERBOARD_ARRAYS: to_npz(arrays)}

    def to_run(self) -> dict[tuple[str, str], list[str]]:
        """Return the algorithm and the task of each cell that is stale or missing, with the reasons."""
        keys = [*product(ALGORITHMS, TASKS_BY_NAME), *product(LARGE_ALGORITHMS, LARGE_CONFIGS)]
        reasons = {key: ["no runs"] for key in keys}
        reasons |= {(cell.algorithm, cell.task): cell.changes for cell in self.cells}
        return {key: changes for key, changes in reasons.items() if changes}

    def with_runs(self, records: Sequence[Record], commit: str) -> Board:
        """Return the board with these new runs of one cell, in place of its earlier ones."""
        new_cell = Cell.of_present(records[0].algorithm, records[0].task, commit)

        cells = [cell for cell in self.cells if not cell.holds(records[0])]
        kept_records = [record for record in self.records if not new_cell.holds(record)]
        return Board(self.version, [*cells, new_cell], [*kept_records, *records])

    def refreshed(self) -> Board:
        """Return the board with the stale runs marked, and without those of other tasks."""
        cells = []
        records = []
        for cell in sorted(self.cells, key=lambda cell: (cell.algorithm, cell.task)):
            changes = cell.changes if cell.task in TASKS_BY_NAME else ["task"]
            if "task" not in changes:
                cells.append(cell)
                task_key = Recipe.of(cell.algorithm, cell.task).task(cell.task).key
                runs = filter(cell.holds, self.records)
                records += [replace(record, is_stale=bool(changes), task_key=task_key) for record in runs]
        return Board(VERSION, cells, records)


def fresh_seeds(commit: str, n_seeds: int) -> range:
    """Return seeds that count up from the commit's first four hex digits, so that none has played a part in tuning."""
    first_seed = int(commit[:4], 16)
    return range(first_seed, first_seed + n_seeds)


def run_cell(algorithm: str, task: str, seeds: Sequence[int], **options: Any) -> list[Record]:
    """Return the runs with these consecutive seeds, or exit if one fails. The options are `allocenv.benchmark`'s."""
    recipe = Recipe.of(algorithm, task)
    options = {"overrides": recipe.overrides, "budget": recipe.budget, **options}
    results = allocenv.benchmark({algorithm: recipe.source}, tasks=task, seed=seeds[0], seeds=len(seeds), **options)

    records = [record for record in results.records if record.algorithm == algorithm and record.seed in seeds]
    if any(record.errors for record in records):
        sys.exit(f"{algorithm} has failed on {task}, so its cell stays as it was.")
    return records


def dependencies(algorithm: str, task_name: str) -> dict[str, str]:
    """Return what a cell's objectives are meant to depend on."""
    recipe = Recipe.of(algorithm, task_name)
    task = recipe.task(task_name)
    return {
        "task": replace(task, params={}, naive="", rule="").key,
        "training": str(dict(task.params)),  # apart from the task, since older runs still have scores on the same scale
        "environment": task.environment,
        **_settings(recipe, task),
    }


def _settings(recipe: Recipe, task: Task) -> dict[str, str]:
    """Return the settings that change a config's actions, defaults included; or the hash of a function's code."""
    algorithm = as_algorithm(recipe.source, recipe.overrides)
    if isinstance(algorithm, FunctionAlgorithm):
        return {"code": str(file_fingerprint(algorithm.function))}
    if not isinstance(algorithm, ConfigAlgorithm):
        return {}

    config = algorithm.config(task, seed=0)
    entries = {key: getattr(config.train, key) for key in TRAINING_SETTINGS} | asdict(config.agent_params)
    entries["min_stop_probability"] = make_problem(task.problem, **task.params).min_stop_probability
    return {key: str(value) for key, value in sorted(entries.items())}
