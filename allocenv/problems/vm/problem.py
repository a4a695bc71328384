"""VM rescheduling as a `Problem`: its parameters, and the glue between the modules of this package.

Instance sets, solvers and drawing are imported when they are used.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import numpy as np

from allocenv.core import (
    Array,
    BoolArray,
    FeatureNames,
    FloatArray,
    IntArray,
    Observation,
    Outcome,
    Problem,
    Sizes,
    resource_state,
)
from allocenv.problems.vm import model
from allocenv.problems.vm.cluster import MAX_COST, Cluster
from allocenv.problems.vm.objective import LEAST_MOVE, Objective, Rules, coefficients_of, compile_rules
from allocenv.problems.vm.pending import placeholder_mask
from allocenv.problems.vm.placement import Placement

if TYPE_CHECKING:
    from allocenv.problems.vm.render import View

MAX_MOVES = 1_000_000
TIE = 0.5  # maximum total price of moves, in least valuable chunks; below 1, so that it only breaks ties
MAX_PMS = 100_000  # of synthetic clusters


class Source(Protocol):
    """A source of clusters with a common schema (cells, resources), none larger than `limits`."""

    @property
    def example(self) -> Cluster:
        """A cluster with the schema of the source."""

    @property
    def limits(self) -> model.Dimensions:
        """Upper bounds of the array sizes of all clusters. `terms` is 0 because it depends on the objective."""

    def sample_instance(self, rng: np.random.Generator) -> Cluster: ...


@dataclass(frozen=True)
class Given:
    """A source that draws from a fixed set of clusters."""

    clusters: tuple[Cluster, ...]

    def __post_init__(self) -> None:
        schemas = {(c.n_cells, c.cell_resources, c.host_resources) for c in self.clusters}
        if len(schemas) != 1:
            raise ValueError(f"Expected clusters with the same cells and resources, got {sorted(schemas)}.")

    @property
    def example(self) -> Cluster:
        return self.clusters[0]

    @cached_property
    def limits(self) -> model.Dimensions:
        return model.Dimensions(
            *(max(sizes) for sizes in zip(*(model.dimensions_of(c) for c in self.clusters), strict=True))
        )

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        return self.clusters[int(rng.integers(len(self.clusters)))] if len(self.clusters) > 1 else self.example


class Episode(NamedTuple):
    """B clusters in the middle of an episode."""

    model: model.State
    seen: Any  # what the last observation has kept


@dataclass(frozen=True)
class VM(Problem[Episode, Cluster]):
    """VM rescheduling: at most `max_moves` migrations, so that free cores come in usable chunks.

    Action: (VM, machine * variants + variant): the VM migrates to that machine and NUMA node. The last slot with
        placement 0 stops the episode. An illegal migration does nothing, uses up a step and is penalised.

    Observation: slots are VMs, bins are machines, and a cell is a NUMA node. Amounts are in chunks of the objective's
        first term (16 cores by default) or shares of a capacity. The "left over" of a cell is its free amount modulo a
        chunk. The objective `pending` has other features: see `problem.feature_names`.

    Rewards: chunks gained (1: one chunk of the objective's most valuable term), minus `move_price` times the VM's cost.

    Start: a cluster drawn from `source`, with its current placement.

    End: terminated by the stop action, once the objective reaches `goal`, or after `max_moves` steps.

    Args:
        source: `calibrated` (synthetic, `n_pms` machines; other kinds: `MADE_UP` of `instances.py`), `t1` (churned real
            clusters), `medium`, `large` (real snapshots), a snapshot file, or a `Source`. For the objective `pending`:
            `calibrated` (synthetic clusters in which VMs wait), a snapshot file, or a `Source`.
        n_pms: number of machines of a synthetic cluster.
        max_moves: maximum number of migrations per episode.
        objective: the objective to minimise, such as `cpu:16`; see `objective.py`.
        goal: objective value at which the episode ends early.
        move_price: reward lost per migration and unit of the VM's cost, in chunks.

    Source: Ding et al., "VMR2L: Virtual Machines Rescheduling Using Reinforcement Learning in Data Centers",
    EuroSys 2025.
    """

    may_stop = True
    fully_observable = True
    has_snapshot = True

    minimises = "fragment rate"

    source: str | Source = "calibrated"
    n_pms: int = 40
    objective: str = "cpu:16"
    max_moves: int = 50
    goal: float | None = None
    move_price: float = 0.0

    def __post_init__(self) -> None:
        if not 1 <= self.max_moves <= MAX_MOVES:
            raise ValueError(f"Expected max_moves from 1 to {MAX_MOVES}, got {self.max_moves}.")
        if not 1 <= self.n_pms <= MAX_PMS:
            raise ValueError(f"Expected n_pms from 1 to {MAX_PMS}, got {self.n_pms}.")
        Objective.parse(self.objective)
        if self.goal is not None and not np.isfinite(self.goal):
            raise ValueError(f"Expected a finite goal, got {self.goal}.")
        if not 0 <= self.move_price <= MAX_COST:
            raise ValueError(f"Expected move_price from 0 to {MAX_COST:g}, got {self.move_price}.")

    @classmethod
    def on(cls, cluster: Cluster, **params: Any) -> "VM":
        """Return the problem of a single snapshot."""
        return cls(Given((cluster,)), **params)

    @cached_property
    def clusters(self) -> Source:
        """The source of the initial clusters."""
        if not isinstance(self.source, str):
            return self.source
        from allocenv.problems.vm.instance_sets import find_source

        found = find_source(self.source, self.n_pms, self.places_vms)
        return Given((found,)) if isinstance(found, Cluster) else found

    @cached_property
    def places_vms(self) -> bool:
        """Whether the objective is to place waiting VMs."""
        return Objective.parse(self.objective).pending

    @cached_property
    def rules(self) -> Rules:
        """The objective in the integer units of the source's resources."""
        example = self.clusters.example
        return compile_rules(
            Objective.parse(self.objective),
            example.n_cells,
            example.cell_resources,
            example.host_resources,
            self.goal,
            self.move_price,
        )

    @cached_property
    def shape(self) -> model.Dimensions:
        return self.clusters.limits._replace(terms=len(self.rules.term_resource), loads=len(self.rules.load_rows))

    @cached_property
    def observer(self) -> Any:
        """What an agent sees: the `Observer` of `observation.py`, or of `observation_pending.py` where VMs wait."""
        module = import_module(f"{__package__}.observation{'_pending' if self.places_vms else ''}")
        return module.Observer(self.rules, self.shape)

    @cached_property
    def sizes(self) -> Sizes:
        slot, bin, context, placement = map(len, self.observer.features)
        return Sizes(self.shape.vms + 1, self.shape.pms, self.shape.variants, slot, bin, context, placement)

    @property
    def feature_names(self) -> FeatureNames:
        return FeatureNames(*self.observer.features)

    @property
    def noop_action(self) -> tuple[int, int]:
        return self.shape.vms, 0

    @property
    def slots_persist(self) -> bool:
        return True

    @property
    def max_steps(self) -> int:
        return self.max_moves

    def steps_left(self, state: Episode, b: int) -> int:
        return int(state.model.steps_left[b])

    def snapshot(self, instance: Cluster, state: Episode, b: int) -> Cluster:
        alloc, m = state.model.alloc, instance.n_vms
        return instance.with_placement(alloc.bin_of[b, :m], alloc.variant_of[b, :m])

    def sort_key(self, costs: Array, rewards: FloatArray) -> tuple[float, ...]:
        """Return the sort key of a result; lower is better.

        It is the objective by default, and the negative return if moves have a price. With a goal, it is the distance
        to the goal, then the number of moves, then the objective.
        """
        if self.goal is not None:
            return max(float(costs[-1]) - self.goal, 0.0), float(len(rewards)), float(costs[-1])
        if self.move_price > 0:
            return (-float(rewards.sum()),)
        return (float(costs[-1]),)

    def for_instances(self, instances: Sequence[Cluster]) -> "VM":
        return replace(self, source=Given(tuple(instances)))

    def instance_set(self, name: str) -> Iterator[tuple[str, Cluster]]:
        from allocenv.problems.vm.instance_sets import instance_set

        return instance_set(name, self.places_vms)

    def allocate_state(self, n: int) -> Episode:
        return Episode(model.allocate_state(n, self.shape), self.observer.empty(n))

    sampling_params = ("source", "n_pms")

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        return self.clusters.sample_instance(rng)

    def reset_row(self, state: Episode, b: int, instance: Cluster) -> None:
        model.reset_row(state.model, self.rules, b, instance, self.max_moves)
        self.observer.fill(state.seen, b, instance)

    def step(self, state: Episode, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        model.step(self.rules, state.model, actions, out, lo, hi)

    def observe(self, state: Episode, out: Observation, lo: int, hi: int) -> None:
        self.observer.observe(*state, out, lo, hi)

    def placement_mask(self, state: Episode, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        model.placement_mask(state.model, slots, out, lo, hi)

    def placement_features(self, state: Episode, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        self.observer.placement_features(*state, slots, out, lo, hi)

    def cost(self, state: Episode, b: int) -> float:
        return float(state.model.now[b])

    def metrics(self, state: Episode, b: int) -> dict[str, float]:
        s = state.model
        return {
            "objective": float(s.now[b]),
            "gain": float(s.start_objective[b] - s.now[b]),
            "moves": float(s.n_moves[b]),
            "emptied": float(s.n_emptied[b]),
            "illegal": float(s.n_illegal[b]),
        }

    def explain_illegal(self, instance: Cluster, state: Episode, b: int, slot: int, placement: int) -> str:
        """Describe an illegal action and the reason why it was refused."""
        pm, variant = divmod(placement, self.sizes.variants)
        if slot >= instance.n_vms or pm >= instance.n_pms:
            return f"VM {slot} to PM {pm}: there are {instance.n_vms} VMs and {instance.n_pms} PMs"
        move = f"{instance.vm_ids[slot]} to {instance.pm_ids[pm]}"
        if variant >= instance.n_variants[instance.shape_of[slot]]:
            return f"{move}: the VM has no variant {variant}"
        obstacle = Placement(self.snapshot(instance, state, b), self.rules).obstacle(slot, pm, variant)
        return f"{move}: {'the episode is over' if obstacle is None else ', '.join(obstacle)}"

    def check(self, state: Episode, b: int) -> None:
        resource_state.check(state.model.alloc, b)
        model.check(self.rules, state.model, b)
        self.observer.check(*state, b)

    def render_text(self, state: Episode, b: int) -> str:
        from allocenv.problems.vm.render import render_text

        return render_text(self._view(state, b))

    def render_figure(self, state: Episode, b: int) -> Any:
        from allocenv.problems.vm.render import render_figure

        return render_figure(self._view(state, b))

    def _view(self, state: Episode, b: int) -> "View":
        from allocenv.problems.vm.render import view_of_row

        return view_of_row(self.rules, state.model, b, self.clusters.example)


def planning_problem(cluster: Cluster, objective: str, max_moves: int, goal: float | None = None) -> VM:
    """Return the planning problem of the cluster: minimise the objective first, then the cost of the moves.

    If all moves cost the same and the objective is about free chunks, moves get no price, which is faster. Useless
    moves are then removed from the plan afterwards.
    """
    waiting = int(placeholder_mask(cluster)[cluster.bin_of].sum())
    problem = VM.on(cluster, objective=objective, max_moves=max_moves + waiting, goal=goal)
    costs = cluster.cost[cluster.can_move]
    if goal is not None or not costs.any() or (Objective.parse(objective).terms and len(np.unique(costs)) == 1):
        return problem
    if problem.objective == "balance":  # a little less imbalance is not worth a migration
        return replace(problem, move_price=LEAST_MOVE / float(costs.mean()))
    worth = coefficients_of(cluster, problem.rules)
    least = min(value for value in (*worth.chunk.tolist(), worth.emptied, 1.0) if value > 0)
    return replace(problem, move_price=TIE * least / (max_moves * float(costs.max())))
