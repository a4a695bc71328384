"""Check that the heuristic behind our verdicts still holds when a user changes a problem's main parameters.

    python -m benchmarks.tuning.reference_sweep [PROBLEM...]

It prints a table for each of two checks, and fails if either finds something:

1. In no setting is another of our heuristics clearly better than the reference, which is the one that scores 1.
2. More of a resource does not make the reference clearly worse. This finds faults that all our heuristics share.

It plays validation instances, since its findings decide which rivals a reference has. It takes about five CPU minutes.
"""

import argparse
import sys
from collections.abc import Iterator, Mapping
from functools import cache
from itertools import pairwise
from typing import Any, NamedTuple

from scipy import stats

import allocenv
from allocenv.core import Array
from allocenv.evaluation.analysis.summary import best_rule, values_by_instance
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.registry import solvers_of

SIGNIFICANCE = 0.01  # stricter than usual, because the sweep makes a few hundred comparisons

Params = Mapping[str, Any]


class Sweep(NamedTuple):
    """The settings in which a problem is checked."""

    n_instances: int
    heuristics: str  # all that play one quick episode; those that do not suit a setting are left out
    base: Params  # smaller sizes, which all settings share
    settings: list[Params]
    growth: list[tuple[Params, Params]]  # pairs of settings, of which the second has more of a resource


def each(name: str, *values: Any, **others: Any) -> list[Params]:
    """Return a setting for each value of a parameter."""
    return [{**others, name: value} for value in values]


def growing(name: str, *values: Any, **others: Any) -> list[tuple[Params, Params]]:
    """Return each pair of consecutive values of a parameter."""
    return list(pairwise(each(name, *values, **others)))


def adding_devices(*systems: str) -> list[tuple[Params, Params]]:
    """Return each pair of consecutive systems. The devices that both have keep their capacities."""
    shares = ("0.05", "0.05,0.1", "0.05,0.1,0.2")
    settings: list[Params] = [{"devices": devices, "shares": shares[devices.count(",") - 1]} for devices in systems]
    return list(pairwise(settings))


TASK_SETTINGS = [
    *each("preset", "material", "electric", "almighty"),
    *each("n_tasks", 10, 90),
    *each("n_slots", 2, 10),
    *each("decay", 0.9, 1.0),
    *each("horizon", 40.0, 300.0),
    {"arrivals": 0.3},
]

SWEEPS = {
    "vm": Sweep(
        n_instances=12,
        heuristics="greedy,look_ahead,linear,filter_score",
        base={"n_pms": 40, "max_moves": 10},
        settings=[
            *each("objective", "cpu:8", "cpu:32", "empty"),
            *each("source", "varied", "mixed"),
            {"source": "gridlocked", "objective": "gpu:1"},
        ],
        growth=growing("max_moves", 3, 10, 40),
    ),
    "storage": Sweep(
        n_instances=21,
        heuristics="slow_only,lru,lru_p05,s3fifo,frequency,cde,heat",
        base={},
        settings=[
            *each("accounting", "free", "background"),
            {"accounting": "free", "devices": "H,L"},
            {"loop": "open"},
            {"wear_price": 10.0},
        ],
        growth=[
            *adding_devices("H,L_SSD", "H,M,L_SSD"),
            *adding_devices("H,L", "H,M,L", "H,M,L_SSD,L"),
            *growing("shares", 0.02, 0.1, 0.5),
        ],
    ),
    "storage/migration": Sweep(
        n_instances=21,
        heuristics="slow_only,lru,frequency,no_prefetch,readahead,heat,linear",
        base={},
        settings=each("wear_price", 0.0, 10.0),
        growth=[
            *adding_devices("H,L_SSD", "H,M,L_SSD"),
            *adding_devices("H,L", "H,M,L"),
            *growing("shares", 0.02, 0.1, 0.5),
        ],
    ),
    "task": Sweep(
        n_instances=16,
        heuristics="greedy,patience,tuned_patience,linear_cma",
        base={},
        settings=TASK_SETTINGS,
        growth=growing("n_entities", 20, 60, 150),
    ),
    "task/members": Sweep(
        n_instances=12,
        heuristics="greedy,rate,rate_margin,patience,proposed_greedy,proposed_patience,linear_cma",
        base={},
        settings=TASK_SETTINGS,
        growth=[],  # its references are those of `task`
    ),
    "missions": Sweep(
        n_instances=12,
        heuristics="earliest_start,critical_path,hardest_first,linear",
        base={},
        settings=each("preset", "dcmrta", "heteromrta", "technicians", "projects", n_tasks=150),
        growth=[
            *growing("n_entities", 10, 20, 40, preset="dcmrta"),
            *growing("n_entities", 6, 12, 24, preset="technicians"),
        ],
    ),
    "budget": Sweep(
        n_instances=12,
        heuristics="value_per_token,equal_2,equal_3,equal_4,equal_8,dapo,knapsack_rl,gvm,mopps,greso",
        base={"prompts": 64, "offered": 24},
        settings=[*each("passes", 1.0, 16.0), *each("repeat_discount", 0.3, 1.0), *each("saturation", 0.0, 20.0)],
        growth=[*growing("offered", 4, 24, 64), *growing("max_group", 8, 32)],
    ),
    "voting": Sweep(
        n_instances=200,
        heuristics="one_sample,self_consistency,esc,adaptive_consistency,ttspm,index,index_vote,gittins",
        base={},
        settings=[*each("price", 0.0, 0.1, 0.5), *each("questions", 4, 60)],
        growth=[*growing("budget", 1.5, 4.0, 12.0), *growing("max_samples", 6, 24)],
    ),
}


