"""The table of snapshot formats, and the detection of a file's format."""

import gc
import re
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Callable, Collection
from dataclasses import replace
from importlib import import_module
from os.path import isdir, isfile
from pathlib import Path
from typing import Any

from allocenv.problems.vm.cluster import Cluster, Overcommit, broken_groups
from allocenv.problems.vm.readers import REPLICAS_TOGETHER, SWITCHES
from allocenv.utils.errors import InputError
from allocenv.utils.io import decode_text, read_content
from allocenv.utils.tables import read_cells

FORMATS = ("bytedance", "kubernetes", "openb", "openstack", "proxmox", "rvtools", "table")
CSV_FORMATS = ("table", "openb")  # their modules have a function `recognises(path, header)`
HOSTS = ("openstack", "proxmox", "rvtools", "table")  # formats of hosts that may sell more vCPUs than they have

_FILES = {  # in a folder
    "hypervisors.json": "openstack", "servers.json": "openstack", "resources.json": "proxmox",
    "nodes.json": "kubernetes", "cluster-resources/nodes.json": "kubernetes",
}  # fmt: skip
_RVTOOLS_FILES = ("vinfo.csv", "vhost.csv")  # endings, in lower case
_WORKBOOKS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")  # first bytes of .xlsx and .xls


def read_cluster(
    path: str | Path,
    format: str | None = None,
    allow: Collection[str] = (),
    prices: Path | None = None,
    overcommit: Overcommit = None,
    drain: Collection[str] = (),
) -> Cluster:
    """Read a snapshot. The format is detected from the content unless it is given.

    `allow` names the reasons to ignore for which Kubernetes pods may not move: see `SWITCHES`. `prices` is a file with
    prices of instance types, for Kubernetes. `overcommit` says how many vCPUs virtualisation hosts may sell for each
    that they have (default: 1; for Proxmox and VMware, which have no such rule, see `hosts.py`).
    `drain` names machines that have to be emptied, whatever the marks of Kubernetes nodes or the rules of HA say.

    Raises:
        InputError: content in none of `FORMATS`, or invalid content.
        ValueError: an unknown name in `allow`, or prices of instance types or a ratio for another format.
    """
    path = Path(path)
    name, content = detect_format(path) if format is None else (format, None)
    if name not in FORMATS:
        raise InputError(str(path), "format", name, f"one of {', '.join(FORMATS)}")
    if unknown := set(allow) - SWITCHES.keys():
        raise ValueError(f"--allow: expected {', '.join(SWITCHES)}, got {min(unknown)!r}.")
    options: dict[str, Any] = {"content": content} if name in ("bytedance", "kubernetes") else {}
    if name == "kubernetes":
        options["prices"] = None if prices is None else Path(prices)
    elif prices is not None:
        raise ValueError("--prices: expected a Kubernetes snapshot; the CSV tables have a column price in pms.csv.")
    if name in ("kubernetes", "openstack", "proxmox"):
        options["allow"] = allow
    if name in ("kubernetes", "proxmox", "rvtools"):
        options["drain"] = drain
    if isinstance(overcommit, dict) and name not in ("proxmox", "rvtools"):
        raise InputError(str(path), "format", name, "proxmox or rvtools, for which the plan was made")
    if name in HOSTS:
        options["overcommit"] = overcommit
    elif overcommit is not None:
        raise ValueError(f"--overcommit: expected it for {', '.join(HOSTS)} only, got it for {name}.")
    read: Callable[..., Cluster] = getattr(
        import_module(f"{__package__}.{name}" + (".reader" if name == "kubernetes" else "")), f"read_{name}"
    )
    collects = gc.isenabled()
    gc.disable()  # reading creates millions of objects that stay; scanning them takes a third of its time
    try:
        cluster = read(path, **options)
    finally:
        if collects:
            gc.enable()
    # The groups of a Kubernetes snapshot may be stricter than its rules, so its reader judges the rules themselves.
    broken = [] if name == "kubernetes" else broken_groups(cluster)
    replicas = () if REPLICAS_TOGETHER in allow else cluster.replicas
    return replace(cluster, format=name, replicas=replicas, hard_rules=(*cluster.hard_rules, *broken))


def detect_format(path: Path) -> tuple[str, bytes | None]:
    """Detect the format of a file or folder. Return its name in `FORMATS`, and the content of a file."""
    if isdir(path) and (name := next((name for file, name in _FILES.items() if isfile(path / file)), None)):
        return name, None
    if any(file.name.lower().endswith(_RVTOOLS_FILES) for file in (path.glob("*") if isdir(path) else [path])):
        return "rvtools", None
    if _FILES.get(path.name) == "openstack":
        return "openstack", None
    content = None if isdir(path) else read_content(path)
    if content is not None:  # not decoded yet: JSON may have hundreds of megabytes
        if content.startswith(_WORKBOOKS):
            return "rvtools", None
        if content.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):  # as PowerShell redirects output
            content = decode_text(str(path), content).encode()
        first = content[:1000].removeprefix(BOM_UTF8).lstrip()
        if re.match(rb'\[|\{[^\[{]*"data"\s*:', first) and re.search(rb'"node\\?/', content):
            return "proxmox", content
        if first.startswith(b"{"):
            found = re.search(b'"(cluster_list|items)"', content)
            if found is None:
                raise _unknown(path, "other JSON")
            return ("bytedance" if found[1] == b"cluster_list" else "kubernetes"), content
    text = "" if content is None else decode_text(str(path), content).lstrip()
    if text.startswith(("apiVersion:", "items:", "- ")):
        raise InputError(str(path), "content", "YAML", "JSON, as from `kubectl get nodes,pods -A -o json`")
    header = set(next(read_cells(str(path), text[: 1 << 16]), (0, list[str]()))[1])
    for name in CSV_FORMATS:
        if import_module(f"{__package__}.{name}" + (".reader" if name == "kubernetes" else "")).recognises(
            path, header
        ):
            return name, content
    raise _unknown(path, "a folder of neither" if content is None else text[:40])


def _unknown(path: Path, found: str) -> InputError:
    known = (
        "a ByteDance / VMR2L snapshot (JSON with `cluster_list`), `kubectl get nodes,pods -A -o json`, "
        "`pvesh get /cluster/resources`, an RVTools workbook, OpenB's node and pod lists (CSV), or a folder with "
        "pms.csv and vms.csv, with nodes.json, with lists of the openstack client or with CSV files of RVTools"
    )
    return InputError(str(path), "content", found, known)
