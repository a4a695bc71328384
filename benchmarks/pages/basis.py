"""The environment ids, the heuristics and the pretrained weights on which each stored result rests.

A script calls `record_basis` when it has measured a result. A test fails once that basis is no longer today's.
"""

import json
from collections.abc import Iterable
from dataclasses import replace
from functools import cache

import gymnasium

import allocenv
from allocenv.agents.files.model_cards import model_cards, weights_file
from allocenv.problems.environment_ids import environment_id_of
from allocenv.problems.registry import spec_of
from allocenv.problems.score_scale import scale_methods
from allocenv.utils.files.io import read_json_object, write_atomically
from allocenv.utils.hashing import checksum
from benchmarks.pages.marks import STORED

BASIS_FILE = STORED / "basis.json"


def record_basis(result: str, *problems: str, uses_pretrained: bool = True) -> None:
    """Record that a result has just been measured on these built-in problems, such as `storage/migration`.

    With `uses_pretrained`, it rests on all agents of these problems, since planners also run agents unasked.
    """
    families = tuple(f"{problem.partition('/')[0]}_" for problem in problems)
    agents = [name for name in model_cards() if uses_pretrained and name.startswith(families)]
    basis = {
        "environments": [environment_id_of(allocenv.make_problem(problem)) for problem in problems],
        "heuristics": {problem: " ".join(heuristics_of(problem)) for problem in problems},
        "weights": _checksums(agents),
    }

    stored = read_json_object(BASIS_FILE) | {result: basis}
    write_atomically(BASIS_FILE, json.dumps(stored, indent=1, sort_keys=True) + "\n")


def changes_since(result: str) -> list[str]:
    """Return the environment ids and the agents of a result that are not today's, and the heuristics that it lacks."""
    basis = read_json_object(BASIS_FILE).get(result)
    if basis is None:
        return [f"anything that {BASIS_FILE.name} does not record"]

    weights = _checksums(model_cards())

    old_ids = [name for name in basis["environments"] if f"allocenv/{name}" not in gymnasium.registry]
    old_weights = [name for name, stored in basis["weights"].items() if weights.get(name) != stored]
    new_heuristics = [
        name
        for problem, stored in basis["heuristics"].items()
        for name in heuristics_of(problem)
        if name not in stored.split()
    ]
    return old_ids + old_weights + new_heuristics


@cache
def heuristics_of(name: str) -> list[str]:
    """Return the candidates for a problem's best heuristic, also those that need another objective."""
    problem = allocenv.make_problem(name)
    objectives = {
        params["objective"] for params in spec_of(problem).solver_requirements.values() if "objective" in params
    }

    candidates = set()
    for each in (problem, *(replace(problem, objective=objective) for objective in objectives)):
        _, rules = scale_methods(each, with_rivals=True)
        candidates.update(rules)
    return sorted(candidates)


def _checksums(agents: Iterable[str]) -> dict[str, str]:
    return {name: checksum(weights_file(name)) for name in agents}
