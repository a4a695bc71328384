"""The formats of the files that training and exporting store. `docs/how_to/upgrade.md` has the promise they keep."""

from allocenv.problems.objectives import with_present_objective
from allocenv.utils.migrations import Format

CHECKPOINT = Format(oldest=3)
MANIFEST = Format()
RUN_RESULTS = Format(migrations=[with_present_objective])
MODEL_CARD = Format()
SEARCH = Format()

#: A run stores only those parameters of its problem that differ from the defaults. So a change of one of these
#: defaults needs a migration that writes the old value, and so does a new setting whose default changes what is done.
CONFIG = Format()
