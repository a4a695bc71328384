"""The example of a user's own sampler on the page of `budget/rounds`."""

import re
from pathlib import Path

from tests.support.paths import ROOT

PAGE = ROOT / "allocenv" / "problems" / "budget" / "rounds" / "README.md"


def page_blocks(language):
    """Return the page's blocks of code in a language."""
    return re.findall(rf"```{language}\n(.*?)```", PAGE.read_text("utf-8"), re.S)


def write_page_sampler():
    """Write the example into the working folder, under the name that the page gives it."""
    (code,) = (block for block in page_blocks("python") if "PromptSampler" in block)
    Path("my_method.py").write_text(code)
