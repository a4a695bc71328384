"""A node is refused if what it would read differs from the driver's copy. Here, the node is this process, later on."""

import gzip
import os
import pickle
import shutil
import socket
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.node_data import DataCheck
from allocenv.agents.engines.nodes import NodeCheck, errors_of_this_node
from allocenv.agents.engines.ray_ranks import open_store
from allocenv.problems.storage.simulator.devices import DEVICES, write_device
from allocenv.utils.code.imports import import_object
from allocenv.utils.files.io import read_text
from tests.support.own_inputs import write, write_day, write_days

pytestmark = pytest.mark.usefixtures("cli")


@dataclass(frozen=True)
class Priced(allocenv.PROBLEMS["budget"]):
    prices: str = "prices.txt"
    separator: str = "."


@pytest.fixture
def config():
    return RunConfig.load("missions", {"source": write_days("days", range(2))})


@pytest.fixture
def dataset(monkeypatch, tmp_path):
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path / "data"))
    Path("data").mkdir()
    Path("data/used.gz").write_bytes(gzip.compress(b"1,2"))
    return allocenv.data_file("used.gz")


def test_a_file_that_is_edited_added_or_missing_is_named(config):
    check = DataCheck([config])
    file = min(Path("days").iterdir()).absolute()
    assert check.fault_of_this_node() == ""

    write_day("days/z.json", seed=7)
    assert check.fault_of_this_node() == f"the additional file {Path('days/z.json').absolute()}"

    write_day(file, seed=8)
    assert check.fault_of_this_node() == f"another copy of {file}"

    file.unlink()
    assert check.fault_of_this_node() == f"no {file}"


def test_a_node_may_lack_the_data_of_an_evaluation_but_not_that_of_a_training(config):
    training, evaluation = DataCheck([config]), DataCheck([config.make_problem()])

    write_day(min(Path("days").iterdir()), seed=8)
    assert evaluation.fault_of_this_node().startswith("another copy of")

    shutil.rmtree("days")
    assert training.fault_of_this_node() == f"no {Path('days').absolute()}"
    assert evaluation.fault_of_this_node() == ""


def test_a_file_that_a_reader_finds_beside_the_source_is_compared():
    write("entities.csv", ["id,x,y", "a,0,0"])
    write("tasks.csv", ["id,x,y,work", "t,1,1,5"])
    check = pickle.dumps(DataCheck([RunConfig.load("missions", {"source": "entities.csv"})]))

    write("tasks.csv", ["id,x,y,work", "t,1,1,50"])

    assert pickle.loads(check).fault_of_this_node() == "other data in or beside entities.csv"


def test_a_file_that_another_parameter_names_is_compared():
    write("prices.txt", ["1"])
    check = DataCheck([Priced()])

    write("unrelated.txt", ["1"])
    assert check.fault_of_this_node() == ""

    write("prices.txt", ["2"])
    assert check.fault_of_this_node().endswith("prices.txt")


def test_each_file_in_a_list_of_devices_is_compared():
    write_device(DEVICES["M"], Path("mine.json"))
    check = DataCheck([allocenv.make_problem("storage", devices="H,mine.json")])

    write_device(DEVICES["L"], Path("mine.json"))

    assert check.fault_of_this_node() == f"another copy of {Path('mine.json').absolute()}"


def test_weights_that_a_worker_loads_are_compared():
    write("start.safetensors", ["1"])
    check = DataCheck(["start.safetensors", "vm_two_stage", "my_module:act"])

    write("start.safetensors", ["2"])

    assert check.fault_of_this_node() == f"another copy of {Path('start.safetensors').absolute()}"


def test_a_data_set_is_compared_by_its_content_if_it_is_in_use(dataset):
    write("data/unused.csv", ["1"])
    check = DataCheck([])

    write("data/unused.csv", ["2"])
    dataset.write_bytes(gzip.compress(b"1,2", compresslevel=0))
    assert check.fault_of_this_node() == ""

    for content in (gzip.compress(b"1,3"), gzip.compress(b"1,2")[:-9]):
        dataset.write_bytes(content)
        assert check.fault_of_this_node() == f"another copy of {dataset}"


def test_a_worker_enters_the_working_folder_and_must_see_the_shared_entry(config, tmp_path):
    check = NodeCheck([config], shared_entry=Path(write("runs/new", [])))

    os.chdir("days")
    check.admit_this_worker()
    assert Path.cwd() == tmp_path

    Path("runs/new").unlink()
    with pytest.raises(allocenv.UserError, match=r"does not share .*runs\.$"):
        check.admit_this_worker()


@pytest.mark.parametrize(
    "read_fn",
    [read_text, open, allocenv.data_file, __import__, lambda name: import_object(f"{name}:Class")],
    ids=["our reader", "a user's reader", "a data set", "an import", "a named module"],
)
def test_an_error_about_something_missing_names_the_node_in_one_line(read_fn):
    with pytest.raises((allocenv.UserError, FileNotFoundError)) as caught, errors_of_this_node():
        read_fn("absent")

    message = str(pickle.loads(pickle.dumps(caught.value)))
    assert message.startswith(f"On the node {socket.gethostname()}: ")
    assert "absent" in message


@pytest.mark.posix("sockets that are file descriptors")
def test_the_store_of_the_shards_listens_at_one_address():
    store = open_store("127.0.0.1")

    listeners = [each.laddr for each in psutil.Process().net_connections() if each.status == psutil.CONN_LISTEN]

    assert [address.ip for address in listeners if address.port == store.port] == ["127.0.0.1"]
