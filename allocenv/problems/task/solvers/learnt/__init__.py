"""Learned policy for batches, its evaluation on whole missions, and its weights with their files."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from safetensors import SafetensorError
from safetensors.numpy import load

from allocenv.core import Array, IntArray
from allocenv.core.batch import Batch
from allocenv.problems.task.mission import EVENTS, Mission
from allocenv.problems.task.model import State
from allocenv.problems.task.solvers.learnt.deciding import N_PRICES, N_WEIGHTS, SLOT_TIME, choose, play
from allocenv.problems.task.solvers.learnt.features import EXCESS, N_FEATURES, Scratch, empty_scratch
from allocenv.utils.errors import InputError

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task

SHIPPED = Path(str(files("allocenv.agents"))) / "pretrained"  # only files: problems do not import agents
PARTS = {"score": N_FEATURES, "prices": N_PRICES, "slot_time": len(SLOT_TIME)}
EARLIER = {"score": 26, "slot_time": 0}  # sizes in files from before some weights existed, which are zero there


class LinearPolicy:
    """Policy with one weight vector [N_WEIGHTS]."""

    def __init__(self, numbers: Array) -> None:
        self.numbers = np.ascontiguousarray(numbers[None], np.float64)
        self._batch: Batch | None = None
        self._scratch: Scratch | None = None

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row: [B, 2]."""
        problem: Task = batch.problem  # type: ignore[assignment]
        if self._scratch is None or self._batch is not batch:
            expect_teams(problem)
            problem.expect_entity_actions()
            self._batch, self._scratch = batch, empty_scratch(batch.n, problem.shape)
        actions = np.zeros((batch.n, 2), np.int32)
        state = batch.state
        choose(problem.rules, state.model, state.work, self._scratch, self.numbers, actions, 0, batch.n)
        return actions


def expect_teams(problem: "Task") -> None:
    """Raise ValueError if entities leave one by one: the learned policy sends whole teams."""
    if problem.rules.single:
        raise ValueError(f"Expected a problem whose teams leave together, got the preset {problem.preset!r}.")


def earned(problem: "Task", missions: Sequence[Mission], numbers: Array) -> Array:
    """Return the net value that each weight vector [P, N_WEIGHTS] earns on each mission: [P, missions].

    This supports only event-driven time. For missions in paper mode, run `LinearPolicy` on a batch.
    """
    expect_teams(problem)
    if problem.rules.stepping != EVENTS:
        raise ValueError(f"Expected mode 'fixed', got {problem.mode!r}.")
    held = replace(problem, action="entity", teacher_score=False).for_instances(missions)
    rows = len(numbers) * len(missions)
    state = held.allocate_state(rows)
    model: State = state.model
    for b in range(rows):
        held.reset_row(state, b, missions[b % len(missions)])
    nets = np.zeros(rows)
    which = np.repeat(np.arange(len(numbers)), len(missions))
    scratch = empty_scratch(rows, held.shape)
    play(held.rules, model, state.work, scratch, np.ascontiguousarray(numbers), which, nets, held.max_steps, 0, rows)
    return nets.reshape(len(numbers), len(missions))


def patience(amount: float = 0.3, haste: float = 0.0, slot_time: float = 0.0) -> Array:
    """Return weights [N_WEIGHTS] that equal the patience rule: accept a cost up to 1 + amount times the cover cost."""
    numbers = np.zeros(N_WEIGHTS)
    numbers[0], numbers[EXCESS], numbers[N_FEATURES] = amount, -1.0, haste
    numbers[N_FEATURES + N_PRICES] = slot_time
    return numbers


def as_parts(numbers: Array) -> dict[str, Array]:
    """Return the weights by name of their part."""
    ends = np.cumsum(list(PARTS.values()))[:-1]
    return {name: part.copy() for name, part in zip(PARTS, np.split(numbers, ends), strict=True)}


def from_parts(parts: Mapping[str, Array], file: str = "numbers") -> Array:
    """Return the weights [N_WEIGHTS]. Raises InputError if a part is missing, not finite or of the wrong size."""
    for name, size in EARLIER.items():
        part = np.asarray(parts.get(name, ()))
        if part.shape == (size,):
            parts = {**parts, name: np.pad(part, (0, PARTS[name] - size))}
    if sorted(parts) != sorted(PARTS):
        raise InputError(file, "tensors", sorted(parts), f"{', '.join(sorted(PARTS))}")
    for name, size in PARTS.items():
        if np.shape(parts[name]) != (size,):
            raise InputError(file, f"shape of {name}", np.shape(parts[name]), f"({size},)")
        if not np.isfinite(parts[name]).all():
            raise InputError(file, name, "a number that is not finite", "finite numbers")
    return np.concatenate([np.asarray(parts[name], np.float64) for name in PARTS])