class Outcome(NamedTuple):
    """The heuristics' costs in one setting, on each instance."""

    reference: str
    costs: dict[str, Array]


@cache
def play(problem: str, changes: tuple[tuple[str, Any], ...]) -> Outcome:
    """Play all heuristics that suit the setting, and return their costs and the reference."""
    sweep = SWEEPS[problem]
    params = {**sweep.base, **dict(changes)}
    available = solvers_of(allocenv.make_problem(problem, **params))
    against = ["heuristic", *(name for name in sweep.heuristics.split(",") if name in available)]

    results = allocenv.evaluate(
        problem, against=against, instances="validation", limit=sweep.n_instances, params=params, progress=False
    )
    return Outcome(str(best_rule(results)), {name: values_by_instance(results, name) for name in results.methods})


def lead(costs: Array, other_costs: Array) -> tuple[str, bool]:
    """Return by how much the first costs are lower than the others, and whether that is clear."""
    fraction = (other_costs.mean() - costs.mean()) / (abs(other_costs.mean()) or 1.0)
    is_clear = fraction > 0 and stats.ttest_rel(costs, other_costs).pvalue < SIGNIFICANCE
    return f"{fraction:+.1%}", bool(is_clear)


def describe(params: Params) -> str:
    return " ".join(f"{name}={value}" for name, value in params.items())


def rival_rows(problem: str) -> Iterator[list[str]]:
    """Yield a row for each setting, with the best heuristic other than the reference."""
    sweep = SWEEPS[problem]
    all_settings = [*sweep.settings, *(params for pair in sweep.growth for params in pair)]

    for changes in dict.fromkeys(tuple(params.items()) for params in all_settings):
        reference, costs = play(problem, changes)
        leads = {name: lead(costs[name], costs[reference]) for name in costs.keys() - {reference}}
        rival = min(leads, key=lambda name: (not leads[name][1], costs[name].mean()), default="")
        percentage, is_clear = leads.get(rival, ("", False))
        yield [problem, describe(dict(changes)), reference, rival, percentage, "FAILS" if is_clear else "holds"]


def growth_rows(problem: str) -> Iterator[list[str]]:
    """Yield a row for each pair of settings, with the reference's gain from the added resource."""
    for pair in SWEEPS[problem].growth:
        fewer, more = (outcome.costs[outcome.reference] for outcome in (play(problem, tuple(p.items())) for p in pair))
        gain, _ = lead(more, fewer)
        _, is_clearly_worse = lead(fewer, more)
        yield [problem, *map(describe, pair), gain, "FAILS" if is_clearly_worse else "holds"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("problems", nargs="*", metavar="PROBLEM", help=f"default: {', '.join(SWEEPS)}")

    rivals = []
    growth = []
    for problem in parser.parse_args().problems or SWEEPS:
        print(f"Playing the heuristics of {problem}.", file=sys.stderr)
        rivals += rival_rows(problem)
        growth += growth_rows(problem)

    print(markdown_grid(["problem", "setting", "reference", "best other", "its lead", "check"], rivals), end="\n\n")
    print(markdown_grid(["problem", "from", "to", "gain of the reference", "check"], growth))
    if n_failures := sum(row[-1] == "FAILS" for row in (*rivals, *growth)):
        sys.exit(f"{n_failures} checks have failed.")


if __name__ == "__main__":
    main()
