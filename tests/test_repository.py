"""No file of the repository depends on, or names, a folder of the machine on which it was written."""

import re
import shutil
import subprocess

import pytest

from tests.support.paths import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("git") or not (ROOT / ".git").exists(), reason="needs git and a clone")

# Before a path stands no character of base64, in which pictures and scores are stored.
LOCAL_FOLDER = re.compile(r"(?<![\w/+.}])/(tmp|var/tmp|(private/)?var/folders|work|root)/\w|Local[\\/]+Temp[\\/]")
FOLDER_BESIDE_THE_CLONE = re.compile(r"\.\./shared\b|shared[\" ]*/[\" ]*data\b")


def files_that_match(pattern: re.Pattern[str]) -> list[str]:
    listing = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, encoding="utf-8")
    names = [name for name in listing.split("\0") if (ROOT / name).is_file()]
    return [name for name in names if pattern.search((ROOT / name).read_text(encoding="latin-1"))]


@pytest.mark.slow
def test_no_file_names_a_temporary_or_private_folder():
    assert files_that_match(LOCAL_FOLDER) == []


def test_only_the_ci_looks_for_data_beside_the_clone():
    top_folders = {name.split("/")[0] for name in files_that_match(FOLDER_BESIDE_THE_CLONE)}
    assert top_folders == {".ci"}
