"""The built-in config of each task of the benchmark, as the manual names it."""

import re

from tests.support.paths import DOCS

_PAGE = (DOCS / "how_to" / "benchmark.md").read_text("utf-8")
TASK_CONFIGS = dict(re.findall(r"^\| (\S+) \| `(\S+)` \| .* \|$", _PAGE, re.M))
