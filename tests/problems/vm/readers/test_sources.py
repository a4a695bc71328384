"""The cluster readers take each field for what it is. Each test names the source that prints or uses the field."""

import pytest

from allocenv.problems.vm.readers.openstack_lists import COMMANDS
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.utils.errors import InputError
from tests.problems.vm.readers import test_openstack as nova
from tests.problems.vm.readers import test_proxmox as pve
from tests.problems.vm.readers.kubernetes.test_reader import node, pod
from tests.support.notes import words
from tests.support.troubled_clusters import GIB, write_json


def broken_rules(cluster):
    return plan_snapshot(cluster, PlanRequest("balance"), seconds=0.05).document.violations


# Kubernetes


def read_objects(folder, *items, **options):
    file = write_json(folder / "cluster.json", {"kind": "List", "items": [node("a"), node("b"), *items]})
    return read_cluster(file, **options)


@pytest.mark.parametrize(
    ("phase", "ready", "healthy", "desired", "policy", "n_budgets", "may_be_evicted"),
    [
        ("Running", "False", 2, 2, None, 1, True),
        ("Running", "False", 1, 2, "AlwaysAllow", 1, True),
        ("Pending", "False", 1, 2, None, 2, True),
        ("Running", "False", 1, 2, "IfHealthyBudget", 1, False),
        ("Running", "False", 0, 0, None, 1, False),
        ("Running", "False", 2, 2, "AlwaysAllow", 2, False),
        ("Running", "True", 2, 2, "AlwaysAllow", 1, False),
    ],
)
def test_when_an_exhausted_budget_holds_a_pod(
    tmp_path, phase, ready, healthy, desired, policy, n_budgets, may_be_evicted
):
    """`EvictionREST.Create` in pkg/registry/core/pod/storage/eviction.go."""
    web = pod("web-1", "a", {"app": "web"})
    web["status"] = {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}
    budget = {
        "kind": "PodDisruptionBudget",
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "unhealthyPodEvictionPolicy": policy},
        "status": {"disruptionsAllowed": 0, "currentHealthy": healthy, "desiredHealthy": desired},
    }
    budgets = [budget | {"metadata": {"name": f"web-{i}", "namespace": "d"}} for i in range(n_budgets)]

    cluster = read_objects(tmp_path, web, *budgets, drain=["a"])

    assert cluster.movable.tolist() == [may_be_evicted]
    assert not (may_be_evicted and cluster.budget_of)


@pytest.mark.parametrize("form", ["file", "nested", "folder"])
def test_a_page_of_a_list_is_refused(tmp_path, form):
    """`ListMeta` of the API: `continue` is set if there is more."""
    page = {"kind": "NodeList", "metadata": {"continue": "e" * 600}, "items": [node("a")]}
    file = write_json(tmp_path / "nodes.json", {"kind": "List", "items": [page]} if form == "nested" else page)

    with pytest.raises(InputError, match="only one page"):
        read_cluster(tmp_path if form == "folder" else file)


@pytest.mark.parametrize(
    ("wanted", "allocated", "is_infeasible", "millicores"),
    [(1, 4, False, 4000), (6, 4, False, 6000), (6, 4, True, 4000)],
)
def test_a_pod_level_resize_counts_what_the_scheduler_counts(tmp_path, wanted, allocated, is_infeasible, millicores):
    """`PodRequests` in k8s.io/component-helpers/resource."""
    resized = pod("db", "a", resources={"requests": {"cpu": str(wanted)}})
    resized["metadata"]["ownerReferences"] = []  # so it stays, with what it holds now
    resized["status"] = {"resources": {"requests": {"cpu": "1"}}, "allocatedResources": {"cpu": str(allocated)}}
    if is_infeasible:
        resized["status"]["conditions"] = [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]

    assert read_objects(tmp_path, resized).used[0].tolist() == [millicores, 0]


# Proxmox


@pytest.mark.parametrize(
    ("fields", "system_gib"),
    [({"memhost": 16 * GIB}, 4), ({"memhost": 14 * GIB}, 8), ({}, 4), ({"kind": "lxc", "mem": 13 * GIB}, 10)],
)
def test_memory_that_a_guest_leaves_unused_inside_is_not_the_systems(tmp_path, fields, system_gib):
    """`vmstatus` in qemu-server's QemuServer.pm: the balloon driver's figure replaces `mem`, but not `memhost`."""
    guests = [pve.guest(vmid, "pve1", maxmem=16 * GIB, **fields) for vmid in (100, 101)]

    cluster = read_cluster(write_json(tmp_path / "cluster.json", [pve.node("pve1", mem=36 * GIB), *guests]))

    assert cluster.n_vms == 2
    assert cluster.capacity[1].tolist() == [(64 - system_gib) * 1024]


RULE = {"rule": "db", "type": "node-affinity", "resources": "vm:100", "nodes": "pve1:2,pve2:1"}
GROUP = {"group": "db", "type": "group", "nodes": "pve1:2,pve2:1"}


