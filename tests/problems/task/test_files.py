"""A mission that is written to a file is read back unchanged."""

import numpy as np
import pytest

from allocenv.problems.task.instances.files import instance_json, read_instance
from allocenv.problems.task.instances.generators import GENERATORS
from allocenv.problems.task.problem import TaskAllocation

FIELDS = ("cost", "ability", "xy", "rate", "value", "need", "task_xy", "work", "arrival", "task_rate", "owner", "slots")


@pytest.mark.parametrize("arrivals", [0.0, 0.5])
@pytest.mark.parametrize("preset", GENERATORS)
def test_a_generated_instance_survives_its_file(preset, arrivals, tmp_path):
    instance = TaskAllocation(preset=preset, arrivals=arrivals).sample_instance(np.random.default_rng(0))
    path = tmp_path / "mission.json"
    path.write_text(instance_json(instance, preset))

    read_back = read_instance(str(path))

    for name in FIELDS:
        np.testing.assert_array_equal(getattr(read_back, name), getattr(instance, name), err_msg=name)
    assert TaskAllocation(source=str(path)).preset_name == preset
