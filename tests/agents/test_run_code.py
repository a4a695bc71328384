"""No command passes off old results as those of edited code."""

import sys
from pathlib import Path

import pytest

import allocenv
from allocenv.agents import run_code
from allocenv.agents.config import RunConfig
from allocenv.agents.run_code import changed_parts, code_of, named_code
from allocenv.agents.tuning.conditions import validate_same_search
from allocenv.evaluation.inputs.grouping import load_agent_groups
from allocenv.utils.code.source_files import imported_files
from tests.support.training import train_briefly

PARTS = """
import torch
import allocenv

FACTOR = {factor}

class Network(allocenv.TwoStageNetwork):
    pass

class Optimizer(torch.optim.Adam):
    pass

class Activation(torch.nn.Tanh):
    pass
"""
OWN_NETWORK = {"agent_params.network": "parts:Network"}


@pytest.fixture(autouse=True)
def _own_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    write_parts(factor=1)
    yield
    sys.modules.pop("parts", None)


@pytest.fixture
def edit_allocenv(monkeypatch):
    """A function that feigns an edit to one of our folders."""

    def edit(name):
        def edited_files(*arguments):
            files = imported_files(*arguments)
            return files | {key: file._replace(checksum="edited") for key, file in files.items() if f".{name}." in key}

        monkeypatch.setattr(run_code, "imported_files", edited_files)

    monkeypatch.setattr(run_code, "_first_hashes", {})
    return edit


def write_parts(factor):
    """Write the user's module. The next command imports it again, as a new process would."""
    Path("parts.py").write_text(PARTS.format(factor=factor))
    sys.modules.pop("parts", None)


@pytest.mark.parametrize(
    ("name", "key", "path"),
    [
        ("vm", "agent_params.network", "parts:Network"),
        ("vm", "agent_params.optimizer", "parts:Optimizer"),
        ("vm/maskable_ppo", "agent_params.policy_kwargs.activation_fn", "parts:Activation"),
    ],
)
def test_every_class_that_a_config_names_is_covered(name, key, path):
    config = RunConfig.load(name, {key: path, "objective": "cpu:16"})
    recorded = code_of(config)

    write_parts(factor=2)

    assert changed_parts(recorded, code_of(config)) == [path]


def test_a_process_that_has_not_loaded_an_edit_passes_for_neither_version():
    config = RunConfig.load("vm/vmr2l", OWN_NETWORK)
    old = code_of(config)

    Path("parts.py").write_text(PARTS.format(factor=2))
    in_between = code_of(config)
    write_parts(factor=2)

    assert in_between not in (old, code_of(config))


@pytest.mark.slow
def test_a_run_of_an_edited_network_is_neither_resumed_nor_pooled_with_new_seeds():
    train_briefly(OWN_NETWORK)
    write_parts(factor=2)

    with pytest.raises(allocenv.UserError, match="the code of parts:Network has changed"):
        train_briefly(OWN_NETWORK)

    for seed in (1, 2):
        train_briefly(OWN_NETWORK, seed=seed)
    assert [len(seeds) for seeds in load_agent_groups("runs").values()] == [1, 2]


@pytest.mark.slow
def test_after_an_edit_of_allocenv_a_run_still_loads_but_is_not_resumed(edit_allocenv):
    run = train_briefly()
    old_fingerprint = allocenv.load(run).fingerprint

    edit_allocenv("storage")
    assert train_briefly() == run

    for folder, package in (("vm", "allocenv.problems.vm"), ("agents", "allocenv.agents")):
        edit_allocenv(folder)
        with pytest.raises(allocenv.UserError, match=f"the code of {package} has changed"):
            train_briefly()

        agent = allocenv.load(run)
        assert agent.checkpoint.edited_code == (package,)
        assert agent.fingerprint != old_fingerprint  # so no cached evaluation is used


@pytest.mark.slow
def test_an_old_table_is_not_put_beside_the_curves_of_edited_code(succeeds):
    train_briefly(OWN_NETWORK)
    succeeds("evaluate", "runs", "--against", "greedy", "--limit", 1, "--out", "runs/test")
    succeeds("compare", "runs")

    write_parts(factor=2)
    train_briefly(OWN_NETWORK, resume=False)

    assert "has been trained again since this evaluation" in succeeds("compare", "runs")


def test_a_search_is_not_resumed_after_an_edit_to_one_of_its_choices(tmp_path):
    search = {"agent_params.optimizer": {"choices": ["adam", "parts:Optimizer"]}}
    config = RunConfig.load({"problem": "vm", "agent": "two_stage", "search": search})
    validate_same_search(tmp_path, config)
    write_parts(factor=2)

    with pytest.raises(allocenv.UserError, match="the code of parts:Optimizer has changed"):
        validate_same_search(tmp_path, config)


@pytest.mark.long
def test_the_benchmark_refuses_the_stored_scores_of_edited_code(edit_allocenv):
    options = {"tasks": "vm-chunks", "quick": True, "overrides": OWN_NETWORK}
    allocenv.benchmark("two_stage", **options)

    write_parts(factor=2)
    with pytest.raises(allocenv.UserError, match="other code"):
        allocenv.benchmark("two_stage", **options)

    # Scores from the old environment do not appear beside another algorithm either.
    edit_allocenv("vm")
    assert list(allocenv.benchmark("random", tasks="vm-chunks", quick=True).algorithms) == ["random"]


@pytest.mark.parametrize(
    "entries", [{"params.objective": "cpu:16"}, {"params.label": "cpu:fast"}, {"init": "cpu:best"}]
)
def test_a_text_with_a_colon_runs_no_script(entries):
    Path("cpu.py").write_text("raise SystemExit('cpu.py was run')")

    assert named_code(entries, "vm") == {}


def test_the_source_of_a_variant_is_code():
    entries = {"agent_params.ppo_variants": [{"params": {"source": "parts:FACTOR"}}]}

    assert list(named_code(entries, "vm")) == ["parts:FACTOR"]


def test_a_run_does_not_depend_on_modules_that_its_agent_does_not_import(edit_allocenv):
    configs = [RunConfig.load(name) for name in ("task/two_stage", "task/preassign")]
    recorded = [code_of(config) for config in configs]

    edit_allocenv("preassign")

    assert list(map(changed_parts, recorded, map(code_of, configs), strict=True)) == [[], ["allocenv.agents"]]
