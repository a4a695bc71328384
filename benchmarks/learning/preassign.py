"""Train the pre-assign agent and its ablations, and print their tables.

    python -m benchmarks.learning.preassign FOLDER [TABLE...]

The runs are kept in FOLDER, and finished ones are reused. All tables together take about 20 minutes on one core.
The results of `round_genetic` are read from benchmarks/results/task-members.
The tables `seeds` and `generalisation` need the paper's data, which `allocenv data get` downloads.
"""

import argparse
from collections.abc import Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np

import allocenv
from allocenv.agents.base import build_for_acting
from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.preassign.observation import NO_TASK, Dispatches
from allocenv.agents.preassign.reinforce.agent import ReinforceAgent
from allocenv.agents.preassign.reinforce.choices import ChoiceLog
from allocenv.agents.preassign.reinforce.network import Attempt, ReinforceNetwork
from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.statistics import difference_interval, mean_interval
from allocenv.core.solving.rollout import rollout
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.task.instance import TaskInstance, build_instance
from allocenv.problems.task.paper.published import read_presets
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.genetic import GeneticPolicy
from allocenv.problems.task.solvers.rounds import NO_SITUATION, Rounds, RoundTracker
from allocenv.problems.task.state import CLOSED
from benchmarks.pages.marks import STORED

MODULE = "benchmarks.learning.preassign"
SEEDS = (50158, 50159, 50160)  # counted up from 0xc3ee, the start of the hash of the commit that fixed the recipe
N_INSTANCES = 40
N_SETTING_INSTANCES = 32
ABLATION_EPISODES = 512  # a third of the usual training

N_MARGIN_INSTANCES = 20  # each takes several seconds
MARGIN = 0.15  # the best of four from 0 to 0.35, on eight validation instances
FADE_START = 0.6  # fractions of the horizon between which the margin falls to zero
FADE_END = 0.9

OWN_TEAM_RULES = ("greedy", "tuned_patience", "rate", "rate_margin")  # the best of them is the reference

Table = tuple[list[str], list[list[str]]]


# The paper's ablations of stage one


def _nth_true(mask: BoolArray, uniforms: Array) -> LongArray:
    """Return the index of a true entry of the last axis, drawn by `uniforms`. A negative one takes the first."""
    ranks = np.floor(np.maximum(uniforms, 0) * mask.sum(axis=-1))
    return np.asarray((mask.cumsum(axis=-1) > ranks[..., None]).argmax(axis=-1))


class RandomStageOne(ReinforceNetwork):
    """Each entity becomes a candidate for a random task that it fits."""

    def __init__(self, n_features: int, width: int) -> None:
        super().__init__(n_features, width)
        self.rng = np.random.default_rng(0)

    def assign_candidates(
        self, rounds: Dispatches, uniforms: Array, for_learning: bool = False
    ) -> tuple[LongArray, ChoiceLog]:
        tasks = _nth_true(rounds.fits, self.rng.random(uniforms.shape))
        return np.where(rounds.fits.any(axis=2), tasks, NO_TASK), ChoiceLog.allocate(rounds, 0, 0)


class NoStageOne(ReinforceNetwork):
    """The tasks select their teams in turn, each among all entities that are still free."""

    def assign_candidates(
        self, rounds: Dispatches, uniforms: Array, for_learning: bool = False
    ) -> tuple[LongArray, ChoiceLog]:
        """Give all entities to one task: to the first in play, and to a random one for learning."""
        task = _nth_true(rounds.fits.any(axis=1), uniforms[:, 0])
        fits = rounds.fits[np.arange(len(task)), :, task]
        return np.where(fits, task[:, None], NO_TASK), ChoiceLog.allocate(rounds, 0, 0)

    def attempt(self, rounds: Dispatches, price: Array, uniforms: Array) -> Attempt:
        n_tasks = rounds.fits.shape[2]
        assignment = np.full(rounds.fits.shape[:2], NO_TASK)

        turns = []
        for task in range(n_tasks):
            fits = rounds.fits & (assignment == NO_TASK)[..., None] & (np.arange(n_tasks) == task)
            turns.append(super().attempt(rounds._replace(fits=fits), price, uniforms))
            assignment = np.maximum(assignment, turns[-1].assignment)

        surplus = np.sum([turn.surplus for turn in turns], axis=0)
        return Attempt(assignment, surplus, np.concatenate([turn.price_terms for turn in turns]))


