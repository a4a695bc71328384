"""A plan as commands of the systems that carry it out."""

import pytest

from allocenv.tools.vm.output.export import STYLES, export_commands
from allocenv.tools.vm.plan.document import Move, Plan

PLAN = Plan(
    source="x",
    objective="cpu:16",
    curve=(0.5, 0.4, 0.3, 0.3),
    moves=(
        Move(1, "shop/web-1", "n1", (0,), "n2", (0,), {"cpu": 1500, "memory": 512, "pods": 1}, 0.1, "one", 1),
        Move(2, "vms/virt-launcher-my-vm-x7k2p", "n1", (0,), "n3", (0,), {"cpu": 2000}, 0.1, "two", 2, owner="my-vm"),
        Move(3, "shop/web-2", "n2", (0,), "n2", (1,), {"cpu": 1000}, 0.0, "three", 2),
    ),
)


def test_virtual_machines_migrate_to_a_named_node() -> None:
    lines = export_commands(PLAN, "virtctl").splitlines()
    assert lines[6].startswith("virtctl migrate web-1 -n shop --addedNodeSelector kubernetes.io/hostname=n2  # ")
    assert lines[8].startswith("virtctl migrate my-vm -n vms --addedNodeSelector kubernetes.io/hostname=n3  # ")
    assert lines[9].startswith("# move 3: shop/web-2 stays on n2")


def test_servers_migrate_wave_by_wave() -> None:
    text = export_commands(PLAN, "openstack")
    lines = text[text.index("# wave 1") :].splitlines()

    assert lines[1].startswith("start migrate shop/web-1 n2  # ")
    assert lines[2] == "finish"
    assert lines[4].startswith("start migrate vms/virt-launcher-my-vm-x7k2p n3  # ")
    assert lines[-1] == "finish"


@pytest.mark.parametrize("style", sorted(STYLES.keys() - {"kubectl"}))  # that one refuses such names
def test_names_cannot_break_out_of_a_line(style: str) -> None:
    evil = Move(1, "a/b'; rm -rf / #", "n1", (0,), 'n"2\\', (0,), {"x:y": 1}, 0.0, "why\nnot", 1)
    text = export_commands(Plan("x", "cpu:16", (0.0, 0.0), (evil,)), style)

    assert not any(line.startswith("not") for line in text.splitlines())


@pytest.mark.parametrize("style", STYLES)
def test_every_export_begins_with_its_requirements(style: str) -> None:
    assert "# NEEDS " in "\n".join(export_commands(PLAN, style).splitlines()[:4])


def test_an_unknown_style_is_refused() -> None:
    with pytest.raises(ValueError, match="kubectl, virtctl, openstack"):
        export_commands(PLAN, "telnet")


@pytest.mark.parametrize("style", ["openstack", "proxmox", "virtctl"])
def test_a_script_that_migrates_live_machines_begins_by_saying_that_it_is_untested(style):
    _, first_line, second_line, *_ = export_commands(PLAN, style).splitlines()

    assert first_line.startswith("# CAUTION: this script migrates live machines.")
    assert second_line.startswith("# ")
