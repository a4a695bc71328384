"""Detection of a snapshot's format from its file names and content."""

import re
from codecs import BOM_UTF8
from os.path import isdir, isfile
from pathlib import Path

from allocenv.problems.vm.readers.openb import POD_COLUMNS, is_openb
from allocenv.problems.vm.readers.table import REQUIRED_COLUMNS, is_table
from allocenv.utils.errors import InputError
from allocenv.utils.files.headers import is_among
from allocenv.utils.files.io import decode_text, encoding_of, open_text, read_content
from allocenv.utils.files.tables import HEAD_CHARACTERS, read_header

_FORMAT_BY_FILE_NAME = {
    "hypervisors.json": "openstack",
    "servers.json": "openstack",
    "resources.json": "proxmox",
    "nodes.json": "kubernetes",
    "cluster-resources/nodes.json": "kubernetes",
}
_RVTOOLS_SUFFIXES = ("vinfo.csv", "vhost.csv")
_WORKBOOK_SIGNATURES = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")  # the first bytes of .xlsx and .xls
_YAML_PREFIXES = ("apiVersion:", "items:", "- ")

_PROXMOX_START = re.compile(rb'\[|\{[^\[{]*"data"\s*:')  # a list, bare or within `data`
_PROXMOX_NODE_ID = re.compile(rb'"node\\?/')
_TOP_LEVEL_KEY = re.compile(b'"(cluster_list|items)"')

_KNOWN_FORMATS = (
    "a ByteDance / VMR2L snapshot (JSON with `cluster_list`), `kubectl get nodes,pods -A -o json`, "
    "`pvesh get /cluster/resources`, an RVTools workbook, OpenB's node and pod lists (CSV), or a folder with "
    "pms.csv and vms.csv, with nodes.json, with openstack client lists or with RVTools CSV files"
)


def detect_format(path: Path) -> tuple[str, bytes | None]:
    """Return the format of a file or folder, and the file's content if it had to be read.

    Raises:
        InputError: the format is not known.
    """
    if format := _format_by_name(path):
        return format, None
    if isdir(path):
        return _csv_format(path, [], "a folder without such files"), None

    # The content is not decoded yet, since a JSON file may be hundreds of megabytes.
    content = read_content(path)
    if content.startswith(_WORKBOOK_SIGNATURES):
        return "rvtools", None
    if encoding_of(content) != "utf-8-sig":  # as PowerShell redirects output
        content = decode_text(str(path), content).encode()
    if format := _json_format(path, content):
        return format, content

    with open_text(str(path), content) as stream:
        text = stream.read(HEAD_CHARACTERS).lstrip()
    if text.startswith(_YAML_PREFIXES):
        raise InputError(str(path), "content", "YAML", "JSON, as from `kubectl get nodes,pods -A -o json`")

    header = read_header(str(path), content, is_among((*REQUIRED_COLUMNS, *POD_COLUMNS)))
    return _csv_format(path, header.names, text[:40]), content


def _format_by_name(path: Path) -> str | None:
    files = [path]
    if isdir(path):
        for file_name, format in _FORMAT_BY_FILE_NAME.items():
            if isfile(path / file_name):
                return format
        files = list(path.glob("*"))

    if any(file.name.lower().endswith(_RVTOOLS_SUFFIXES) for file in files):
        return "rvtools"
    if _FORMAT_BY_FILE_NAME.get(path.name) == "openstack":  # the reader then takes the whole folder
        return "openstack"
    return None


def _json_format(path: Path, content: bytes) -> str | None:
    start = content[:1000].removeprefix(BOM_UTF8).lstrip()
    if _PROXMOX_START.match(start) and _PROXMOX_NODE_ID.search(content):
        return "proxmox"
    if not start.startswith(b"{"):
        return None

    if start.startswith(b'{"$type"'):
        expected = (
            "a snapshot, such as `allocenv data generate vm --out cluster.json` writes. "
            "`train` and `evaluate` also take the set's whole folder"
        )
        raise InputError(str(path), "content", "one instance of a stored set", expected)

    key = _TOP_LEVEL_KEY.search(content)
    if key is None:
        raise InputError(str(path), "content", "other JSON", _KNOWN_FORMATS)
    return "bytedance" if key[1] == b"cluster_list" else "kubernetes"


def _csv_format(path: Path, header: list[str], description: str) -> str:
    """Return the CSV format of a file with this header, or of a folder. The error quotes `description`."""
    if is_table(path, header):
        return "table"
    if is_openb(path, header):
        return "openb"
    raise InputError(str(path), "content", description, _KNOWN_FORMATS)
