"""A policy as one C header without dependencies. The C code is in the folder `c`; this module adds the constants."""

import re
import textwrap
from importlib.resources import files

from allocenv.problems.storage.simulator.admission import MAX_RUN_PAGES
from allocenv.problems.storage.simulator.devices import MEAN_SQRT_DISTANCE, READ, WRITE
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.solvers import frequency
from allocenv.utils.errors import UserError

SOURCES = files("allocenv.tools.storage.export") / "c"
PREFIX = "tier"  # of every name in the sources
POLICIES = ("admission", "frequency")

C_IDENTIFIER = re.compile(r"[A-Za-z][A-Za-z0-9_]{0,30}")
LOCAL_INCLUDE = re.compile(r'#include "(\w+\.h)"\n')
# Whatever could end a comment: unprintable characters, comment marks, backslashes and trigraphs.
UNSAFE_IN_COMMENT = re.compile(r"[^ -~]|[*/]{2}|\\|\?\?")

SYSTEM_INCLUDES = """\
#ifdef __KERNEL__
#include <linux/types.h>
#else
#include <stdbool.h>
#include <stdint.h>
#endif
"""


def render_header(policy: str, rules: Rules, name: str = PREFIX, origin: str = "") -> str:
    """Return the text of the header.

    Args:
        policy: one of POLICIES.
        rules: the system, whose first two devices become the fast and the slow one.
        name: a C identifier that prefixes every name in the header.
        origin: a sentence on what the header was made for, which becomes a comment.

    Raises:
        UserError: the name is not a C identifier.
    """
    validate_name(name)
    constants = "".join(f"#define TIER_{key} {value}\n" for key, value in _constants(policy, rules).items())

    def included_text(match: re.Match[str]) -> str:
        if match[1] == "config.h":
            return f"{SYSTEM_INCLUDES}\n/* @origin */\n{constants}"
        return (SOURCES / match[1]).read_text()

    text = LOCAL_INCLUDE.sub(included_text, (SOURCES / f"{policy}.h").read_text())
    text = re.sub(r"\b(tier(?=_)|(?<=struct )tier\b)", name, text)
    text = re.sub(r"\bTIER_", f"{name.upper()}_", text)

    comment = f"Written by `allocenv export storage`. {UNSAFE_IN_COMMENT.sub('?', origin)}"
    return text.replace("/* @origin */", "/*\n" + textwrap.indent(textwrap.fill(comment, 116), " * ") + "\n */")


def validate_name(name: str) -> None:
    """Raise UserError for a name that is not a C identifier."""
    if not C_IDENTIFIER.fullmatch(name):
        raise UserError(f"Expected a name of up to 31 letters, digits and _, that begins with a letter, got {name!r}.")


def _constants(policy: str, rules: Rules) -> dict[str, str]:
    """Return the policy's macros without their prefix, each with its value and any comment."""
    if policy == "frequency":
        settings = frequency.TUNED_SETTINGS
        return {
            "HALF_LIFE": f"{round(settings.half_life)} /* of the counts, in page accesses per page of capacity */",
            "THRESHOLD_PERCENT": f"{round(100 * settings.threshold)} /* of a use: the count to enter free space */",
            "MARGIN_PERCENT": f"{round(100 * settings.margin)} /* of a use: the lead over the victim's count */",
            "MAX_RUN_PAGES": f"{MAX_RUN_PAGES} /* that one I/O evicts */",
        }

    return _device_constants(rules) | {"MAX_RUN_PAGES": f"{MAX_RUN_PAGES} /* that one I/O evicts */"}


def _device_constants(rules: Rules) -> dict[str, str]:
    """Return the expected times of an I/O's first page, a mean seek included, and of each further page."""
    timing = rules.timing
    seek_us = timing.track_us + (timing.full_seek_us - timing.track_us) * MEAN_SQRT_DISTANCE + timing.rotation_us

    constants = {}
    for device, device_name in enumerate(("FAST", "SLOW")):
        for op, op_name in ((READ, "READ"), (WRITE, "WRITE")):
            first_page_ns = round(1000 * (timing.first_page_us[op, device] + seek_us[device]))
            next_page_ns = round(1000 * timing.next_page_us[op, device])
            constants[f"{device_name}_{op_name}_NS"] = f"{first_page_ns} /* the first page of an I/O */"
            constants[f"{device_name}_{op_name}_NEXT_NS"] = f"{next_page_ns} /* each further page */"

    constants["WEAR_NS"] = f"{round(1000 * rules.wear_us)} /* the price of writing a page to the fast device */"
    return constants
