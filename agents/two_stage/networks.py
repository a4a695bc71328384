"""The networks that `agent_params.network` can name. Their modules import torch, and so are imported lazily."""

from allocenv.agents.config import RunConfig
from allocenv.agents.two_stage.params import TREE
from allocenv.utils.code.imports import import_subclass, is_import_path
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError


def find_network(name: str) -> type:
    """Return a built-in network, or the one named as `module:Class`. Raises UserError if there is none."""
    from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork
    from allocenv.agents.two_stage.graph.base_network import BaseGraphNetwork
    from allocenv.agents.two_stage.graph.linear_network import LinearGraphNetwork
    from allocenv.agents.two_stage.graph.network import GraphNetwork
    from allocenv.agents.two_stage.linear_network import LinearNetwork
    from allocenv.agents.two_stage.network import TwoStageNetwork

    networks = {
        TREE: TwoStageNetwork,
        "linear": LinearNetwork,
        "graph": GraphNetwork,
        "linear_graph": LinearGraphNetwork,
    }
    if name in networks:
        return networks[name]
    if is_import_path(name):
        network_class: type = import_subclass(name, BaseTwoStageNetwork, BaseGraphNetwork)
        return network_class

    expected = f"{', '.join(networks)} or a class as module:Class{did_you_mean(name, networks)}"
    raise UserError(f"agent_params.network: found {name!r}, expected {expected}.")


def reads_graph(name: str) -> bool:
    """Return whether the named network needs the problem's graph."""
    from allocenv.agents.two_stage.graph.base_network import BaseGraphNetwork

    return issubclass(find_network(name), BaseGraphNetwork)


def agent_reads_graph(config: RunConfig) -> bool:
    """Return whether a config's agent reads the graph. Finding that out may import a user's module."""
    agent = config.base_agent
    return agent == "cma_es" or (agent == "two_stage" and reads_graph(config.agent_params.network))
