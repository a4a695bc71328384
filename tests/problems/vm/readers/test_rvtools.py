"""VMware clusters, read from an export of RVTools."""

import pytest
from openpyxl import Workbook

from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.readers.rvtools_sheets import SheetColumns, parse_percentage, read_sheets
from allocenv.tools.vm.output.export import validate_style
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot

HOST_HEADER = "Host;Datacenter;Cluster;in Maintenance Mode;# Cores;# Memory"


def read_export(folder, vm_lines, host_lines):
    (folder / "RVTools_tabvInfo.csv").write_text("\n".join(vm_lines))
    (folder / "RVTools_tabvHost.csv").write_text("\n".join(host_lines))
    return read_cluster(folder)


@pytest.mark.parametrize(
    ("value", "number_format"),
    [(45, "General"), (0.45, "0%"), (0.45, "0.00%"), (45, '0" %"'), (45, r"0\%"), ("45%", "0%")],
)
def test_percentages_are_read_as_excel_displays_them(tmp_path, value, number_format):
    workbook = Workbook()
    sheet = workbook.create_sheet("vHost")
    sheet.append(["Cluster", "CPU usage %"])
    sheet.append([None, value])
    sheet["B2"].number_format = number_format
    workbook.save(tmp_path / "export.xlsx")

    (row,) = read_sheets(tmp_path / "export.xlsx", {"vHost": SheetColumns(["CPU usage %"], [])})["vHost"]

    assert parse_percentage(row, "CPU usage %") == pytest.approx(0.45)


@pytest.fixture
def two_clusters(tmp_path):
    """An export of two VMware clusters, with dots between thousands and line breaks within cells."""
    vm_lines = [
        "VM;Powerstate;CPUs;Memory;Annotation;Host",
        'a;poweredOn;24;32.768;"two\nlines";e1',
        'a;poweredOn;24;32.768;"two\nlines";e2',
        'off;poweredOff;24;32.768;"two\nlines";e2',
        'vCLS-1;poweredOn;24;32.768;"two\nlines";e2',
    ]
    host_lines = [
        HOST_HEADER,
        "e1;DC;one;False;32;524.157",
        "e2;DC;one;False;32;524.157",
        "e3;DC;two;False;32;524.157",
    ]
    return read_export(tmp_path, vm_lines, host_lines)


def test_equal_names_are_numbered_and_stopped_vms_and_vcls_agents_are_left_out(two_clusters):
    assert two_clusters.vm_ids == ("a (1)", "a (2)")


def test_a_host_offers_all_its_cores_and_95_percent_of_its_memory(two_clusters):
    assert two_clusters.capacity[:, 0].tolist() == [32_000, int(0.95 * 524_157)]


def test_vms_stay_in_their_vmware_cluster(two_clusters):
    assert two_clusters.allowed[two_clusters.class_of[0]].tolist() == [True, True, False]


def test_an_export_without_drs_rules_is_noted(two_clusters):
    assert "DRS rules" in two_clusters.notes[0].text


def test_a_script_for_another_platform_is_refused(two_clusters):
    with pytest.raises(ValueError, match="got one of format rvtools"):
        validate_style("openstack", two_clusters.format)


@pytest.fixture
def cluster_with_rules(tmp_path):
    """Five hosts with one VM each. A VM lists the kinds of its rules in the order of their names."""
    vm_lines = [
        "VM;Powerstate;CPUs;Memory;Host;Cluster rule(s);Cluster rule name(s)",
        'vm0;poweredOn;4;8192;e0;"Anti Affinity";"AA"',
        'vm1;poweredOn;4;8192;e1;"Anti Affinity, Affinity";"AA, near"',
        'vm2;poweredOn;4;8192;e2;"";""',
        'vm3;poweredOn;4;8192;e3;"Affinity";"near"',
        'vm4;poweredOn;4;8192;e4;"Affinity;Anti Affinity";"near;AA;more"',  # two kinds cannot be matched to three names
    ]
    host_lines = [HOST_HEADER, *(f"e{index};DC;one;False;32;524157" for index in range(5))]
    return read_export(tmp_path, vm_lines, host_lines)


def test_vms_with_rules_other_than_anti_affinity_are_pinned(cluster_with_rules):
    pin_reasons = cluster_with_rules.pin_reasons

    assert set(pin_reasons) == {"vm1", "vm3", "vm4"}
    assert all(reason.endswith("(near)") for reason in pin_reasons.values())
    assert "VM-Host rules" in cluster_with_rules.notes[0].text


def test_anti_affinity_rules_restrict_moves(cluster_with_rules):
    plan = plan_snapshot(cluster_with_rules, PlanRequest(drain_pms=["e0"], avoid=["e3"]), seconds=0.2).document
    assert [(move.vm, move.to_pm) for move in plan.moves] == [("vm0", "e2")]
