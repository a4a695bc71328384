"""Trained agents as solvers: shipped weights, the best checkpoint of a run folder, and runs sent to other machines.

Torch and SB3 take seconds to import, so they are imported only where needed.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property, partial
from inspect import isabstract
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from allocenv.agents import Agent, build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.pretrained import FOLDER, cards, stored_names, two_stage_network
from allocenv.core import Instance, Problem
from allocenv.core.rollout import PolicySolver, Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems import PROBLEMS, built_in

GREEDY = "_greedy"  # ends the name of a run's solver that decodes one trajectory


def shipped_solvers(problem: Problem) -> dict[str, SolverSpec]:
    """Return the two-stage solvers and all other agents whose shipped weights fit the problem."""
    sizes, name_of_problem = problem.sizes._asdict(), built_in(type(problem))
    found: dict[str, SolverSpec] = {}
    for name, card in cards().items():
        if (offer := card.get("adapters", {}).get(name_of_problem)) and _is_offered(offer, problem):
            found[card["agent"]] = SolverSpec(partial(_generalist, name), "none")
        if card["problem"] != name_of_problem:
            continue
        widths = card.get("widths", {})
        if widths and all(sizes[key] == value for key, value in widths.items()):
            found |= _two_stage(name, problem)
        if "offer" in card and _is_offered(card["offer"], problem):
            found[card["agent"]] = SolverSpec(ShippedAgent(name, card, problem), "none")
    return found


def needed_params(agent: str, problem: Problem) -> dict[str, Any]:
    """Return the parameters that have to change for the shipped weights of this agent to be offered."""
    name = built_in(type(problem))
    for card in cards().values():
        offer = card.get("adapters", {card["problem"]: card.get("offer")}).get(name)
        if card["agent"] == agent and offer:
            return {key: value for key, value in offer["params"].items() if getattr(problem, key) != value}
    return {}


class ShippedAgent:
    """Agent with shipped weights as a solver; it is built on first use."""

    def __init__(self, name: str, card: Mapping[str, Any], problem: Problem) -> None:
        self.name, self.card, self.problem = name, card, problem

    @cached_property
    def solver(self) -> Solver:
        import torch
        from safetensors.torch import load_file

        torch.set_num_threads(1)  # more are slower on shared cores and round differently
        file = FOLDER / f"{self.name}.safetensors"
        agent = _untrained(RunConfig.from_dict(self.card["config"], str(file.with_suffix(".json"))), self.problem)
        stored = load_file(file)
        agent.load_weights({name: stored[first] for name, first in stored_names(agent.weights()).items()})
        return PolicySolver(lambda problem, rng: agent.policy())

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        return self.solver(problem, instance, options)


def _is_offered(offer: Mapping[str, Any], problem: Problem) -> bool:
    """Return whether the weights are meant for the problem's parameters and fit its sizes."""
    sizes = problem.sizes._asdict()
    return all(getattr(problem, name) == value for name, value in offer["params"].items()) and all(
        sizes[name] == value for name, value in offer["sizes"].items()
    )


def _two_stage(name: str, problem: Problem) -> dict[str, SolverSpec]:
    """Return solvers for one greedy trajectory, for the best of many, and for a search guided by the network."""
    from allocenv.agents.two_stage import GuidedSolver, TwoStageSolver

    network = two_stage_network(name)
    found = {
        "two_stage_greedy": SolverSpec(TwoStageSolver(network, 1, "two_stage_greedy"), "quick"),
        "two_stage": SolverSpec(TwoStageSolver(network), "anytime"),
    }
    searches = [entry.solver for entry in problem.solvers.values() if entry.role == "anytime"]
    if searches:
        found["two_stage_guided"] = SolverSpec(GuidedSolver(network, searches[0]), "none")
    return found