def read_numbers(path: Path) -> Array:
    """Read weights from a safetensors file. Raises InputError."""
    if not path.is_file():
        raise InputError(str(path), "the file", None, "numbers of a learned policy (safetensors)")
    try:
        parts = load(path.read_bytes())
    except (SafetensorError, KeyError) as error:
        raise InputError(str(path), "the file", str(error), "safetensors") from None
    return from_parts(parts, str(path))


def shipped_file(preset: str) -> Path:
    """Return the file of a preset's weights."""
    return SHIPPED / f"task_{preset}_teams.safetensors"


def shipped(preset: str) -> Array:
    """Return the weights shipped for a preset. Raises InputError if there are none, as for routing presets."""
    return read_numbers(shipped_file(preset))


# Ranges for varied missions: factors on fleet and slots, tasks per slot, factor on needs and values.
FLEET, SLOTS, TASKS, NEEDS = (0.33, 2.0), (0.6, 2.4), (1.2, 24.0), (0.4, 4.0)
LARGEST_NEED = 0.45  # as a share of the fleet's abilities, as in the generators
LEAST = 0.05  # lowest unit of returns, as a share of the value of all tasks


@dataclass(frozen=True)
class TeamFitness:
    """Training task of the agent `evolution`: the weights of a problem's learned policy.

    `varied` is the share of missions with another number of entities, slots and tasks, and with larger or smaller
    needs, than the problem's own. They teach the policy to use the features pressure and load.
    """

    problem: "Task"
    missions: int = 24  # per generation
    varied: float = 0.0
    start_at: str = "patience"  # initial weights: those of the patience rule, or `shipped` for the preset's own
    patience: float = 0.3  # see `patience`
    haste: float = 0.0
    slot_time: float = 0.0  # above 0: teams with ever shorter reach are tried

    def __post_init__(self) -> None:
        expect_teams(self.problem)
        self.problem.expect_entity_actions()
        ends = {
            "missions": (1, 10_000),
            "varied": (0, 1),
            "patience": (0, 100),
            "haste": (0, 100),
            "slot_time": (0, 100),
        }
        for name, (low, high) in ends.items():
            if not low <= getattr(self, name) <= high:
                raise ValueError(f"Expected {name} from {low} to {high}, got {getattr(self, name)}.")
        if self.start_at not in ("patience", "shipped"):
            raise ValueError(f"Expected start_at to be 'patience' or 'shipped', got {self.start_at!r}.")

    def start(self) -> Array:
        """Return the initial weights: [N_WEIGHTS]."""
        if self.start_at == "shipped":
            return shipped(self.problem.preset)
        return patience(self.patience, self.haste, self.slot_time)

    def returns(self, numbers: Array, rng: np.random.Generator) -> Array:
        """Return the net values of the weight vectors on new missions, relative to the first vector: [P, missions]."""
        varied = round(self.varied * self.missions)
        drawn = [self.problem.sample_instance(rng) for _ in range(self.missions - varied)]
        drawn += [self.varied_mission(rng) for _ in range(varied)]
        nets = earned(self.problem, drawn, numbers)
        least = LEAST * np.array([mission.value.sum() for mission in drawn])
        shares: Array = nets / np.maximum(nets[0], least)
        return shares

    def varied_mission(self, rng: np.random.Generator) -> Mission:
        """Return a mission of the same kind with other sizes and another load."""
        shape = self.problem.shape
        fleet, slots, tasks, factor = (np.exp(rng.uniform(*np.log(ends))) for ends in (FLEET, SLOTS, TASKS, NEEDS))
        n_slots = max(round(slots * shape.slots), 1)
        sizes = {"n_entities": max(round(fleet * shape.entities), 1), "n_slots": n_slots}
        mission = replace(self.problem, **sizes, n_tasks=max(round(tasks * n_slots), 1)).sample_instance(rng)
        most = np.floor(LARGEST_NEED * mission.ability.sum(axis=0))
        need = np.maximum(np.minimum(np.rint(mission.need * factor), most), 1).astype(np.int32)
        value = mission.value * need.sum(axis=1) / mission.need.sum(axis=1)
        return replace(mission, need=need, value=value)

    def unflatten(self, numbers: Array) -> dict[str, Array]:
        return as_parts(numbers)

    def flatten(self, parts: Mapping[str, Any]) -> Array:
        return from_parts({name: np.asarray(part) for name, part in parts.items()})

    def policy(self, numbers: Array) -> LinearPolicy:
        return LinearPolicy(numbers)
