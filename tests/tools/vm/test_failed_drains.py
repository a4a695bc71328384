"""A drain that fails says why, and a plan names what it leaves out."""

import json

import pytest

import allocenv
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.tools.vm.check.report import check_vm
from allocenv.tools.vm.output.files import read_plan
from allocenv.tools.vm.search.shortfall import find_shortfall
from allocenv.utils.errors import UserError
from tests.support.troubled_clusters import write_json

pytestmark = pytest.mark.slow

GIB = 2**30


def write_proxmox(folder, guests, *others):
    """Write the hosts a and b of 100 GiB, given each guest's host, GiB and status."""
    size = {"maxcpu": 64, "maxmem": 100 * GIB}
    resources = [{"type": "node", "id": f"node/{name}", "node": name, "status": "online", **size} for name in "ab"]
    for number, (host, gib, status) in enumerate(guests, 100):
        guest = {"type": "qemu", "id": f"qemu/{number}", "vmid": number, "name": f"vm{number}", "node": host}
        resources.append(guest | {"status": status, "maxcpu": 1, "maxmem": gib * GIB})
    return write_json(folder / "cluster.json", [*resources, *others])


def drain(cluster, seconds=0.3, **options):
    return allocenv.plan("vm", cluster, drain="a", seconds=seconds, out=cluster.parent / "plan", **options)


@pytest.mark.parametrize(("gib", "reserve"), [(17, 0.025), (20, 0)])
def test_if_only_the_reserve_is_in_the_way_a_lower_one_is_named_and_works(tmp_path, gib, reserve):
    cluster = write_proxmox(tmp_path, [("a", gib, "running"), ("b", 80, "running")])

    blocked = drain(cluster)
    assert "kept in reserve" in blocked.document.drain["a"]["qemu/100 (vm100)"]
    assert f"With --memory-reserve {reserve}: 1 of 1" in str(blocked)
    assert "--seconds" not in str(blocked)

    assert drain(cluster, memory_reserve=reserve).is_complete
    assert not check_vm(tmp_path / "plan", cluster).has_failed_move


def test_a_drain_that_cannot_fit_shows_the_sum_and_blames_nothing_else(tmp_path):
    result = drain(write_proxmox(tmp_path, [("a", 12, "running"), ("a", 12, "running"), ("b", 80, "running")]), 0.001)

    assert "need 24 GiB memory, and the machines open to them have 15 GiB memory free" in str(result)
    assert not any(advice in str(result) for advice in ("in time", "--seconds", "in the way"))


@pytest.mark.parametrize(("may_leave_pool", "is_short"), [(False, True), (True, False)])
def test_room_counts_only_where_some_vm_can_make_use_of_it(may_leave_pool, is_short):
    pool = frozenset("ab")
    leaving = VM("leaving", "a", (0,), {"cpu": 6000}, may_run_on=pool)
    other = VM("other", "b", (0,), {"cpu": 6000}, may_run_on=None if may_leave_pool else pool)
    cluster = build_cluster("x", [PM(name, ({"cpu": 8000},)) for name in "abc"], [leaving, other])

    assert bool(find_shortfall(cluster, ["a"], cluster.active)) == is_short


def test_a_vm_that_fits_is_moved_however_short_the_time_is(tmp_path):
    assert drain(write_proxmox(tmp_path, [("a", 8, "running")]), seconds=1e-9).is_complete


def test_stopped_guests_are_named_and_local_disks_are_not_vouched_for(tmp_path):
    storage = {"type": "storage", "storage": "local-lvm", "content": "images", "shared": 0}
    guests = [("a", 8, "running"), ("a", 8, "stopped"), ("b", 8, "stopped")]

    report = str(drain(write_proxmox(tmp_path, guests, storage)))

    assert "vm101" in report
    assert "vm102" not in report
    assert "room for local disks is not checked" in report
    assert read_plan(tmp_path / "plan").stopped == {"a": ("qemu/101 (vm101)",)}


def test_powered_off_vms_of_vmware_are_named(tmp_path):
    (tmp_path / "RVTools_tabvHost.csv").write_text("Host,Cluster,# Cores,# Memory\na,c,8,65536\nb,c,8,65536\n")
    vms = "VM,Powerstate,CPUs,Memory,Host\nweb,poweredOn,1,1024,a\narchive,poweredOff,1,1024,a\n"
    (tmp_path / "RVTools_tabvInfo.csv").write_text(vms)

    assert allocenv.plan("vm", tmp_path, drain="a", seconds=0.2).document.stopped == {"a": ("archive",)}


def test_an_earlier_plan_has_the_reserve_of_its_time(tmp_path):
    drain(write_proxmox(tmp_path, [("a", 8, "running")]))
    document = json.loads((tmp_path / "plan" / "plan.json").read_text()) | {"allocenv_plan": 1}
    del document["checksum"], document["memory_reserve"]

    assert read_plan(write_json(tmp_path / "earlier.json", document)).memory_reserve == 0.05


def test_a_format_without_a_reserve_refuses_the_option(tmp_path):
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib\na,8,8\n")
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib\nv,a,1,1\n")

    with pytest.raises(UserError, match="--memory-reserve: expected it for proxmox, rvtools only"):
        allocenv.plan("vm", tmp_path, memory_reserve=0.1)
