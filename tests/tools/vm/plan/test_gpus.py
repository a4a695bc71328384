"""Plans for clusters with GPUs: the objective `fill`, the report of stranded GPUs, and the suggestion of `fill`."""

import json

import pytest

import allocenv
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.check.report import check_vm
from allocenv.tools.vm.output.files import read_plan
from allocenv.tools.vm.output.overview import draw_overview
from allocenv.tools.vm.plan.stranding import FreeGPUs
from benchmarks.clusters.kubernetes_objects import cluster, node, pod
from tests.support.paths import DATA

CASES = DATA / "cases" / "vm"
STRANDED = CASES / "stranded_gpus.json"  # pods without GPUs leave 4 cores on each of two nodes with 4 idle GPUs
ONE_GPU = {"nvidia.com/gpu": "1"}


def plan_for(file, **options):
    return allocenv.plan("vm", file, seconds=0.2, **options)


def snapshot_with(folder, *items):
    file = folder / "cluster.json"
    file.write_text(json.dumps(cluster(*items)))
    return file


@pytest.mark.slow
def test_fill_moves_the_pods_that_take_the_cores_of_idle_gpus(tmp_path):
    plan = plan_for(STRANDED, objective="fill", out=tmp_path)

    moves = plan.document.moves
    assert sorted(move.vm for move in moves) == ["shop/etl-1", "shop/etl-2"]
    assert sorted(move.to_pm for move in moves) == ["c1", "c2"]
    assert [move.reason for move in moves] == ["makes 4 more GPUs usable"] * 2
    assert "8 of 8 free ones before the plan, 0 after it" in str(plan)
    assert "Try --objective fill" not in str(plan)

    # To the two pods in three that take no GPU, every free GPU is a fragment.
    stored = read_plan(tmp_path)
    assert stored.gpus.before == FreeGPUs(free=8, stranded=8, fragmented=8)
    assert stored.gpus.after == FreeGPUs(free=8, stranded=0, fragmented=pytest.approx(8 * 2 / 3))
    assert check_plan(stored, read_cluster(STRANDED))[1].gpus == stored.gpus

    figure = draw_overview(plan.planned.cluster, plan.planned.problem.compiled_objective, plan.planned.moves)
    assert figure.get_suptitle() == "8 → 0 stranded GPUs, 2 moves"


def test_a_plan_for_another_objective_reports_stranded_gpus_and_suggests_fill():
    report = str(plan_for(STRANDED, objective="nvidia.com/gpu:4"))

    assert "Nothing to be gained" not in report
    assert "8 of 8 free ones before the plan, 8 after it" in report
    assert "Try --objective fill: it lowers the stranded GPUs from 8 to 0 with 2 moves." in report


def test_fill_is_not_suggested_if_no_plan_would_free_a_gpu():
    report = str(plan_for(STRANDED, objective="nvidia.com/gpu:4", avoid=["c1", "c2"]))

    assert "8 of 8 free ones before the plan, 8 after it" in report
    assert "Try --objective fill" not in report


def test_the_gpus_of_a_drained_node_are_no_longer_free():
    assert "8 of 8 free ones before the plan, 4 of 4 after it" in str(plan_for(STRANDED, drain="g1"))


def test_the_gpus_of_a_pending_pod_are_no_longer_free(tmp_path):
    nodes = [node("g", cpu="8", extra={"nvidia.com/gpu": "2"}), node("c", cpu="8")]
    file = snapshot_with(tmp_path, *nodes, pod("etl-1", "g", cpu="7"), pod("train-1", None, cpu="4", extra=ONE_GPU))

    assert "2 of 2 free ones before the plan, 0 of 1 after it" in str(plan_for(file))


def test_without_a_pod_that_asks_for_a_gpu_none_is_called_stranded(tmp_path):
    file = snapshot_with(tmp_path, node("g", extra=ONE_GPU), pod("web-1", "g"))

    assert "Stranded GPUs are not known: no pod asks for a GPU" in str(plan_for(file))
    with pytest.raises(allocenv.UserError, match="fill does not apply to this cluster: no pod asks for a GPU"):
        plan_for(file, objective="fill")