def _generalist(name: str, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
    """Return one greedy trajectory of a shipped generalist."""
    from allocenv.agents.two_stage import TwoStagePolicy, TwoStageSolver
    from allocenv.evaluation.leakage import is_visible

    network = two_stage_network(name, built_in(type(problem)) or "")
    if is_visible(problem):
        return TwoStageSolver(network, 1, name)(problem, instance, options)
    return PolicySolver(lambda *_: TwoStagePolicy(network), name)(problem, instance, options)


def config_of(run: str | Path, kind: type[Problem]) -> RunConfig:
    """Return the config of a run folder; that of a generalist names this kind of problem, if it was trained on it.

    Raises:
        ValueError: the folder is not a run.
    """
    config = RunConfig.load(run_folder(run) / "config.toml")
    for member in config.agent_params.load(config.seed).values() if config.agent == "generalist" else ():
        if are_related(PROBLEMS[member.problem], kind):
            return replace(config, problem=member.problem, params=member.params)
    return config


def learnt_solvers(run: str, problem_name: str, problem: Problem) -> dict[str, Solver]:
    """Return name -> solver of a run folder's best checkpoint.

    If the first one keeps the best of many trajectories, a second one, `NAME_greedy`, decodes only one.

    Raises:
        ValueError: the folder is not a run, or its run has an unrelated problem.
    """
    import torch

    from allocenv.agents.two_stage import TwoStageSolver
    from allocenv.agents.two_stage.agent import TwoStageAgent
    from allocenv.agents.two_stage.generalist import GeneralistAgent
    from allocenv.evaluation.leakage import is_visible

    folder = run_folder(run)
    config = config_of(folder, type(problem))
    if not are_related(PROBLEMS[config.problem], type(problem)):
        found = ", ".join(config.agent_params.load(config.seed)) if config.agent == "generalist" else config.problem
        raise ValueError(f"{folder}/config.toml: problem: found {found!r}, expected {problem_name!r}.")
    torch.set_num_threads(1)  # as on a cluster: more would sum in another order
    agent = load_agent(folder, problem=problem)
    name = agent.config.label(folder)
    if isinstance(agent, TwoStageAgent | GeneralistAgent) and is_visible(problem):  # best-of-many needs hindsight
        network, greedy = agent.network.for_decoding(), name + GREEDY
        return {name: TwoStageSolver(network, name=name), greedy: TwoStageSolver(network, 1, greedy)}
    return {name: PolicySolver(lambda problem, rng: agent.policy())}  # new each time, so that sampling restarts


def are_related(one: type[Problem], other: type[Problem]) -> bool:
    """Return whether the problems are the same, or extend the same one: if their sizes agree, so do their agents."""
    shared = set(one.__mro__) & set(other.__mro__)
    return any(issubclass(kind, Problem) and not isabstract(kind) for kind in shared)


def load_agent(run: str | Path, which: str = "best", problem: Problem | None = None) -> Agent:
    """Load the agent of a run folder to act; `which` is `best` (else last), `last`, or the name of a checkpoint.

    `problem` may differ from the run's if the weights fit. Raises CheckpointError.
    """
    from allocenv.agents.checkpoint import check_shapes, find_checkpoint, read_checkpoint

    folder = Path(run)
    config = RunConfig.load(folder / "config.toml") if problem is None else config_of(folder, type(problem))
    checkpoint = find_checkpoint(folder, which)
    agent = _untrained(config, problem or config.make_problem())
    weights = read_checkpoint(checkpoint, "weights")
    check_shapes(checkpoint, weights, agent.weights())
    agent.load_weights(weights)
    return agent


def _untrained(config: RunConfig, problem: Problem) -> Agent:
    """Build the config's agent to act with weights that follow. The global random state stays as it is."""
    from stable_baselines3.common.logger import Logger

    from allocenv.agents.checkpoint import undisturbed

    with undisturbed():
        return build_agent(config.for_acting(), problem, Logger(None, []))


def run_folder(run: str | Path) -> Path:
    """Return the path of a run folder. Raises ValueError if it is not one."""
    if not (Path(run) / "config.toml").is_file():
        raise ValueError(f"--agent: expected a run folder with a config.toml, got {str(run)!r}.")
    return Path(run)


@dataclass(frozen=True)
class RunFiles:
    """Run folder reduced for transfer: without curves, optimiser state and experience."""

    name: str  # of the folder
    files: tuple[tuple[str, bytes], ...]  # path within it, content

    @classmethod
    def of(cls, run: str | Path) -> "RunFiles":
        """Collect the files of a run folder. Raises ValueError."""
        from allocenv.agents.checkpoint import Checkpoints, find_checkpoint, read_checkpoint, read_header

        folder = run_folder(run)
        checkpoint = find_checkpoint(folder, "best")
        with TemporaryDirectory() as temporary:
            copy = Path(temporary)
            tree = {"weights": read_checkpoint(checkpoint, "weights")}
            Checkpoints(copy / "checkpoints").save(read_header(checkpoint), tree, best=True)
            found = {str(path.relative_to(copy)): path.read_bytes() for path in copy.rglob("*") if path.is_file()}
        found["config.toml"] = (folder / "config.toml").read_bytes()
        return cls(folder.name, tuple(sorted(found.items())))

    def unpack(self, parent: Path) -> Path:
        """Write the files to a folder of the run's name in `parent`, and return its path."""
        for path, content in self.files:
            file = parent / self.name / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
        return parent / self.name
