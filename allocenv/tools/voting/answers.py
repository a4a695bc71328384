"""Extraction of the final answer from a model's response."""

import re

BOX_START = "\\boxed{"


def extract_answer(response: str, pattern: re.Pattern[str] | None = None) -> str | None:
    """Return the last answer in a response, with its white space normalised, or None if there is none.

    Args:
        response: the model's text.
        pattern: matches an answer, which is its first group if it has one. By default, an answer is the content of
            `\\boxed{...}`.
    """
    if pattern is None:
        return normalise(_last_boxed(response))

    matches = list(pattern.finditer(response))
    if not matches:
        return None
    return normalise(matches[-1][1 if pattern.groups else 0] or "")


def normalise(answer: str) -> str | None:
    """Return the answer with single spaces between its words, or None if it is empty."""
    return " ".join(answer.split()) or None


def _last_boxed(response: str) -> str:
    """Return the content of the last box, which may have nested braces. It is empty if the box is never closed."""
    _, box_start, rest = response.rpartition(BOX_START)
    if not box_start:
        return ""

    depth = 1
    for token in re.finditer(r"\\.|[{}]", rest):  # an escaped brace does not count
        depth += {"{": 1, "}": -1}.get(token[0], 0)
        if depth == 0:
            return rest[: token.start()]
    return ""
