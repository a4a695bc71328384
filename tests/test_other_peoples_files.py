"""allocenv deletes and overwrites only what it has made, and notices when a user replaces a file."""

from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.utils.files.io import write_atomically
from allocenv.utils.processes.task_cache import ResultCache
from tests.support.paths import ROOT
from tests.support.training import train_briefly

RUN = Path("runs/vm/two_stage/mine")
NAMED = {"name": RUN.name}
WORK = b"a month's work"


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def count_surviving_files() -> int:
    return sum(path.is_file() and path.read_bytes() == WORK for path in Path().rglob("*"))


@pytest.mark.slow
def test_a_restart_keeps_whatever_was_put_into_the_run():
    train_briefly(NAMED)
    folders = [path for path in Path("runs").rglob("*") if path.is_dir()]
    folders += [RUN / "checkpoints" / "step-best", RUN / "~baselines" / "mine"]
    for folder in folders:
        write_atomically(folder / "notes.txt", WORK)

    own_curves = [folder / "events.out.tfevents.1700000000.my_host.42.0" for folder in folders]
    for file in own_curves:
        file.touch()

    train_briefly(NAMED, resume=False)

    assert count_surviving_files() == len(folders)
    assert len(list(Path().rglob(own_curves[0].name))) == len(folders)


@pytest.mark.slow
@pytest.mark.posix("symbolic links")
def test_checkpoints_can_be_a_link_to_a_scratch_folder(tmp_path):
    write_atomically("scratch/thesis/text.tex", WORK)
    RUN.mkdir(parents=True)
    (RUN / "checkpoints").symlink_to(tmp_path / "scratch")

    train_briefly(NAMED | {"train.total_steps": 1000})
    train_briefly(NAMED, resume=False)

    assert Path("scratch/thesis/text.tex").exists()
    assert (RUN / "checkpoints").is_symlink()
    assert allocenv.load(RUN).checkpoint.last_step < 1000


@pytest.mark.parametrize("name", ["config.toml", "results.json", "run.json"])
def test_a_training_refuses_a_folder_with_other_files_of_its_names(name):
    write_atomically(RUN / name, WORK)

    with pytest.raises(allocenv.UserError, match=f"{name} would be overwritten"):
        train_briefly(NAMED)


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("evaluate vm", "results.json"),
        ("evaluate voting-curves", "table.md"),
        ("benchmark random", "results.json"),
        ("plan vm --input plan.json", "plan.json"),
        ("plan vm --input cluster.json", "commands.kubectl.txt"),
        ("plan missions --input day.json", "plan.csv"),
        ("plan storage --input trace.csv", "plan.json"),
        ("plan budget --input allocation.csv", "allocation.csv"),
        ("export weights runs --name cluster", "cluster.json"),
    ],
)
def test_an_output_folder_is_refused_if_another_file_would_be_overwritten(command, name, fails):
    write_atomically(name, WORK)

    reason = "is an input of this command, and " if name in command else ""
    assert f"{name} {reason}would be overwritten" in fails(*command.split(), "--out", ".")


@pytest.mark.slow
def test_a_repeated_benchmark_keeps_the_files_of_a_users_algorithm():
    def train(task, seed):
        assert not list(task.folder.iterdir())
        write_atomically(task.folder / "model.pt", WORK)
        return lambda obs: int(obs["action_mask"].argmax())

    for name in ("seeds.json", "seed0.json"):
        write_atomically(f"benchmark/quick/mine/vm-chunks/{name}", WORK)

    for _ in range(2):
        allocenv.benchmark({"mine": train}, tasks="vm-chunks", quick=True, resume=False)

    assert count_surviving_files() == 4


def test_a_cache_of_results_removes_only_its_shards():
    cache = ResultCache(Path("shards"), "key")
    cache.write({"task": 1})
    write_atomically(cache.folder / "notes.json", WORK)

    cache.remove()

    assert [file.name for file in cache.folder.iterdir()] == ["notes.json"]


def test_the_library_never_removes_a_whole_tree():
    files = [file for package in ("allocenv", "agents") for file in (ROOT / package).rglob("*.py")]

    assert [file for file in files if b"rmtree" in file.read_bytes()] == []


def test_a_snapshot_that_was_replaced_is_read_again(cli):
    for n_machines in (6, 12):
        cli("data", "generate", "vm", "--out", "cluster.json", "--machines", n_machines)
        problem = allocenv.make_problem("vm", source="cluster.json")

        assert problem.sample_instance(np.random.default_rng(0)).n_pms == n_machines
