"""The formats of the files that training and exporting store. `docs/how_to/upgrade.md` has the promise they keep."""

from functools import partial

from allocenv.agents.files.earlier_formats import (
    config_in_view,
    config_without_guard,
    manifest_with_choices,
    search_with_choices,
)
from allocenv.problems.objectives import with_present_objective
from allocenv.utils.migrations import Format

CHECKPOINT = Format(oldest=3)
MANIFEST = Format(migrations=[manifest_with_choices])
RUN_RESULTS = Format(migrations=[with_present_objective])
MODEL_CARD = Format()
SEARCH = Format(migrations=[search_with_choices])

#: A run stores only those parameters of its problem that differ from the defaults. So a change of one of these
#: defaults needs a migration that writes the old value, and so does a new setting whose default changes what is done.
#: The migrations take the nested tables of a config.toml, of a model card's `config`, or of a search.
CONFIG = Format(
    migrations=[config_without_guard, partial(config_in_view, "task", 1)],
    key="config_format",  # `format` is a parameter of some problems
)
