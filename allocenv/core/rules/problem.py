"""The base class of the problems whose subclasses may change the rules, with the hooks that users override."""

from collections.abc import Mapping
from dataclasses import fields
from functools import cached_property
from inspect import getattr_static
from typing import Any, ClassVar

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core.graph.graph import Graph
from allocenv.core.problem.base import InstanceT, Problem, StateT
from allocenv.core.problem.hooks import apply_feature_hooks, validate_not_hidden
from allocenv.core.problem.subclasses import OBJECTIVE_NAMES, RULE_HOOKS
from allocenv.core.problem.transition import EpisodeState
from allocenv.core.rules import features
from allocenv.core.rules.facts import Facts
from allocenv.core.rules.graph import without_forbidden
from allocenv.core.rules.ruling import ruling_of
from allocenv.core.rules.support import RuleSupport
from allocenv.core.rules.wrappers import wrap_members
from allocenv.core.types import Array, FloatArray
from allocenv.utils.errors import UserError

#: The members that the wrappers of `hooks.py` replace, by the flag that says so.
_HOOKED_MEMBERS = {"shapes_reward": ("step",), "adds_features": ("observe", "placement_features")}


class ProblemWithRules(Problem[StateT, InstanceT]):
    """A problem whose subclasses may forbid pairs, add a cost, replace the objective, and add metrics and data.

    Each hook gets `s`, the facts of one episode, which `allocenv list PROBLEM --details` describes. It must depend only
    on these and on the problem's parameters.
    """

    #: The problem's part in applying the rules.
    rule_support: ClassVar[RuleSupport]

    def __init_subclass__(cls, **kwargs: Any) -> None:
        validate_not_hidden(cls, RULE_HOOKS, ProblemWithRules)
        hooks = {name for name in RULE_HOOKS if getattr(cls, name) is not getattr(ProblemWithRules, name)}
        if hooks:
            cls._apply_rules(hooks)
        super().__init_subclass__(**kwargs)

        if cls.changes_objective and cls.rule_support.estimates_gains and not cls.adds_features:
            apply_feature_hooks(cls)

    # The hooks

    def forbidden(self, s: Facts, /) -> ArrayLike:
        """Return which items may not go to which places now: booleans, [items, places]. Waiting stays legal.

        Args:
            s: the present state.
        """
        return np.zeros((1, 1), np.bool_)

    def added_cost(self, s: Facts, /) -> ArrayLike:
        """Return the sum of a cost so far, in the unit of the built-in objective, against which it counts.

        The built-in reward pays for each increase. Return one number, or one for each place, which are summed.

        Args:
            s: the present state.
        """
        return 0.0

    def own_objective(self, s: Facts, /) -> ArrayLike:
        """Return the objective so far, which `minimises` or `maximises` names. The reward is its improvement.

        Return one number, or one for each place, which are summed. On `vm`, the latter shows agents each move's gain.

        Args:
            s: the present state.
        """
        raise self._not_defined("own_objective", "another objective")

    def own_metrics(self, s: Facts, /) -> Mapping[str, float]:
        """Return further figures of the episode so far by name, for tables and TensorBoard.

        Args:
            s: the present state.
        """
        return {}

    def own_data(self, s: Facts, rng: np.random.Generator, /) -> Mapping[str, ArrayLike]:
        """Return arrays by name, which the other hooks then find in `s`. It is called at the start of each episode.

        Args:
            s: the first state.
            rng: a generator whose seed depends only on the instance, so that all methods get the same data.
        """
        return {}

    def next_data(self, before: Facts, s: Facts, /) -> Mapping[str, ArrayLike]:
        """Return new values for arrays of `own_data`, such as a battery's charge. It is called after each legal step.

        The other hooks then see the new values. An array keeps its shape, and one that is left out stays as it is.

        Args:
            before: the state before the step.
            s: the state after it, still with the old values.
        """
        return {}

    def facts(self, state: EpisodeState, /) -> Facts:
        """Return the `s` of the state that `shape_reward` or a method for extra features has got.

        Args:
            state: a state of this problem, which must define at least one of the hooks.
        """
        if not self.has_rule_hooks:
            raise UserError(f"{type(self).__name__}.facts: it works only with one of {', '.join(RULE_HOOKS)}.")
        batch_state, row = state.origin
        proposals = self.rule_support.read_proposals(self, batch_state.built_in, row)
        return Facts(ruling_of(self, batch_state, row).values | proposals)

    @cached_property
    def without_hooks(self) -> ProblemWithRules[Any, Any]:
        """The built-in problem with the same parameters, on which the built-in methods make their plans."""
        built_in_class: Any = self.rule_base()
        problem: ProblemWithRules[Any, Any] = built_in_class(
            **{field.name: getattr(self, field.name) for field in fields(built_in_class)}
        )
        return problem

    # What the rules do to observations

    def _rule_features(self, key: str, obs: Mapping[str, Array], state: EpisodeState, /) -> Mapping[str, Array]:
        shows_objective = self.changes_objective and self.rule_support.estimates_gains
        return features.rule_features(self, key, obs, *state.origin) if shows_objective else {}

    def _graph_under_rules(self, state: Any, graph: Graph, /) -> Graph:
        if self.changes_objective:  # the bounds hold only for the built-in rewards
            graph.return_bounds.fill(np.inf)
        if not self.has_constraint:
            return graph

        forbidden = np.zeros((len(graph.picks.slots), self.sizes.bins), np.bool_)
        for row in range(graph.n_rows):
            pairs = ruling_of(self, state, row).forbidden
            picks = np.arange(*graph.picks.starts[row : row + 2])
            picks = picks[graph.picks.slots[picks] < len(pairs)]
            forbidden[picks, : pairs.shape[1]] = pairs[graph.picks.slots[picks]]
        return without_forbidden(graph, forbidden, self.sizes.variants)

    def _option_features(self, state: Any, graph: Graph, /) -> FloatArray:
        return features.option_features(self, graph, state)

    # Defining a subclass

    @classmethod
    def rule_base(cls) -> type[ProblemWithRules[Any, Any]]:
        """Return the class that has the built-in rules."""
        return next(base for base in cls.__mro__ if "rule_support" in vars(base))

    @classmethod
    def _apply_rules(cls, hooks: set[str]) -> None:
        if {"added_cost", "own_objective"} <= hooks:
            raise UserError(f"{cls.__name__}: it has an `own_objective`, so add the cost there, without `added_cost`.")
        cls._inherit_hooked_members()

        is_new_cost = "added_cost" in hooks and not cls.changes_objective
        cls.has_constraint = "forbidden" in hooks
        cls.has_memory = "next_data" in hooks
        cls.has_own_objective = "own_objective" in hooks
        if not hooks.isdisjoint(["added_cost", "own_objective"]):
            cls.changes_objective = True  # only ever set, so that no other base class hides it
        cls.changes_rules = cls.has_constraint or cls.changes_objective or cls.has_memory

        if cls.has_own_objective:
            cls._name_own_objective()
        elif cls.changes_objective:
            cls._name_added_cost(is_new_cost)

        if not cls.has_rule_hooks:
            cls.has_rule_hooks = True
            wrap_members(cls)

    @classmethod
    def _inherit_hooked_members(cls) -> None:
        """Keep the wrappers of `hooks.py` outside those of the rules, whichever base class has them."""
        for flag, names in _HOOKED_MEMBERS.items():
            authors: list[Any] = [base for base in cls.__mro__ if vars(base).get(flag)]
            if any(not author.has_rule_hooks for author in authors):
                advice = "Define the rules first, and the reward or the features in that class or in its subclass"
                raise UserError(f"{cls.__name__}: {authors[-1].__name__} would not see its rules. {advice}.")

            for name in names if authors else ():
                owner = next(base for base in cls.__mro__ if name in vars(base))
                if not getattr(owner, flag, True):
                    setattr(cls, name, getattr(authors[0], name))

    @classmethod
    def _naming_class(cls) -> type | None:
        """Return the user's class that names the objective, if there is one."""
        users_classes = (base for base in cls.__mro__ if base not in cls.rule_base().__mro__)
        return next((base for base in users_classes if not vars(base).keys().isdisjoint(OBJECTIVE_NAMES)), None)

    @classmethod
    def _name_own_objective(cls) -> None:
        naming_class = cls._naming_class()
        names = {name: value for name in OBJECTIVE_NAMES if (value := vars(naming_class or object).get(name))}
        if names.get("minimises") is Problem.minimises:  # as this method has set it in a base class
            del names["minimises"]
        if len(names) != 1:
            advice = 'Name it with either `minimises = "..."` or `maximises = "..."`'
            raise UserError(f"{cls.__name__}.own_objective: its direction is unknown. {advice}.")

        cls.maximises = names.get("maximises", "")
        cls.minimises = names.get("minimises", Problem.minimises)  # type: ignore[method-assign]

    @classmethod
    def _name_added_cost(cls, is_new: bool) -> None:
        base = cls.rule_base()
        naming_class = cls._naming_class()
        if naming_class is not None:
            right_name, wrong_name = OBJECTIVE_NAMES[::-1] if base.maximises else OBJECTIVE_NAMES
            if wrong_name in vars(naming_class):
                advice = f"Name it with `{right_name}`, or leave the name out"
                raise UserError(
                    f"{cls.__name__}.{wrong_name}: an added cost keeps the objective's direction. {advice}."
                )
        elif is_new and base.maximises:
            cls.maximises = f"{base.maximises} less added cost"
        elif is_new:
            built_in_name = getattr_static(base, "minimises").fget
            cls.minimises = property(lambda problem: f"{built_in_name(problem)} plus added cost")  # type: ignore[method-assign,assignment]
