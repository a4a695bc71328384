"""Expert placement as a `Problem`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

import numpy as np
from typing_extensions import Self

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation, Problem, Sizes
from allocenv.problems.experts import observation
from allocenv.problems.experts.instance_sets import DRIFT_CORRELATIONS, instance_set, sample_layer
from allocenv.problems.experts.model import Layer, State, copy_expert, gpu_loads, legal_targets
from allocenv.problems.experts.render import plot_gpu_loads

if TYPE_CHECKING:
    from matplotlib.figure import Figure

MIN_VALUES = {"experts": 2, "spare": 0, "gpus": 2, "max_copies": 1}


@dataclass(frozen=True)
class Experts(Problem[State, Layer]):
    """Place the experts of a mixture-of-experts layer on GPUs while copying few weights over the network.

    The GPUs work in lockstep, so the hottest one sets the pace. Loads drift with the traffic, and assigning a new
    expert to a slot means copying that expert's weights.

    Action: a source slot and a target slot (GPU and position), which gets a replica of the source's expert. If the
        displaced expert has no other replica, it moves to the source slot. Choosing the last slot stops the episode.

    Observation: each slot holds one expert replica, and the bins are the GPUs.

    Rewards: the decrease in the hottest GPU's load, normalised by the mean GPU load.

    Start: a layer that was balanced for earlier loads, which have drifted since.

    End: the agent stops. Truncated after `max_copies` actions, enough for every placement within the limit.

    Args:
        experts: the number of experts in the layer, E.
        spare: the number of slots for redundant replicas.
        gpus: the number of GPUs, which share the E + `spare` slots evenly.
        max_copies: the maximum number of slots that get new weights.

    Source: DeepSeek-V3 (arXiv 2412.19437, section 3.4) for the problem, its sizes and redundant experts.
    """

    may_stop = True
    fully_observable = True
    has_snapshot = True

    minimises = "hottest GPU / mean"

    experts: int = 256
    spare: int = 32
    gpus: int = 32
    max_copies: int = 64

    def __post_init__(self) -> None:
        for name, minimum in MIN_VALUES.items():
            value = getattr(self, name)
            if value < minimum:
                raise ValueError(f"Expected {name} of at least {minimum}, got {value}.")

        if self.slots % self.gpus:
            raise ValueError(f"Expected experts + spare to be a multiple of gpus, got {self.slots} for {self.gpus}.")

    @property
    def slots(self) -> int:
        """The number of replica slots, P. The stop action uses one more slot, with index P."""
        return self.experts + self.spare

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(
            slots=self.slots + 1,
            bins=self.gpus,
            variants=self.slots // self.gpus,
            slot_features=len(observation.SLOT_FEATURES),
            bin_features=len(observation.BIN_FEATURES),
            context=len(observation.CONTEXT_FEATURES),
            placement_features=len(observation.PLACEMENT_FEATURES),
        )

    @property
    def feature_names(self) -> FeatureNames:
        return observation.FEATURE_NAMES

    @property
    def noop_action(self) -> tuple[int, int]:
        return self.slots, 0

    @property
    def max_steps(self) -> int:
        return self.max_copies

    # Instances

    def sample_instance(self, rng: np.random.Generator) -> Layer:
        correlations = DRIFT_CORRELATIONS.values()
        correlation = rng.uniform(min(correlations), max(correlations))
        return sample_layer(rng, self.experts, self.slots, self.gpus, correlation)

    def instance_set(self, name: str) -> Iterator[tuple[str, Layer]]:
        return instance_set(name, self.experts, self.slots, self.gpus)

    def for_instances(self, instances: Sequence[Layer]) -> Self:
        n_experts = len(instances[0].loads)
        n_slots = len(instances[0].current)
        return replace(self, experts=n_experts, spare=n_slots - n_experts)

    def snapshot(self, instance: Layer, state: State, row: int) -> Layer:
        return instance._replace(placement=state.placement[row].copy())

    # Dynamics

    def allocate_state(self, n_rows: int) -> State:
        return State(
            loads=np.zeros((n_rows, self.experts)),
            current=np.zeros((n_rows, self.slots), np.int32),
            placement=np.zeros((n_rows, self.slots), np.int32),
            n_replicas=np.ones((n_rows, self.experts), np.int64),
            n_changed=np.zeros(n_rows, np.int64),
            stopped=np.zeros(n_rows, np.bool_),
            steps=np.zeros(n_rows, np.int64),
        )

    def reset_row(self, state: State, row: int, instance: Layer) -> None:
        state.loads[row] = instance.loads * self.gpus / instance.loads.sum()
        state.current[row] = instance.current
        state.placement[row] = instance.placement
        state.n_replicas[row] = np.bincount(instance.placement, minlength=self.experts)
        state.n_changed[row] = np.count_nonzero(instance.placement != instance.current)
        state.stopped[row] = False
        state.steps[row] = 0

    def placement_mask(self, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        for row in range(lo, hi):
            if slots[row] < self.slots:
                sources = np.array([slots[row]], np.int64)
                out[row] = legal_targets(state, row, sources, self.max_copies)[0]
            else:
                out[row, 0] = not state.stopped[row]

    def act(self, state: State, row: int, slot: int, placement: int) -> None:
        if slot < self.slots:
            copy_expert(state, row, source=slot, target=placement)
        else:
            state.stopped[row] = True

    def is_over(self, state: State, row: int) -> bool:
        return bool(state.stopped[row])

    def check(self, state: State, row: int) -> None:
        n_replicas = np.bincount(state.placement[row], minlength=self.experts)
        counts_are_valid = n_replicas.all() and np.array_equal(n_replicas, state.n_replicas[row])
        if not counts_are_valid or state.n_changed[row] > self.max_copies:
            raise ValueError(f"Row {row} is inconsistent: expected every expert in a slot, and few enough changes.")

    # Observations and results

    def observe(self, state: State, out: Observation, lo: int, hi: int) -> None:
        for row in range(lo, hi):
            observation.observe_row(state, row, self.gpus, self.max_copies, out)

    def placement_features(self, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        for row in range(lo, hi):
            if slots[row] < self.slots:
                observation.write_placement_features(state, row, int(slots[row]), self.gpus, out[row])

    def cost(self, state: State, row: int) -> float:
        return float(gpu_loads(state, row, self.gpus).max())

    def metrics(self, state: State, row: int) -> dict[str, float]:
        return {"objective": self.cost(state, row), "copied": float(state.n_changed[row])}

    def render_figure(self, state: State, row: int) -> "Figure":
        """Return a picture of the load of each GPU, before the rebalance and as planned."""
        return plot_gpu_loads(state, row, self.gpus, title=self.render_text(state, row))
