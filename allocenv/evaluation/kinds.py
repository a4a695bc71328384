"""The kinds of method that a table tells apart."""

YOURS = "yours"
INITIAL = "initial"
NAIVE = "naive"
HEURISTIC = "heuristic"
SEARCH = "search"
EXACT = "exact"
PLANNER = "planner"
ORACLE = "oracle"
PRETRAINED = "pretrained"
LEARNED = "learned"
PUBLISHED = "published"

DESCRIPTIONS = {
    YOURS: "your agent",
    INITIAL: "the agent of yours that was fine-tuned",
    NAIVE: "the simplest sensible baseline",
    HEURISTIC: "a policy without a network: a formula, or a trained linear policy",
    SEARCH: "tries many plans within the time limit",
    EXACT: "proves the optimum if it has the time",
    PLANNER: "all solvers together",
    ORACLE: "knows the future",
    PRETRAINED: "an agent that ships with allocenv",
    LEARNED: "learns from the data as it goes",
    PUBLISHED: "as reported by its authors",
}

RANDOM = "random"  # the name of random play

SAMPLED = "sampled"
BEAM = "beam"

#: What each search with an agent does. Its name is an option of `evaluate`, and ends the name of its row.
AGENT_SEARCHES = {
    SAMPLED: "keeps the best of many episodes",
    BEAM: "follows many plans at once, and keeps those that its critic prefers",
}

#: These use all the time that they get.
ANYTIME = (SEARCH, EXACT, PLANNER)


def search_row(agent: str, search: str) -> str:
    """Return the name of the row for one of an agent's `AGENT_SEARCHES`."""
    return f"{agent}_{search}"


def agent_of(method: str) -> str:
    """Return the agent behind a baseline that is a `search_row`, and any other baseline's name as it is."""
    agent, _, search = method.rpartition("_")
    return agent if agent and search in AGENT_SEARCHES else method
