"""Measure and write the tables of storage's page that combine several systems or traces. They need the real data.

python -m benchmarks.storage_tables accountings   # the papers' agents, with moves charged and in the background
python -m benchmarks.storage_tables idle RUN...   # runs of storage/migration and storage/joint against the rule
python -m benchmarks.storage_tables header        # the compiled C header on every trace with reuse
"""

import argparse
from itertools import product
from statistics import fmean, geometric_mean
from time import process_time

import numpy as np

import allocenv
from allocenv.core.rollout import rollout
from allocenv.evaluation.statistics import margin_of_error
from allocenv.problems.storage.instances.sets import excerpt_of, replay_of
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.solvers.registry import IDLE_MIGRATION, POLICIES
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from allocenv.tools.storage.export.exporter import choose_header
from allocenv.utils.provenance import machine
from benchmarks.headline import ROOT
from benchmarks.tables import replace_table

PAGE = ROOT / "allocenv" / "problems" / "storage" / "README.md"
SEEDS = (0, 1, 2)
RANDOM_POLICIES = ("lru_p05", "sibyl", "harmonia")
TIMED_CASES = list(product(("cloudphysics", "financial1"), ("H,M", "H,L_SSD")))
TRACES_WITH_REUSE = ("cloudphysics", "w106", "financial1", "OLTP", "P2", "P3")


def simulate(name, problem, window):
    """Return a named policy's metrics for each seed, with the CPU time per request."""
    results = []
    for seed in SEEDS if name in RANDOM_POLICIES else SEEDS[:1]:
        policy = ReplayPolicy(POLICIES[name].make, seed, reads_ahead=name == IDLE_MIGRATION)
        policy.simulate(problem, excerpt_of(window))  # compiles

        start_time = process_time()
        metrics = policy.simulate(problem, window).metrics
        results.append(metrics | {"cpu_us": 1e6 * (process_time() - start_time) / len(window)})
    return results


def mean_of(results, metric):
    return fmean(metrics[metric] for metrics in results)


def with_margin(results, metric):
    margin = margin_of_error(np.array([metrics[metric] for metrics in results]))
    return f"{mean_of(results, metric):,.1f}" + (f" ± {margin:,.1f}" if margin >= 0.05 else "")


def cost_cell(results):
    cost, latency, written = (mean_of(results, metric) for metric in ("cost_us", "mean_latency_us", "written_kib"))
    return f"{cost:,.1f} ({latency:,.0f}; {written:.0f})"


def accountings_table(runs):
    window = replay_of(find_trace("cloudphysics"))
    charged = Storage()
    background = Storage(loop="open", accounting="background")
    names = ("slow_only", "lru", "lru_p05", "cde", "sibyl", "harmonia", "frequency", "admission", IDLE_MIGRATION)

    rows = [["policy", "charged: latency µs", "KiB to H", "background: latency µs", "KiB to H", "CPU µs per request"]]
    for name in (*names, "oracle_cost_aware"):
        cells = ["–", "–"]
        if name != IDLE_MIGRATION:
            results = simulate(name, charged, window)
            cells = [with_margin(results, "mean_latency_us"), f"{mean_of(results, 'written_kib'):.1f}"]

        results = simulate(name, background, window)
        cells += [with_margin(results, "mean_latency_us"), f"{mean_of(results, 'written_kib'):.1f}"]
        rows.append([name, *cells, f"{mean_of(results, 'cpu_us'):.1f}"])

    return rows, (
        "cloudphysics on H,M; KiB per request; CPU time with background moves, including the simulation and any "
        "tuning; 3 seeds where a policy is random, ± is half the 95 % interval"
    )


def idle_table(runs):
    problems = [
        Storage.on(replay_of(find_trace(name)), mode="migration", devices=devices) for name, devices in TIMED_CASES
    ]

    results = {}
    for name in ("slow_only", "cde", "harmonia", "admission", IDLE_MIGRATION):
        results[name] = [simulate(name, problem, problem.windows.windows[0]) for problem in problems]

    for agent in map(allocenv.load, runs):
        cases = []
        for problem in problems:
            own_problem = Storage.on(*problem.windows.windows, devices=problem.devices, **agent.interface(Storage))
            (episode,) = rollout(own_problem, own_problem.windows.windows, agent.policy(own_problem))
            cases.append([episode.metrics])
        results[f"PPO, {agent.config.name}"] = cases

    rule_costs = [mean_of(case, "cost_us") for case in results[IDLE_MIGRATION]]
    rows = [["policy", *(f"{name} {devices}" for name, devices in TIMED_CASES), "cost / rule"]]
    for name, cases in results.items():
        cells = [cost_cell(case) for case in cases]
        ratio = geometric_mean(mean_of(case, "cost_us") / cost for case, cost in zip(cases, rule_costs, strict=True))
        rows.append([name, *cells, f"{ratio:.3f}"])

    return rows, "cost in µs (latency in µs; KiB to H per request); geometric mean of the ratios; harmonia: 3 seeds"


def header_table(runs):
    rows = [["trace", "policy", "latency µs", "lru_p05", "ratio", "ns per request", "fixed bytes", "bytes per page"]]
    ratios = []
    for name in TRACES_WITH_REUSE:
        trace = find_trace(name)
        export = choose_header(Storage(), trace)
        latency = export.second_half[export.policy]["mean_latency_us"]
        baseline = mean_of(simulate("lru_p05", Storage(), replay_of(trace)), "mean_latency_us")
        ratios.append(latency / baseline)

        sizes = [f"{export.decision_ns:.0f}", f"{export.fixed_bytes:,}", str(export.page_bytes)]
        rows.append([name, export.policy, f"{latency:.1f}", f"{baseline:.1f}", f"{ratios[-1]:.3f}", *sizes])

    rows.append(["geometric mean", "", "", "", f"{geometric_mean(ratios):.3f}", "", "", ""])
    return rows, "H,M, moves charged; the header is chosen on the first half; lru_p05: the mean of 3 seeds"


TABLES = {"accountings": accountings_table, "idle": idle_table, "header": header_table}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", choices=TABLES)
    parser.add_argument("runs", nargs="*", metavar="RUN", help="for `idle`: anything that allocenv.load accepts")
    arguments = parser.parse_args()

    (headers, *rows), caption = TABLES[arguments.table](arguments.runs)
    alignments = ["---", *["---:"] * (len(headers) - 1)]
    table = "".join(f"| {' | '.join(row)} |\n" for row in (headers, alignments, *rows))

    command = f"python -m benchmarks.storage_tables {arguments.table}" + " RUN..." * bool(arguments.runs)
    text = f"{table}\n`{command}`; second halves; {caption}; {machine()}.\n"
    replace_table(PAGE, f"storage_{arguments.table}", text)
    print(text)


if __name__ == "__main__":
    main()
