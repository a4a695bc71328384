"""Expert placement as a Problem: its parameters, and what the other files add up to."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation, Problem, Sizes
from allocenv.problems.experts import observation
from allocenv.problems.experts.instance_sets import DRIFTS, Layer, drifted, instance_set
from allocenv.problems.experts.model import State, copy_expert, gpu_loads, legal


@dataclass(frozen=True)
class Experts(Problem[State, Layer]):
    """Place the experts of a mixture-of-experts layer on GPUs, with few copies of weights over the network.

    The GPUs work in step, so the hottest one sets the pace. Loads drift with the traffic; every slot that gets another
    expert has to be sent its weights.

    Action: a slot, and the slot (GPU and position) that gets a copy of its expert. An expert that would lose its only
        copy moves to the first slot. The last slot stops.

    Observation: slots are the places for copies of experts, and bins are the GPUs.

    Rewards: the decrease of the hottest GPU's load, in mean loads of a GPU.

    Start: a layer that was balanced for earlier loads, which have drifted since.

    End: the agent stops. Truncated after `max_copies` actions, enough for every placement within the limit.

    Args:
        experts: of the layer, E.
        spare: slots for further copies of experts.
        gpus: they divide the E + `spare` slots evenly.
        max_copies: slots that may get other weights.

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
        for name, least in (("experts", 2), ("spare", 0), ("gpus", 2), ("max_copies", 1)):
            if getattr(self, name) < least:
                raise ValueError(f"Expected {name} of at least {least}, got {getattr(self, name)}.")
        if self.slots % self.gpus:
            raise ValueError(f"Expected experts + spare to be a multiple of gpus, got {self.slots} for {self.gpus}.")

    @property
    def slots(self) -> int:
        """Number of slots P."""
        return self.experts + self.spare

    @cached_property
    def sizes(self) -> Sizes:
        features = (len(names) for names in observation.FEATURES)
        return Sizes(self.slots + 1, self.gpus, self.slots // self.gpus, *features)

    @property
    def feature_names(self) -> FeatureNames:
        return FeatureNames(*observation.FEATURES)

    @property
    def noop_action(self) -> tuple[int, int]:
        return self.slots, 0

    @property
    def max_steps(self) -> int:
        return self.max_copies

    def sample_instance(self, rng: np.random.Generator) -> Layer:
        correlation = rng.uniform(min(DRIFTS.values()), max(DRIFTS.values()))
        return drifted(rng, self.experts, self.slots, self.gpus, correlation)

    def allocate_state(self, n: int) -> State:
        slots, numbers = np.zeros((2, n, self.slots), np.int32), np.zeros((2, n), np.int64)
        load, copies = np.zeros((n, self.experts)), np.ones((n, self.experts), np.int64)
        return State(load, slots[0], slots[1], copies, numbers[0], np.zeros(n, np.bool_), numbers[1])

    def reset_row(self, state: State, b: int, instance: Layer) -> None:
        state.load[b] = instance.loads * self.gpus / instance.loads.sum()
        state.held[b], state.placement[b] = instance.held, instance.placement
        state.copies[b] = np.bincount(instance.placement, minlength=self.experts)
        state.changed[b] = np.count_nonzero(instance.placement != instance.held)
        state.stopped[b] = state.steps[b] = 0

    def placement_mask(self, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        for b in range(lo, hi):
            if slots[b] < self.slots:
                out[b] = legal(state, b, slots[b : b + 1].astype(np.int64), self.max_copies)[0]
            else:
                out[b, 0] = not state.stopped[b]

    def act(self, state: State, b: int, slot: int, placement: int) -> None:
        if slot < self.slots:
            copy_expert(state, b, slot, placement)
        else:
            state.stopped[b] = True

    def is_over(self, state: State, b: int) -> bool:
        return bool(state.stopped[b])

    def cost(self, state: State, b: int) -> float:
        return float(gpu_loads(state, b, self.gpus).max())

    def observe(self, state: State, out: Observation, lo: int, hi: int) -> None:
        for b in range(lo, hi):
            observation.observe(state, b, self.gpus, self.max_copies, out)

    def placement_features(self, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        for b in range(lo, hi):
            if slots[b] < self.slots:
                observation.describe(state, b, int(slots[b]), self.gpus, out[b])

    def metrics(self, state: State, b: int) -> dict[str, float]:
        return {"objective": self.cost(state, b), "copied": float(state.changed[b])}

    def check(self, state: State, b: int) -> None:
        copies = np.bincount(state.placement[b], minlength=self.experts)
        if not copies.all() or (copies != state.copies[b]).any() or state.changed[b] > self.max_copies:
            raise ValueError(f"Row {b} is inconsistent: expected every expert in a slot, and few enough changes.")

    def snapshot(self, instance: Layer, state: State, b: int) -> Layer:
        return instance._replace(placement=state.placement[b].copy())

    def for_instances(self, instances: Sequence[Layer]) -> "Experts":
        loads, held, _ = instances[0]
        return replace(self, experts=len(loads), spare=len(held) - len(loads))

    def instance_set(self, name: str) -> Iterator[tuple[str, Layer]]:
        return instance_set(name, self.experts, self.slots, self.gpus)

    def render_figure(self, state: State, b: int) -> Any:
        """Return the load of each GPU, before the rebalance and as planned."""
        from matplotlib.figure import Figure

        before = state.load[b] / np.bincount(state.held[b], minlength=self.experts)
        figure = Figure(figsize=(7, 3), layout="constrained")
        axes = figure.subplots()
        axes.bar(
            range(self.gpus), before[state.held[b]].reshape(self.gpus, -1).sum(axis=1), color="0.8", label="before"
        )
        axes.bar(range(self.gpus), gpu_loads(state, b, self.gpus), width=0.4, label="as planned")
        axes.set(title=self.render_text(state, b), xlabel="GPU", ylabel="load / mean")
        axes.legend(loc="lower right")
        return figure
