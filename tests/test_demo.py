"""`make demo` runs the README's own commands, with the default configs."""

import re
import shlex
import subprocess
import sys
from importlib.metadata import packages_distributions

import pytest

from allocenv.agents.config import RunConfig
from tests.support.paths import ROOT


def allocenv_commands(text):
    """Return the arguments of each `allocenv` command that begins a line, by the command's name."""
    lines = re.findall(r"^(?:\S*/)?allocenv (\w+) (.*)", text, re.M)
    return {name: shlex.split(arguments, comments=True) for name, arguments in lines}


@pytest.mark.skipif(sys.platform == "win32", reason="needs make")
def test_the_demo_trains_what_the_readme_does_and_one_maskable_ppo_and_shortens_nothing():
    demo = allocenv_commands(subprocess.check_output(["make", "--dry-run", "demo-commands"], cwd=ROOT, text=True))
    readme = allocenv_commands((ROOT / "README.md").read_text("utf-8"))
    *configs, option, runs, _ = demo["train"]

    assert list(demo) == ["train", "evaluate", "compare"]
    assert option == "--out"
    assert set(readme["train"]) < set(configs)
    assert [RunConfig.load(name).agent for name in configs if name not in readme["train"]] == ["maskable_ppo"]
    assert demo["evaluate"] == [runs, ">/dev/null"]
    assert demo["compare"][0] == runs


@pytest.mark.slow
def test_the_environments_compile_with_the_packages_that_are_installed_first():
    """Make ignores a failure of that job, which would only slow the demo down."""
    (named,) = re.findall(r"\(INSTALL\) (numba .*)", (ROOT / "Makefile").read_text())
    their_dependencies = ["numpy", "llvmlite", "cloudpickle", "typing_extensions", "farama_notifications", "packaging"]
    present = {"allocenv", "docs", *named.replace("-", "_").split(), *their_dependencies, *sys.stdlib_module_names}
    absent = dict.fromkeys(packages_distributions().keys() - present)  # None in sys.modules makes an import fail

    script = f"import sys; sys.modules.update({absent}); import docs.demo.compile_environments"
    subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=True)