class RandomStageOneAgent(ReinforceAgent):
    network_class = RandomStageOne


class NoStageOneAgent(ReinforceAgent):
    network_class = NoStageOne


#: The overrides of each variant's config.
ABLATIONS: dict[str, dict[str, Any]] = {
    "preassign": {},
    "without stage one": {"agent": f"{MODULE}:NoStageOneAgent"},
    "with a random stage one": {"agent": f"{MODULE}:RandomStageOneAgent"},
    "without waiting": {"agent_params.price_noise": 0.0},
}


# A genetic algorithm that may wait


class _MarginTracker(RoundTracker):
    """Shows each task with a lower value, so that a team leaves only if it keeps a margin."""

    def pending_rounds(self) -> tuple[LongArray, Rounds]:
        state = self.batch.state.model
        fade = np.clip((FADE_END - state.now / state.horizon) / (FADE_END - FADE_START), 0, 1)

        # With no team under way, only the falling margin can change a decision.
        is_stuck = ~(state.phase == CLOSED).any(axis=1)
        self._last_situation[is_stuck & (fade < 1)] = NO_SITUATION

        rows, rounds = super().pending_rounds()
        return rows, rounds._replace(value=rounds.value * (1 - MARGIN * fade[rows, None]))


class GeneticWithMargin(GeneticPolicy):
    def __call__(self, batch: Batch[TaskAllocation]) -> IntArray:
        if self._tracker is None or self._tracker.batch is not batch:
            self._tracker = _MarginTracker(batch)
        return super().__call__(batch)


def genetic_with_margin() -> Array:
    """Return its net value on the first test instances."""
    problem = TaskAllocation(action="entity")
    instances = [instance for _, instance in islice(problem.instance_set("test"), N_MARGIN_INSTANCES)]
    episodes = rollout(problem, instances, GeneticWithMargin(np.random.default_rng(0)))
    return np.array([-episode.cost for episode in episodes])


# Training and evaluation


def trained(out: Path, config: str, seed: int, overrides: Mapping[str, Any] | None = None) -> Path:
    """Return a run, after training it if necessary."""
    return Path(allocenv.train(f"task/{config}", seed=seed, overrides=overrides, out=out))


def untrained() -> TrainedAgent:
    config = RunConfig.load("task/preassign", {"seed": SEEDS[0]})
    return TrainedAgent(config, build_for_acting(config, config.make_problem()).weights(), "untrained")


def net_values(results: Results) -> dict[str, Array]:
    """Return each method's net value on each instance."""
    methods = dict.fromkeys(row.method for row in results.rows)
    return {name: np.array([-row.objective for row in results.rows if row.method == name]) for name in methods}


def evaluate(agents: Mapping[str, object], against: Sequence[str] = (), **options: Any) -> dict[str, Array]:
    return net_values(allocenv.evaluate("task", agents or None, against=against, action="entity", **options))


def stored_genetic() -> Array:
    return net_values(read_results(STORED / "task-members"))["round_genetic"]


def mean_text(values: Array) -> str:
    interval = mean_interval(values)
    return f"{interval.mean:.1f} ± {interval.margin:.1f}"


def difference_text(values: Array, reference: Array) -> str:
    if values is reference:
        return ""
    return format_difference(difference_interval(reference - values), -float(reference.mean()))


# Tables


def methods_table(folder: Path) -> Table:
    baselines = ["preassign", "tuned_patience", "greedy", "preassign_sac"]
    earned = evaluate({"preassign, untrained": untrained()}, baselines, limit=N_INSTANCES)
    genetic = earned["round_genetic"] = stored_genetic()

    rows = [
        [name, mean_text(values), difference_text(values, genetic), difference_text(values, earned["tuned_patience"])]
        for name, values in sorted(earned.items(), key=lambda item: -item[1].mean())
    ]
    return ["method", "net value", "vs. round_genetic", "vs. tuned_patience"], rows


def margin_table(folder: Path) -> Table:
    earned = evaluate({}, ["preassign"], limit=N_MARGIN_INSTANCES)
    with_margin = earned["round_genetic with a margin"] = genetic_with_margin()
    earned["round_genetic"] = stored_genetic()[:N_MARGIN_INSTANCES]

    rows = [[name, mean_text(values), difference_text(values, with_margin)] for name, values in earned.items()]
    return ["method", "net value", "vs. round_genetic with a margin"], rows


