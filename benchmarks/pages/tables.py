"""Measure stored evaluations again, each by the command that is stored with it. This needs the real data.

    python -m benchmarks.pages.tables [NAME...]

The evaluation NAME is benchmarks/results/NAME/results.json. To add one, run `allocenv evaluate` with that folder as
`--out`, and then this script, which also records what it rests on.
"""

import argparse
import shlex
import shutil
import subprocess
import sys

from allocenv.evaluation.files.result_files import read_results
from allocenv.problems.registry import REGISTRY
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import ROOT, STORED


def table_names() -> list[str]:
    """Return the names of all stored evaluations."""
    return sorted(path.name for path in STORED.iterdir() if path.is_dir())


def stored_arguments(name: str) -> list[str]:
    """Return the arguments of the `allocenv` command that produced an evaluation."""
    return shlex.split(read_results(STORED / name).command)[1:]


def problem_of(name: str) -> str:
    """Return the built-in problem of an evaluation, or its form, such as `storage/migration`."""
    problems = {entry.env_name: problem for problem, entry in REGISTRY.items()}
    for problem, entry in REGISTRY.items():
        problems |= {form.env_name: f"{problem}/{form_name}" for form_name, form in entry.forms.items()}

    results = read_results(STORED / name)
    return problems.get(results.environment, results.problem.removesuffix("-curves"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="default: all")
    names = parser.parse_args().names or table_names()

    if unknown := set(names) - set(table_names()):
        parser.error(f"expected names among {', '.join(table_names())}; got {', '.join(sorted(unknown))}")

    for name in names:
        command = [sys.executable, "-m", "allocenv", *stored_arguments(name)]
        shutil.rmtree(STORED / name)  # `evaluate` replaces nothing, and git has the old results
        subprocess.run(command, cwd=ROOT, check=True)
        record_basis(name, problem_of(name))


if __name__ == "__main__":
    main()
