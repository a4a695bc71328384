"""The argument `against` of an evaluation, as a value."""

from collections.abc import Iterable
from dataclasses import dataclass

from allocenv.evaluation import kinds
from allocenv.utils.code.imports import is_import_path

MAIN = "main"  # the naive method, the best rule, the best search and, where it suits, the pretrained agent
ROLES = (MAIN, kinds.NAIVE, kinds.HEURISTIC, kinds.PRETRAINED)  # these stand for methods of each problem


@dataclass(frozen=True)
class Against:
    """The built-in baselines that an evaluation is asked for.

    Args:
        names: names of baselines and `ROLES`, or only `all`.
        adds_pretrained: whether the pretrained agent joins as the row `pretrained`, but only where it suits.
    """

    names: tuple[str, ...] = ()
    adds_pretrained: bool = False

    @property
    def has_pretrained_role(self) -> bool:
        """Whether the pretrained agent's row is called `pretrained`, and not by the agent's own name."""
        return self.adds_pretrained or kinds.PRETRAINED in self.names

    @property
    def has_default_agent(self) -> bool:
        """Whether the pretrained agent may play although the user has not named it."""
        return self.adds_pretrained or MAIN in self.names

    @property
    def exceeds_verdict(self) -> bool:
        """Whether it has more baselines than the verdict on an agent needs."""
        return not set(self.names) <= {*FOR_VERDICT.names, kinds.PRETRAINED}


FOR_VERDICT = Against((kinds.NAIVE, kinds.HEURISTIC), adds_pretrained=True)


def parse_against(against: object, beside_agents: bool = False) -> tuple[Against, list[object]]:
    """Return the built-in baselines in a user's `against`, and the user's heuristics, also those as `module:name`.

    Args:
        against: a text with commas, a function, or a list of these.
        beside_agents: whether the user's agents are in the table. One of them could then be confused with a
            pretrained agent that goes by its own name, such as `two_stage`.
    """
    entries: list[object] = []
    for entry in against if isinstance(against, Iterable) and not isinstance(against, str) else [against]:
        entries += filter(None, map(str.strip, entry.split(","))) if isinstance(entry, str) else [entry]

    names = tuple(entry for entry in entries if isinstance(entry, str) and not is_import_path(entry))
    users_heuristics = [entry for entry in entries if entry not in names]
    return Against(names, adds_pretrained=beside_agents and MAIN in names), users_heuristics
