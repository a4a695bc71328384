"""Which modules count as code that came with a stored file, and so need the user's trust. See SECURITY.md."""

import os
from pathlib import Path

from allocenv.agents.files.runs import is_run
from allocenv.utils.code.imports import files_run_by_import, package_folders


def untrusted_file(module_name: str, stored_file: Path) -> Path | None:
    """Return the file that importing a module would run, if that needs the user's permission."""
    code_files = files_run_by_import(module_name)
    if not code_files:
        return None

    folder = stored_file.parent
    is_within = is_run(folder) and any(_lies_in(code_file, folder) for code_file in code_files)
    is_around = any(_lies_in(stored_file, package) for package in package_folders(module_name))
    is_ours = module_name.partition(".")[0] == "allocenv"  # the built-in configs lie inside our own package
    is_program = any(code_file.stem == "__main__" for code_file in code_files)
    return code_files[-1] if is_within or (is_around and not is_ours) or is_program else None


def _lies_in(path: Path, folder: Path) -> bool:
    """Return whether a path is within a folder, as it is written or with its links followed."""
    ancestors = [*Path(os.path.abspath(path)).parents, *path.resolve().parents]
    return folder.exists() and any(ancestor.exists() and ancestor.samefile(folder) for ancestor in ancestors)
