"""The pretrained agents that fit a problem, as solvers. Torch takes seconds to import, so it is loaded on first use."""

from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any

from allocenv.agents.pretrained.catalog import PRETRAINED_FOLDER, model_cards
from allocenv.agents.two_stage import GuidedSolver, TwoStagePolicy, TwoStageSolver
from allocenv.core import Instance, Problem
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.registry import built_in, solvers_of

if TYPE_CHECKING:
    from allocenv.agents.two_stage import FrozenNetwork


def pretrained_solvers(problem: Problem) -> dict[str, SolverSpec]:
    """Return name -> solver of all pretrained weights that are meant for the problem."""
    solvers: dict[str, SolverSpec] = {}
    for name, card in model_cards().items():
        offer = _offer(card, problem)
        if offer is None or _unmet(offer, problem):
            continue
        if any(getattr(problem.sizes, key) != size for key, size in offer["sizes"].items()):
            continue

        if card["agent"] == "two_stage" and problem.fully_observable:
            solvers |= _two_stage_solvers(name, problem)
        else:
            solvers[card["agent"]] = SolverSpec(_LazySolver(name), "none", learned=True)
    return solvers


def needed_params(agent: str, problem: Problem) -> dict[str, Any]:
    """Return the parameters that have to change for the pretrained weights of this agent to be offered."""
    for card in model_cards().values():
        if card["agent"] == agent and (offer := _offer(card, problem)):
            return _unmet(offer, problem)
    return {}


def _offer(card: Mapping[str, Any], problem: Problem) -> Any:
    """Return the `params` and `sizes` that the weights need of this problem; None if they are not for it."""
    offers = card.get("adapters", {card["problem"]: card.get("offer")})
    return offers.get(built_in(type(problem)))


def _unmet(offer: Mapping[str, Any], problem: Problem) -> dict[str, Any]:
    return {key: value for key, value in offer["params"].items() if getattr(problem, key) != value}


def _two_stage_solvers(name: str, problem: Problem) -> dict[str, SolverSpec]:
    """Return solvers for one greedy episode, for the best of many, and for a search guided by the network.

    The planner starts from `two_stage_pruned`: a greedy episode that moves no item twice and is cut at its best step.
    """
    network = load_two_stage_network(name)
    greedy = PolicySolver(lambda problem, rng: TwoStagePolicy(network), "two_stage_greedy")
    solvers = {
        "two_stage_greedy": SolverSpec(greedy, "none", learned=True),
        "two_stage_pruned": SolverSpec(TwoStageSolver(network, 1, "two_stage_pruned"), "quick", learned=True),
        "two_stage": SolverSpec(TwoStageSolver(network), "anytime", learned=True),
    }

    searches = [spec.solver for spec in solvers_of(problem).values() if spec.role == "anytime"]
    if searches:
        solvers["two_stage_guided"] = SolverSpec(GuidedSolver(network, searches[0]), "none", learned=True)
    return solvers


class _LazySolver:
    """Solver that loads its pretrained agent on first use."""

    def __init__(self, name: str) -> None:
        self.name = name

    @cached_property
    def solver(self) -> Solver:
        from allocenv.agents.solvers import episode_solver
        from allocenv.agents.trained import TrainedAgent

        return episode_solver(TrainedAgent.from_weights(PRETRAINED_FOLDER / f"{self.name}.safetensors"))

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        return self.solver(problem, instance, options)


def load_two_stage_network(name: str, problem: str = "") -> "FrozenNetwork":
    """Return a shipped two-stage network, such as `vm_two_stage`; of a generalist, with the adapter of `problem`.

    Raises:
        ValueError: there are no such weights.
    """
    from safetensors.numpy import load_file

    from allocenv.agents.two_stage import FrozenNetwork
    from allocenv.agents.two_stage.inference import TRUNK

    file = PRETRAINED_FOLDER / f"{name}.safetensors"
    if not file.exists():
        raise ValueError(f"Expected shipped weights ({', '.join(model_cards())}), got {name!r}.")
    parts = ((*key.rpartition("/"), weight) for key, weight in load_file(file).items())
    return FrozenNetwork.of({key: weight for part, _, key, weight in parts if part in ("", TRUNK, problem)})
