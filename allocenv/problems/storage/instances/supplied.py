"""Windows from a user's list or function; see `core/instances/supply.py`."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import count

import numpy as np

from allocenv.core.instances.instance_sets import INSTANCES_PER_SET, TEST_SEED, VALIDATION_SEED
from allocenv.core.instances.supply import PROBE_SEED
from allocenv.problems.storage.instances.sets import FixedWindows, Window, WindowSource, replay_of
from allocenv.problems.storage.instances.sources import TRACES_PER_GROUP
from allocenv.problems.storage.simulator.trace import Trace


def as_replay(instance: Trace | Window) -> Window:
    """Return the replay of a trace, or of a window's requests with its warm-up. Baselines can play only replays."""
    if isinstance(instance, Trace):
        return replay_of(instance)
    if instance.is_replay:
        return instance

    begin = instance.begin - instance.warm
    part = instance.trace.part(begin, instance.end).head(instance.end - begin)
    return Window(part, 0, len(part), is_replay=True, system=instance.system, offset=instance.offset + begin)


class ListedWindows(FixedWindows):
    """The windows of a list. Episodes start on them as they are, and validation and test replay them."""

    def validation_windows(self) -> tuple[Window, ...]:
        return tuple(as_replay(window) for window in self.windows)


@dataclass(frozen=True, eq=False)
class GeneratedWindows:
    """The traces or windows of a function. Validation and test have other seeds than training.

    Preparing a trace costs more than an episode, so training keeps to `TRACES_PER_GROUP` of them.

    Args:
        generate: returns a trace or a window, given a random generator.
        as_source: returns the source that samples training windows from a list of these.
    """

    generate: Callable[[np.random.Generator], Trace | Window]
    as_source: Callable[[Sequence[Trace | Window]], WindowSource]

    @property
    def traces(self) -> tuple[Trace, ...]:
        return self._training.traces

    @property
    def max_length(self) -> int:
        return self._training.max_length

    def sample_instance(self, rng: np.random.Generator) -> Window:
        return self._training.sample_instance(rng)

    def validation_windows(self) -> Iterator[Window]:
        return (self.held_out_window(np.random.default_rng([VALIDATION_SEED, index])) for index in count())

    def test_traces(self) -> Iterator[Trace]:
        rngs = (np.random.default_rng([TEST_SEED, index]) for index in range(INSTANCES_PER_SET))
        return (self.held_out_window(rng).trace for rng in rngs)

    def held_out_window(self, rng: np.random.Generator) -> Window:
        """Return the replay of a new trace or window."""
        return as_replay(self.generate(rng))

    @cached_property
    def _training(self) -> WindowSource:
        rngs = [np.random.default_rng([PROBE_SEED, index]) for index in range(TRACES_PER_GROUP)]
        return self.as_source([self.generate(rng) for rng in rngs])
