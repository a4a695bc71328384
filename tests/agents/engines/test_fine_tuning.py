"""A run keeps the problem's parameters of its `init`, apart from those that name or read the data."""

import json

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.tools.registry import planners_params
from allocenv.utils.errors import UserError
from tests.support.own_inputs import write, write_days, write_log, write_trace

pytestmark = pytest.mark.usefixtures("cli")


def second_round(problem, first_settings, settings=(), data=None, first_problem=None):
    write("first/config.toml", [RunConfig.load(first_problem or problem, first_settings).to_toml()])
    write("first/run.json", ["{}"])
    return adapt(ConfigLayers.read(problem, {"init": "first", **dict(settings)}), data, planners_params)


def test_the_devices_are_kept_unless_the_user_sets_others():
    first = {"devices": "H,M,L_SSD", "source": "gone.csv", "format": "spc"}

    adapted = second_round("storage", first, data=write_trace())

    assert adapted.config.params == {"devices": "H,M,L_SSD", "source": "trace.csv"}
    assert 'Keeping devices="H,M,L_SSD" from first.' in adapted.notes
    assert second_round("storage", first, {"devices": "H,L"}).config.params == {"devices": "H,L"}


def test_a_size_is_kept_with_its_value_in_training():
    first = {"n_pms": 200, "train_params.n_pms": 10, "max_moves": 3}

    config = second_round("vm", first).config

    assert config.params == {"n_pms": 200, "max_moves": 3}
    assert config.train_params == {"source": "blended", "n_pms": 10}
    assert second_round("vm", first, {"n_pms": 30}).config.params_in_training["n_pms"] == 30


def test_a_parameter_of_the_generator_or_of_files_is_kept_only_where_it_applies():
    on_files = {"source": "gone", "speed": 2.0}

    assert "n_tasks" not in second_round("missions", {"n_tasks": 9}, data=write_days()).config.params
    assert second_round("missions", on_files, data="days").config.params["speed"] == 2.0
    assert second_round("missions", on_files).config.params == {}
    assert second_round("budget", {"offered": 16}, data=write_log()).config.params["offered"] == 16


def test_another_form_and_a_pretrained_agent_pass_nothing_on():
    assert second_round("storage", {"devices": "H,L"}, first_problem="storage/migration").config.params == {}
    assert adapt(ConfigLayers.read("vm", {"init": "vm_vmr2l"}), None, planners_params).config.params == {}


def test_a_conflict_with_an_inherited_value_says_where_that_comes_from():
    with pytest.raises(UserError, match="first passes on shares"):
        second_round("storage", {"shares": [0.2]}, {"devices": "H,M,L"})


@pytest.mark.parametrize("problem", ["task", "missions"])
@pytest.mark.parametrize("with_input", [True, False], ids=["input", "source"])
def test_a_value_that_the_files_state_beats_an_inherited_one(problem, with_input):
    for number in range(3):
        day = {"speed": 2, "entities": [{"id": "a"}], "tasks": [{"x": number + 1, "y": 1, "work": 5}]}
        write(f"days/{number}.json", [json.dumps(day)])
    first = {"source": "gone.json", "speed": 5.0, "horizon": 500.0}
    settings, data = ({}, "days") if with_input else ({"source": "days"}, None)

    params = second_round(problem, first, settings, data).config.params

    assert (params.get("speed"), params.get("horizon")) == (None, 500.0)


@pytest.mark.parametrize(
    ("objective", "name"),
    [("empty", "vm/empty"), ("balance", "vm/balance"), ("fill", "vm/fill"), ("cpu:16 + empty", "vm/vmr2l")],
)
def test_an_objective_without_a_graph_gets_the_config_that_suits_it(objective, name):
    adapted = adapt(ConfigLayers.read("vm", {"objective": objective}), None, planners_params)

    assert adapted.config.recipe == RunConfig.load(name, {"objective": objective}).recipe
    assert any(name in note for note in adapted.notes)
