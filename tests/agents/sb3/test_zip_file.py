"""A model's zip file from another Python plays, or is refused before its bytecode is touched."""

import json
import sys
import zipfile

import pytest
import torch
from sb3_contrib import MaskablePPO

import allocenv

pytestmark = pytest.mark.slow

SMALL = {"n_pms": 4, "max_moves": 2}


def saved_by_older_python(model, path):
    model.save(path.with_name("new.zip"))
    with zipfile.ZipFile(path.with_name("new.zip")) as new, zipfile.ZipFile(path, "w") as old:
        for name in new.namelist():
            old.writestr(name, new.read(name).replace(f"Python: {sys.version[:4]}".encode(), b"Python: 3.11"))
    return path


def test_a_network_in_bytecode_is_refused_and_its_weights_can_be_had(tmp_path):
    class Activation(torch.nn.Module):
        def forward(self, values):
            return values / 2

    def build():
        env = allocenv.make_sb3("vm", n_envs=1, **SMALL)
        return MaskablePPO("MultiInputPolicy", env, policy_kwargs={"activation_fn": Activation})

    model, again = build(), build()
    file = saved_by_older_python(model, tmp_path / "old.zip")

    with pytest.raises(allocenv.UserError, match=r"bytecode of Python 3\.11.*set_parameters"):
        allocenv.load(file)

    again.set_parameters(file)
    again.save(tmp_path / "again.zip")
    assert allocenv.load(tmp_path / "again.zip").network.action_net.weight.equal(model.policy.action_net.weight)


def test_a_schedule_in_bytecode_is_skipped(tmp_path, monkeypatch):
    model = MaskablePPO(allocenv.SetPolicy, allocenv.make_sb3("vm", n_envs=1, **SMALL), lambda left: 3e-4 * left)
    file = saved_by_older_python(model, tmp_path / "old.zip")
    assert ":serialized:" in json.loads(zipfile.ZipFile(file).read("data"))["learning_rate"]
    monkeypatch.setattr("cloudpickle.cloudpickle._make_function", lambda *parts: pytest.fail("It was unpickled."))

    assert allocenv.load(file).name == "old"


@pytest.mark.parametrize("make", [allocenv.make, allocenv.make_sb3])
@pytest.mark.parametrize(("own_view", "other_view"), [(1, 2), (2, 1)])
def test_a_file_keeps_the_view_of_its_training(make, own_view, other_view, tmp_path):
    MaskablePPO(allocenv.SetPolicy, make("task", view=own_view)).save(tmp_path / "model.zip")

    assert (
        allocenv.load(tmp_path / "model.zip").view_number_for(allocenv.make_problem("task", view=other_view))
        == own_view
    )


@pytest.mark.parametrize(("name", "view", "n_warnings"), [("old", 1, 0), ("new", 2, 1)])
def test_a_file_without_a_view_gets_the_only_possible_one_or_a_warning(name, view, n_warnings, tmp_path, caplog):
    model = MaskablePPO(allocenv.SetPolicy, allocenv.make_sb3("task", n_envs=1))
    del model.observation_space.allocenv_view
    saved_by_older_python(model, tmp_path / "old.zip")

    assert allocenv.load(tmp_path / f"{name}.zip").view_number_for(allocenv.make_problem("task")) == view
    assert caplog.text.count("write view=1") == n_warnings
