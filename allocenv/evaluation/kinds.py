"""The kinds of method that a table tells apart."""

YOURS = "yours"
NAIVE = "naive"
RULE = "rule"
SEARCH = "search"
EXACT = "exact"
PLANNER = "planner"
ORACLE = "oracle"
PRETRAINED = "pretrained"
LEARNED = "learned"
PUBLISHED = "published"

DESCRIPTIONS = {
    YOURS: "your agent",
    NAIVE: "what one would do without thinking about it",
    RULE: "a policy without a network: written by hand, or linear, and perhaps tuned",
    SEARCH: "tries many plans within the time limit",
    EXACT: "proves the optimum if it has the time",
    PLANNER: "all solvers together",
    ORACLE: "knows the future",
    PRETRAINED: "an agent that comes with allocenv",
    LEARNED: "learns from the data as it goes",
    PUBLISHED: "as reported by its authors",
}

SAMPLED_SUFFIX = "_sampled"  # ends the name of a method that keeps the best of many episodes

#: These use all the time that they get.
ANYTIME = (SEARCH, EXACT, PLANNER)


def is_search(method: str, kind: str) -> bool:
    """Return whether a method is meant to go on until its time is up."""
    return kind in ANYTIME or method.endswith(SAMPLED_SUFFIX)
