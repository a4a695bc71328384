"""The files that a problem's parameters name. A result is neither resumed nor reused after one of them has changed."""

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

import allocenv
from allocenv.problems.dependencies import named_paths
from allocenv.problems.storage.simulator.devices import DEVICES, write_device
from tests.support.own_inputs import write, write_log
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

pytestmark = pytest.mark.usefixtures("cli")


@dataclass(frozen=True)
class Priced(allocenv.PROBLEMS["vm"]):
    prices: Any = None


@pytest.mark.parametrize(
    "value", ["a.txt", Path("a.txt"), "none, a.txt", ("none", ("a.txt", 3)), {"north": "a.txt"}], ids=str
)
def test_a_path_is_found_anywhere_in_a_value(value):
    write("a.txt", ["1"])

    assert named_paths(Priced(prices=value)) == {"a.txt": "prices"}


def test_only_a_users_field_can_name_a_folder_but_not_the_working_one():
    write("empty/a.txt", ["1"])

    assert named_paths(Priced(objective="empty", prices=".")) == {}
    assert named_paths(Priced(prices="empty")) == {"empty": "prices"}


def test_a_source_is_listed_unless_it_is_built_in():
    write_log("grpo")
    write_log("log.csv")

    assert named_paths(allocenv.PROBLEMS["budget"](source="grpo,log.csv")) == {"log.csv": "source"}


@pytest.mark.slow
def test_a_run_is_not_resumed_after_a_device_has_changed():
    def train_with(device, steps):
        write_device(replace(DEVICES[device], name="mine"), Path("mine.json"))
        settings = {"devices": "H,mine.json", "train.total_steps": steps, "train.learning_rate_decay": False}
        allocenv.train("storage", overrides=SMALL_PARAMS["storage"] | SHORT_TRAINING | settings, progress=False)

    train_with("M", steps=32)
    train_with("M", steps=64)

    with pytest.raises(allocenv.UserError, match=r"mine\.json has changed since this run began"):
        train_with("L", steps=96)