def test_the_slots_of_a_device_scheduler_are_not_taken_for_gpus():
    """Each node lists 20 `nvidia.com/gpu` for its two cards."""
    plan = plan_for(CASES / "shared_gpus_hami.json")

    assert plan.document.gpus is None
    assert "Stranded GPUs are not known: only the device scheduler knows" in str(plan)


def test_a_cluster_without_gpus_gets_no_line_about_them():
    assert "GPU" not in str(plan_for(CASES / "repair_blocks_drain.json", drain="n1"))


@pytest.mark.slow
def test_a_pod_keeps_its_model_of_gpu_and_the_report_tells_what_another_would_gain(tmp_path):
    file = CASES / "gpu_model.json"
    plan = plan_for(file, objective="fill")

    assert plan.document.moves == ()
    assert "With --allow gpu-models, and 1 move to another model of GPU: 1 more GPU usable" in str(plan)
    assert "proven" not in str(plan)

    allowed_plan = plan_for(file, objective="fill", allow="gpu-models", out=tmp_path).document
    assert [move.to_pm for move in allowed_plan.moves] == ["t0"]
    assert not check_vm(tmp_path, file).has_failed_move

    (check,), _ = check_plan(allowed_plan, read_cluster(file))
    assert "t0 is not known to have the GPU model" in check.detail


INSTANCE_TYPE = "node.kubernetes.io/instance-type"


@pytest.mark.parametrize(
    ("resource", "label", "values"),
    [
        ("nvidia.com/mig-1g.5gb", "nvidia.com/gpu.product", ("A100", "A30", "A100")),
        ("nvidia.com/gpu", "cloud.google.com/gke-accelerator", ("nvidia-l4", "nvidia-tesla-t4", "nvidia-l4")),
        ("nvidia.com/gpu", "karpenter.k8s.aws/instance-gpu-memory", ("81920", "40960", "81920")),
        ("nvidia.com/gpu", INSTANCE_TYPE, ("g5.xlarge", "g4dn.xlarge", "g5.2xlarge")),
        ("amd.com/gpu", "amd.com/gpu.product-name", ("MI300X", "", "MI300X")),
    ],
)
def test_a_drain_moves_a_pod_only_to_its_own_model(tmp_path, resource, label, values):
    nodes = [
        node(name, labels={label: value}, extra={resource: "1"}) for name, value in zip("abc", values, strict=True)
    ]
    pods = [pod("llm-1", "a", extra={resource: "1"}), pod("web-1", "a")]

    plan = plan_for(snapshot_with(tmp_path, *nodes, *pods), drain="a").document
    assert {move.vm: move.to_pm for move in plan.moves}["default/llm-1"] == "c"

    plan = plan_for(snapshot_with(tmp_path, *nodes[:2], *pods), drain="a").document
    assert list(plan.drain["a"]) == ["default/llm-1"]
    assert "--allow gpu-models" in plan.drain["a"]["default/llm-1"]


def test_no_pod_changes_its_model_to_make_room_for_a_pending_one(tmp_path):
    nodes = [node(name, cpu, labels={INSTANCE_TYPE: name}, extra=ONE_GPU) for name, cpu in (("a", "8"), ("b", "2"))]
    file = snapshot_with(tmp_path, *nodes, pod("llm-1", "a", extra=ONE_GPU), pod("big-1", None, "8"))

    assert plan_for(file).document.moves == ()
    assert plan_for(file, allow="gpu-models").is_complete


@pytest.mark.slow
def test_pods_of_openb_keep_their_model():
    """The only other node with GPUs has another model. No pod uses its last GPU yet."""
    staying_pods = plan_for(DATA / "vm" / "openb", drain="n1").document.drain["n1"]
    with_switch = plan_for(DATA / "vm" / "openb", drain="n1", allow="gpu-models").document.drain["n1"]

    assert set(with_switch) < set(staying_pods) == {"p1", "p2", "p3"}