def seeds_table(folder: Path) -> Table:
    runs = {str(seed): trained(folder / "preassign", "preassign", seed) for seed in SEEDS}
    on_test = evaluate(runs)
    on_published = evaluate(runs, instances="published", mode="paper")
    under_load = evaluate(runs, ["rate"], limit=N_INSTANCES, n_tasks=60)

    rows = []
    for seed in runs:
        lead = difference_text(on_test[seed][:N_INSTANCES], stored_genetic())
        lead_under_load = difference_text(under_load[seed], under_load["rate"])
        rows.append([seed, mean_text(on_test[seed]), lead, lead_under_load, f"{on_published[seed].mean():.1f}"])
    return ["seed", "200 instances", "40, vs. round_genetic", "60 tasks, vs. rate", "published instance"], rows


def paper_instances(fleet_name: str, tasks_name: str) -> list[TaskInstance]:
    """Return instances with a fleet and a list of tasks from the paper's code, which open in random orders."""
    lists = read_presets()["rbf"]
    fleet, tasks, cells = (np.array(lists[name], float) for name in (fleet_name, tasks_name, "task_cells"))
    start = np.full((len(fleet), 2), lists["grid"] // 2)
    rng = np.random.default_rng(SEEDS[0])

    return [
        build_instance(
            cost=fleet[:, 0],
            ability=fleet[:, 1:],
            value=tasks[order, 0],
            need=tasks[order, 1:],
            slots=lists["slots"],
            xy=start,
            task_xy=cells[order],
        )
        for order in (rng.permutation(len(tasks)) for _ in range(N_SETTING_INSTANCES))
    ]


def generalisation_table(folder: Path) -> Table:
    settings: dict[str, dict[str, Any]] = {
        "paper's other fleet": {"instances": paper_instances("alt_agents_100", "tasks")},
        "paper's other tasks": {"instances": paper_instances("agents", "alt_tasks")},
        "twice the size": {"n_entities": 120, "n_slots": 10, "n_tasks": 60},
    }

    rows = []
    for name, options in settings.items():
        earned = evaluate({}, ["preassign", *OWN_TEAM_RULES], limit=N_SETTING_INSTANCES, **options)
        best_rule = max((earned[rule] for rule in OWN_TEAM_RULES), key=np.mean)
        rows.append([name, f"{best_rule.mean():.1f}", difference_text(earned["preassign"], best_rule)])
    return ["change", "best heuristic", "preassign"], rows


def ablations_table(folder: Path) -> Table:
    folders = {variant: folder / "ablations" / variant.replace(" ", "_") for variant in ABLATIONS}
    runs = {
        variant: trained(folders[variant], "preassign", SEEDS[0], overrides | {"train.total_steps": ABLATION_EPISODES})
        for variant, overrides in ABLATIONS.items()
    }
    earned = evaluate(runs, limit=N_INSTANCES)

    rows = []
    for variant, values in earned.items():
        almighty_runs = {
            str(seed): trained(folders[variant], "preassign_almighty", seed, ABLATIONS[variant]) for seed in SEEDS
        }
        on_almighty = evaluate(almighty_runs, limit=1, preset="almighty")
        optima = ", ".join(f"{net_value.mean():.0f}" for net_value in on_almighty.values())

        differences = [difference_text(values, reference) for reference in (earned["preassign"], stored_genetic())]
        rows.append([variant, f"{values.mean():.1f}", *differences, optima])
    return ["variant", "rbf", "vs. preassign", "vs. round_genetic", "almighty"], rows


TABLES = {
    "methods": methods_table,
    "seeds": seeds_table,
    "margin": margin_table,
    "generalisation": generalisation_table,
    "ablations": ablations_table,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="the folder for the runs")
    parser.add_argument("tables", nargs="*", metavar="TABLE", help=f"any of {', '.join(TABLES)} (default: all)")
    arguments = parser.parse_args()

    for name in arguments.tables:
        if name not in TABLES:
            parser.error(f"expected a table among {', '.join(TABLES)}; got {name!r}")
    for name in arguments.tables or TABLES:
        print(f"{markdown_grid(*TABLES[name](arguments.folder))}\n", flush=True)


if __name__ == "__main__":
    main()