def read_ha_cluster(folder, host, rule, member):
    resources = [*(pve.node(f"pve{i}") for i in (1, 2, 3)), pve.ha_guest(100, host)]
    members = {} if member is None else {"members": [{"sid": "vm:100", "type": "vm", "state": "started", **member}]}
    return read_cluster(pve.write_lists(folder, resources=resources, rules=[rule], **members))


@pytest.mark.parametrize(
    ("host", "rule", "member", "is_broken"),
    [
        ("pve2", GROUP, {"group": "db"}, True),
        ("pve2", GROUP | {"nofailback": 1}, {"group": "db"}, False),
        ("pve3", GROUP | {"nofailback": 1}, {"group": "db"}, False),
        ("pve3", GROUP | {"nofailback": 1, "restricted": 1}, {"group": "db"}, True),
        ("pve2", RULE, {}, True),
        ("pve2", RULE | {"strict": 1}, {"failback": 0}, False),
        ("pve3", RULE | {"strict": 1}, {"failback": 0}, True),
        ("pve2", RULE, None, False),
        ("pve3", RULE | {"strict": 1}, None, True),
    ],
)
def test_a_guest_is_misplaced_only_if_ha_would_move_it(tmp_path, host, rule, member, is_broken):
    """`select_service_node` in pve-ha-manager's Manager.pm, and `index` in its API2/HA/Resources.pm."""
    assert bool(broken_rules(read_ha_cluster(tmp_path, host, rule, member))) == is_broken


def test_without_failback_the_priorities_are_a_preference(tmp_path):
    cluster = read_ha_cluster(tmp_path, "pve1", RULE, {"failback": 0})

    assert cluster.allowed[cluster.class_of[0]].all()
    assert any("node priority" in rule.name for rule in cluster.preferences)


# OpenStack


def write_two_hosts(folder, server_fields=(), **lists):
    hosts = [nova.hypervisor(f"nova{i}", n_servers=2) for i in (1, 2)]
    servers = [nova.server(i, f"nova{1 + i // 2}") | dict(server_fields) for i in range(4)]
    return nova.write_cloud(folder, hosts, servers, **lists)


@pytest.mark.parametrize(("members", "limit"), [((0, 1, 2), 2), ((0, 2), 1)])
def test_the_limit_of_a_group_is_the_most_members_on_one_host(tmp_path, members, limit):
    """`ListServerGroup` in the client's server_group.py has no column for the rules."""
    group = {"ID": "g", "Name": "web", "Policy": "anti-affinity", "Members": list(map(nova.uuid, members))}

    cluster = read_cluster(write_two_hosts(tmp_path, groups=[group | {"Project Id": "p", "User Id": "u"}]))

    assert cluster.group_limit.tolist() == [limit]
    assert not broken_rules(cluster)
    assert ("(g: 2)" in words(cluster.notes)) == (limit == 2)


@pytest.mark.parametrize(
    "columns",
    [{"Flavor Name": None, "Flavor": "m1.large"}, {"Flavor Name": "", "Flavor ID": "1"}],
    ids=["2.47", "2.46"],
)
def test_a_flavor_that_was_made_anew_gives_no_size_to_older_servers(tmp_path, columns):
    """`ListServer` in the client's server.py prints the name at boot from 2.47 on, and before that the flavor's id."""
    larger = nova.flavor("9", "m1.large", VCPUs=4 * nova.SERVER_VCPUS)

    cluster = read_cluster(write_two_hosts(tmp_path, columns, flavors=[larger]))

    assert not cluster.movable.any()
    assert cluster.used[0].tolist() == [2000 * nova.SERVER_VCPUS] * 2


# The file that the user names


@pytest.mark.parametrize("format", ["kubernetes", "openstack", "proxmox"])
@pytest.mark.parametrize("is_detected", [True, False])
def test_the_named_file_is_read_or_refused(tmp_path, format, is_detected):
    if format == "openstack":
        write_two_hosts(tmp_path)
    elif format == "proxmox":
        read_ha_cluster(tmp_path, "pve1", RULE, {})
    else:
        write_json(tmp_path / "nodes.json", {"kind": "List", "items": [node("a"), pod("web", "a")]})

    # Every other file stays whole, so that a reader which went by their names alone would succeed.
    for file in list(tmp_path.iterdir()):
        content = file.read_text()
        for named in (file.with_stem(f"{file.stem}_today"), file):
            named.write_text(content[:-1])
            with pytest.raises(InputError, match=named.name):
                read_cluster(named, None if is_detected else format)
        file.write_text(content)


@pytest.mark.parametrize("name", COMMANDS)
def test_any_list_of_openstack_stands_for_its_folder(tmp_path, name):
    write_two_hosts(tmp_path, aggregates=[])

    assert read_cluster(tmp_path / name, "openstack").n_vms == 4
