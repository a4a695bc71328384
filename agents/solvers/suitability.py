"""Whether a pretrained agent suits a setting. Its model card decides, and `evaluate`, `watch` and `train` all ask here.

An agent that does not suit may still be able to play. It then plays only if the user names it.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from safetensors.numpy import load_file

from allocenv.agents.files.model_cards import HOLDS, ModelCard, model_cards, weights_file
from allocenv.agents.nn.definitions import GRAPH_NETWORK, LINEAR_NETWORK, SET_EXTRACTOR, SET_POLICIES, TWO_STAGE_NETWORK
from allocenv.core import Problem
from allocenv.core.problem.base import NEGATED
from allocenv.core.problem.graph_variants import own_schema, why_no_graph
from allocenv.core.problem.interface import VIEW, view_number_of, with_interface
from allocenv.core.problem.subclasses import changes_observation
from allocenv.problems.registry import PROBLEMS, built_in, spec_of
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import UserError

OBJECTIVE = "objective"  # the trait that every problem has: what it minimises

#: The files that define each network; see `network_of`.
_DEFINITIONS = {
    "tree": [TWO_STAGE_NETWORK],
    "graph": [GRAPH_NETWORK],
    "linear": [LINEAR_NETWORK],
    "preassign_sac": [TWO_STAGE_NETWORK],  # for `mlp`
    "maskable_ppo": [SET_EXTRACTOR, SET_POLICIES],
}


class Suitability(NamedTuple):
    """How a pretrained agent suits a problem.

    Args:
        can_play: whether its weights fit the problem's observations and actions.
        objection: why it cannot play, or is not expected to play well, in words that follow its name. It is empty if
            the agent suits.
    """

    can_play: bool
    objection: str = ""


def suitability(name: str, problem: Problem) -> Suitability:
    """Return how the pretrained agent of this name, such as `vm_two_stage`, suits a problem with its parameters."""
    card = model_cards()[name]
    if obstacle := _obstacle(name, card, problem):
        return Suitability(can_play=False, objection=obstacle)
    return Suitability(can_play=True, objection=_unmet_condition(card, problem))


def network_of(card: ModelCard) -> str:
    """Return the name of a two-stage agent's network. Any other agent has only one, which goes by the agent's name."""
    return str(card["config"]["agent_params"]["network"] if card["agent"] == "two_stage" else card["agent"])


def interface_of(card: ModelCard, problem: Problem) -> dict[str, Any]:
    """Return the `interface_params` of a pretrained agent. It never plays on a heuristic that a user has tuned."""
    untuned = {name: getattr(type(problem), name) for name in spec_of(problem).own_data.tuned_params}
    view = card["config"]["params"].get(VIEW, view_number_of(PROBLEMS[card["problem"]]))
    required = {VIEW: view, **card["offer"]["params"]}
    return untuned | {name: value for name, value in required.items() if name in problem.interface_params}


def _unmet_condition(card: ModelCard, problem: Problem) -> str:
    """Return the first of a card's conditions that the problem does not meet, in words; empty if it meets all."""
    trained_for = card["offer"].get("minimises", problem.minimises)
    other_objective = f"was trained for another objective ({trained_for.removeprefix(NEGATED)})"
    if problem.changes_objective:  # also if the class keeps the objective's name
        return other_objective

    conditions = {OBJECTIVE: [trained_for], **card.get(HOLDS, {})}
    traits = {OBJECTIVE: problem.minimises, **spec_of(problem).report.traits(problem)}

    for trait, allowed in conditions.items():
        value = traits[trait]
        if trait == OBJECTIVE and value not in allowed:
            return other_objective
        if not _is_allowed(value, allowed):
            shown_value = f"{value:.3g}" if isinstance(value, float) else value
            return f"holds only where the {trait} is {_describe(allowed)}, and here it is {shown_value}"
    return ""


def _is_allowed(value: Any, allowed: Sequence[Any] | Mapping[str, float]) -> bool:
    if isinstance(allowed, Mapping):
        return bool(allowed.get("at least", value) <= value <= allowed.get("at most", value))
    return value in allowed


def _describe(allowed: Sequence[Any] | Mapping[str, float]) -> str:
    if isinstance(allowed, Mapping):
        return " and ".join(f"{words} {limit:g}" for words, limit in allowed.items())
    return " or ".join(map(str, allowed))


def _obstacle(name: str, card: ModelCard, problem: Problem) -> str:
    """Return why a pretrained agent cannot play the problem, in words that follow its name; empty if it can."""
    if card["problem"] != built_in(type(problem)):
        return f"was trained on {card['problem']}"

    if problem.changes_rules and card["agent"] not in ("two_stage", "maskable_ppo"):
        return "does not decide by the masks, and so would ignore your rules"

    requirements = card["offer"]
    for param, value in requirements["params"].items():
        if param not in problem.interface_params and problem.value_in_effect(param) != value:
            return f"was trained only where {param} is {value}, and here it is {problem.value_in_effect(param)}"

    try:
        its_problem = with_interface(problem, interface_of(card, problem))
        sizes = its_problem.sizes
    except UserError as error:
        return f"was trained with actions or observations that this problem rules out ({str(error).removesuffix('.')})"

    reads_graph = network_of(card) == "graph"
    if reads_graph and (reason := why_no_graph(its_problem)):
        return f"was trained on a graph, but {reason}"

    has_its_sizes = all(getattr(sizes, field) == size for field, size in requirements["sizes"].items())
    if not has_its_sizes or (reads_graph and not _has_its_graph(name, card, its_problem)):
        return "was trained with other features than this problem has"
    return "" if _has_its_network(card) else "was trained with a network whose file has been edited since"


def _has_its_graph(name: str, card: ModelCard, problem: Problem) -> bool:
    """Return whether the problem has the built-in graph, with as many features as the agent's first layers read."""
    if changes_observation(type(problem), PROBLEMS[card["problem"]]):
        return False

    schema = own_schema(problem)
    n_features = {f"embed.{index}.weight": len(features) for index, features in enumerate(schema.nodes.values())}
    n_features["embed_context.weight"] = len(schema.context)

    weights = load_file(weights_file(name))
    return all(key in weights and weights[key].shape[1] == count for key, count in n_features.items())


def _has_its_network(card: ModelCard) -> bool:
    """Return whether the network that a pretrained agent has learned with is still there. If not, say so once."""
    for definition in _DEFINITIONS.get(network_of(card), []):
        if definition.is_edited:
            file = f"{definition.file.parent.name}/{definition.file.name}"
            warn_once(f"{file} has been edited, so the agents pretrained with it are left out.")
            return False
    return True
