"""The named sets of missions for evaluation and tuning."""

from collections.abc import Iterator

import numpy as np

from allocenv.core.instance_sets import bare_name
from allocenv.problems.task.instances.sources import PRESET_RANGES, GeneratedSource
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.paper.published import published_mission
from allocenv.utils.errors import UserError

VERSION = 1  # incremented whenever the contents of a set change

SMALL_SET_SIZE = 20
LARGE_SET_SIZE = 200

# Training episodes are seeded with [seed, row], both small numbers, so they never draw these missions.
HELD_OUT_SEED = 910_000
TRAINING_SEED = 920_000

# name -> seed and size
GENERATED_SETS = {
    "default": (HELD_OUT_SEED, SMALL_SET_SIZE),
    "held_out": (HELD_OUT_SEED, LARGE_SET_SIZE),
    "training": (TRAINING_SEED, SMALL_SET_SIZE),
}

# name -> description, for `allocenv list task`
INSTANCE_SETS = {
    "default": f"{SMALL_SET_SIZE} generated missions of the preset; needs no data",
    "held_out": f"{LARGE_SET_SIZE} generated missions of the preset, starting with those of `default`",
    "training": f"{SMALL_SET_SIZE} other generated missions, for tuning and model selection",
    "published": "the published instance of the preset",
}


def instance_set(name: str, preset: str, mode: str) -> Iterator[tuple[str, Mission]]:
    """Yield the label and the mission of each instance in a set.

    Raises:
        ValueError: the preset has no set of this name and version.
        InputError: the set's data is missing.
    """
    name = bare_name(name, VERSION)

    if name in GENERATED_SETS:
        seed, n_missions = GENERATED_SETS[name]
        source = GeneratedSource(preset, PRESET_RANGES[preset])
        for index in range(n_missions):
            yield f"{name}-{index}", source.sample_instance(np.random.default_rng([seed, index]))
    elif name == "published":
        yield f"{preset}-published", published_mission(preset, keep_quirks=mode == "paper")
    else:
        raise UserError(f"Expected an instance set of {preset}, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")
