"""Feigning another version of allocenv."""

import sys

from allocenv.utils.code.provenance import library_version


def feign_later_version(monkeypatch):
    for name, module in list(sys.modules.items()):
        if name.startswith("allocenv.") and vars(module).get("library_version") is library_version:
            monkeypatch.setattr(module, "library_version", lambda: "99.0")
