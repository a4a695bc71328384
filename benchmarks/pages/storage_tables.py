"""Measure and print the tables of storage's results that combine several systems or traces. They need the real data.

python -m benchmarks.pages.storage_tables devices  # two, three and four devices
python -m benchmarks.pages.storage_tables pair     # the agents for placement and for migration together
"""

import argparse
from itertools import islice, product
from statistics import geometric_mean

import numpy as np

import allocenv
from allocenv.core.reporting.statistics import margin_of_error, one_per_source
from allocenv.core.solving.rollout import rollout
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.solvers.registry import replay_policy
from allocenv.problems.storage.two_agents import TwoAgentEpisode
from allocenv.utils.code.provenance import machine

SYSTEMS = {"H,L_SSD": "0.05", "H,M,L_SSD": "0.05,0.1", "H,M,L": "0.05,0.1", "H,M,L_SSD,L": "0.05,0.1,0.2"}
PLACEMENT_SETS = {"synthetic": "test", "real": "real"}
MIGRATION_SETS = {"synthetic": "test", "real": "real_migration"}
N_PAIR_TRACES = 12


def ratio_with_margin(windows, ratios):
    """Return the geometric mean of the ratios with its margin of error. The parts of a recording count once."""
    recordings = [window.recording or str(index) for index, window in enumerate(windows)]
    logs = one_per_source(np.log(ratios), recordings)
    mean = np.exp(logs.mean())
    return f"{mean:.2f} ± {mean * margin_of_error(logs):.2f}"


def costs_of(problem, windows, policy):
    return np.array([episode.cost for episode in rollout(problem, windows, policy)])


def devices_table():
    agent = allocenv.load("storage_two_stage")

    rows = [["traces", "devices", "heat: relative latency", "frequency", "pretrained", "oracle_placement"]]
    for (title, set_name), (devices, shares) in product(PLACEMENT_SETS.items(), SYSTEMS.items()):
        windows = [window for _, window in Storage().instance_set(set_name)]
        problem = Storage.on(*windows, devices=devices, shares=shares)
        heat = costs_of(problem, windows, replay_policy("heat", problem))

        policies = [
            replay_policy("frequency", problem),
            agent.policy(problem),
            replay_policy("oracle_placement", problem),
        ]
        ratios = [ratio_with_margin(windows, costs_of(problem, windows, policy) / heat) for policy in policies]
        rows.append([title, devices, f"{geometric_mean(heat):.1f}", *ratios])

    return rows, (
        "moves charged; the first three devices hold 5%, 10% and 20% of the data; geometric means, the last three "
        "columns relative to `heat`; ± is the 95% confidence interval"
    )


def cost_of_pair(problem, window, placer, prefetcher):
    """Return the objective of an episode in which one agent places the requests, and another prefetches."""
    episode = TwoAgentEpisode(problem)
    place = placer.policy(episode.placement.problem)
    prefetch = prefetcher.policy(problem)

    episode.start(window)
    episode.serve_until_choice()
    while not episode.is_over:
        if episode.is_placing:
            episode.place(place(episode.placement)[0, 1])
        else:
            episode.migration.step(prefetch(episode.migration))
        episode.serve_until_choice()
    return problem.cost(episode.migration.state, 0)


def pair_table():
    placer, prefetcher = allocenv.load("storage_two_stage"), allocenv.load("storage_migration")
    params = {"mode": "migration", "devices": "H,L_SSD", "assumed_interval_ms": 5.0}

    rows = [["traces", "the agent prefetches, and heat places", "both agents", "both, relative to the first"]]
    for title, set_name in MIGRATION_SETS.items():
        windows = [window for _, window in islice(Storage(**params).instance_set(set_name), N_PAIR_TRACES)]
        problem = Storage.on(*windows, **params)

        heat = costs_of(problem, windows, replay_policy("heat", problem))
        alone = costs_of(problem, windows, prefetcher.policy(problem))
        both = np.array([cost_of_pair(problem, window, placer, prefetcher) for window in windows])
        ratios = (alone / heat, both / heat, both / alone)
        rows.append([f"{len(windows)} {title}", *(ratio_with_margin(windows, ratio) for ratio in ratios)])

    return (
        rows,
        "H,L_SSD with background moves; geometric means of the cost relative to `heat`; "
        "± is the 95% confidence interval",
    )


TABLES = {"devices": devices_table, "pair": pair_table}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", choices=TABLES)
    arguments = parser.parse_args()

    (headers, *rows), caption = TABLES[arguments.table]()
    alignments = ["---", *["---:"] * (len(headers) - 1)]
    table = "".join(f"| {' | '.join(row)} |\n" for row in (headers, alignments, *rows))

    command = f"python -m benchmarks.pages.storage_tables {arguments.table}"
    print(f"{table}\n`{command}`; second halves; {caption}; {machine()}.")


if __name__ == "__main__":
    main()
