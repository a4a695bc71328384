"""Fields of a mission file that the planner does not know.

Any of them could be a constraint, such as a van's `capacity` or a job's `zone`. So a field is carried along only if the
user asks for it, or if its name says that it describes the customer or the job.
"""

import re
import shlex
from collections.abc import Sequence

_DESCRIPTIVE_WORD = (
    "customer|client|contact|company|name|title|label|description|note|comment|remark|reference|ticket|invoice"
    "|address|street|city|town|zip|postal|postcode|location|phone|telephone|mobile|e?mail|url"
)
_DESCRIPTIVE_NAME = re.compile(f"((?:{_DESCRIPTIVE_WORD})s?)+(id|number|no|code)?")


def is_descriptive(name: str) -> bool:
    """Return whether the name consists of descriptive words only, as `Customer name` does and `customer_rank` not."""
    return _DESCRIPTIVE_NAME.fullmatch(re.sub(r"[\W\d_]", "", name.lower())) is not None


def expected_instead(names: Sequence[str]) -> str:
    """Return the end of the error message for the first of these unknown fields."""
    return (
        "a field that plans obey (who may do a task: use abilities and needs; loads, breaks and delays are not "
        f"supported). To plan without it: --carry {shlex.quote(','.join(names))}"
    )
