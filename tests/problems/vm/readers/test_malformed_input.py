"""Malformed input gives either a cluster or a one-line error, never a traceback."""

import json
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.readers.detection import detect_format
from allocenv.problems.vm.readers.registry import FORMATS, read_cluster
from allocenv.utils.errors import InputError
from tests.support.fuzz import read_document, run
from tests.support.paths import DATA

SAMPLES = DATA / "vm"
N_MUTATIONS = 1500


@pytest.mark.parametrize(
    ("sample", "expected"),
    [("bytedance.json", "bytedance"), ("kubernetes.json", "kubernetes"), ("openb", "openb"), ("table", "table")],
)
def test_the_format_of_each_sample_is_detected(sample: str, expected: str) -> None:
    assert detect_format(SAMPLES / sample)[0] == expected


def test_the_format_is_detected_from_the_content_and_not_from_the_name(tmp_path: Path) -> None:
    file = tmp_path / "oddly named.txt"
    file.write_bytes((SAMPLES / "bytedance.json").read_bytes())

    assert detect_format(file)[0] == "bytedance"


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "content: found ''"),
        (b"hello,world\n", "content: found 'hello,world"),
        (b'{"a": 1}', "content: found 'other JSON'"),
        (b"[]", "content: found '[]'"),
        (b"apiVersion: v1\nitems:\n- kind: Node\n", "found 'YAML', expected JSON"),
    ],
)
def test_unknown_content_lists_the_formats(tmp_path: Path, content: bytes, message: str) -> None:
    (tmp_path / "x").write_bytes(content)

    with pytest.raises(InputError) as caught:
        read_cluster(tmp_path / "x")

    assert message in str(caught.value)
    assert "kubectl get nodes,pods" in str(caught.value)


def test_a_file_of_a_stored_set_is_told_how_to_get_a_snapshot(tmp_path: Path) -> None:
    (tmp_path / "x").write_bytes(b'{"$type":"Cluster"}')

    with pytest.raises(InputError, match=r"found 'one instance of a stored set', .*`allocenv data generate vm --out"):
        read_cluster(tmp_path / "x")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b'{"items": [{"kind": "No', "line 1, column 21: found 'the end of the file', expected the rest"),
        (b'{"items": []} {}', "line 1, column 15: the file goes on after its first JSON document"),
    ],
)
def test_broken_json_is_reported_with_its_place(tmp_path: Path, content: bytes, message: str) -> None:
    (tmp_path / "x").write_bytes(content)

    with pytest.raises(InputError, match=message):
        read_cluster(tmp_path / "x")


def test_a_folder_without_known_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "x").write_text("hello,world\n")
    with pytest.raises(InputError, match="a folder without such files"):
        read_cluster(tmp_path)


def test_an_unknown_format_name_lists_the_formats() -> None:
    with pytest.raises(
        InputError, match="found 'yaml', expected one of bytedance, kubernetes, openb, openstack, proxmox, rvtools"
    ):
        read_cluster(SAMPLES / "bytedance.json", "yaml")


@pytest.mark.parametrize("name", FORMATS)
@pytest.mark.parametrize("path", ["missing", "missing/file.json", "nul\x00byte", "x" * 5000, "."])
def test_a_missing_invalid_or_empty_path_is_refused(name: str, path: str, tmp_path: Path) -> None:
    with pytest.raises(InputError):
        read_cluster(tmp_path / path, name)
    with pytest.raises(InputError):
        read_cluster(tmp_path / path)


@pytest.mark.long
def test_mutated_documents_give_a_legal_plan_or_one_clear_line() -> None:
    tally = run(N_MUTATIONS, 0)

    assert tally.failures == []

    # The mutations must be mild enough to reach both outcomes for every kind of file.
    for name in (*FORMATS, "plan", "config"):
        assert min(tally.counts[f"{name}: read"], tally.counts[f"{name}: refused"]) > 0, name
    assert tally.counts["plan: with moves"] > 0


JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.slow
@settings(max_examples=100)
@given(name=st.sampled_from(["bytedance", "kubernetes", "plan"]), data=st.binary(max_size=60))
def test_random_bytes_are_refused(tmp_path_factory: pytest.TempPathFactory, name: str, data: bytes) -> None:
    with pytest.raises(InputError):
        read_document(tmp_path_factory.mktemp("x"), name, {"document": data})


@pytest.mark.slow
@settings(max_examples=150)
@given(host=JSON_VALUES, vm=JSON_VALUES, other=JSON_VALUES)
def test_random_json_in_place_of_records_is_refused_or_read(
    tmp_path_factory: pytest.TempPathFactory, host: object, vm: object, other: object
) -> None:
    cluster = {"host_info": [host], "vm_instance": [vm], "other_requirement": other}
    items = [{"kind": "Node", "metadata": host, "status": vm}, {"kind": "Pod", "metadata": vm, "spec": other}]

    for name, document in (("bytedance", {"cluster_list": [cluster]}), ("kubernetes", {"items": items})):
        data = json.dumps(document).encode("utf-8", "surrogatepass")
        try:
            result = read_document(tmp_path_factory.mktemp("x"), name, {"document": data})
        except InputError:
            continue
        assert isinstance(result, Cluster)
