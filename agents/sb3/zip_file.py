"""Reading the .zip file of a Stable-Baselines3 model, which may come from another version of Python.

SB3 stores a function or class of a script as bytecode. Another Python would misread that, and may crash.
"""

import base64
import json
import pickletools
import re
import sys
import zipfile
from pathlib import Path
from typing import Any, NamedTuple

from stable_baselines3.common.save_util import load_from_zip_file

from allocenv.utils.errors import InputError, UserError

POLICY_ENTRIES = ("policy_class", "observation_space", "action_space", "policy_kwargs")  # all that acting needs


class ModelFile(NamedTuple):
    """The content of such a file."""

    attributes: dict[str, Any]  # of the model; those that hold another Python's bytecode are None
    weights: Any  # of its policy
    python: tuple[int, ...]  # the version that has saved it, as in (3, 11); empty if that is not known


def read_model_file(file: Path) -> ModelFile:
    """Read a file written by `model.save`. It contains pickles, so that can run arbitrary code.

    Raises:
        InputError: the file is damaged, names a class that cannot be imported, or its policy needs foreign bytecode.
    """
    try:
        with zipfile.ZipFile(file) as archive:
            python = _python_of(archive)
            entries = json.loads(archive.read("data"))

        is_foreign = python != sys.version_info[:2]
        skipped = {name: None for name, entry in entries.items() if is_foreign and _holds_bytecode(entry)}
        if skipped.keys().isdisjoint(POLICY_ENTRIES):
            attributes, parameters, _ = load_from_zip_file(file, custom_objects=skipped, device="cpu")
            if attributes is None or not attributes.keys() >= set(POLICY_ENTRIES):
                raise UserError("no whole model in the archive")
            return ModelFile(attributes, parameters["policy"], python)
    except Exception as error:  # unpickling can raise anything
        expected = "a file of model.save() whose policy classes can be imported"
        raise InputError(str(file), "content", f"{type(error).__name__}: {error}", expected) from error

    version = ".".join(map(str, python)) or "of an unknown version"
    raise InputError.saying(
        str(file),
        f"its policy holds a script's code as bytecode of Python {version}, which this Python cannot run. To get its "
        "weights, build the model again as that script did, call model.set_parameters with this file, and save it",
    )


def _python_of(archive: zipfile.ZipFile) -> tuple[int, ...]:
    system = archive.read("system_info.txt") if "system_info.txt" in archive.namelist() else b""
    version = re.search(rb"Python: (\d+)\.(\d+)", system)
    return tuple(map(int, version.groups())) if version else ()


def _holds_bytecode(entry: object) -> bool:
    """Return whether an entry is a pickle that would build a code object. It is not unpickled for that."""
    if not (isinstance(entry, dict) and ":serialized:" in entry):
        return False
    return any(argument == "CodeType" for _, argument, _ in pickletools.genops(base64.b64decode(entry[":serialized:"])))
