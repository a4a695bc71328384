"""The wrappers that apply `Problem.shape_reward` and the `extra_..._features` methods.

A class that overrides one of these hooks has its `step`, or its observing members, wrapped when it is defined. So every
caller sees the change, and any other class runs no code of this module. `problem.py` imports this one, which is why a
problem has the type `Any` here.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from inspect import getattr_static
from typing import Any

import numpy as np

from allocenv.core.observation import FeatureNames, Observation, Sizes
from allocenv.core.problem.transition import EpisodeState, Transition
from allocenv.core.types import Array, FloatArray, IntArray, State
from allocenv.utils.errors import UserError

REWARD_HOOK = "shape_reward"
#: The method that adds columns to each array of features.
FEATURE_HOOKS = {
    "slots": "extra_slot_features",
    "bins": "extra_bin_features",
    "context": "extra_context_features",
    "placements": "extra_placement_features",
}
NO_FEATURES = FeatureNames(slots=(), bins=(), context=(), placements=())

type _Method = Callable[..., None]


def validate_not_hidden(problem_class: type, hooks: Iterable[str], default_owner: type) -> None:
    """Raise UserError if the order of the base classes keeps one of a user's hooks from being called.

    Args:
        problem_class: a class that is being defined.
        hooks: the names of the hooks.
        default_owner: our class with their defaults.
    """
    for hook in hooks:
        first, *hidden = (base for base in problem_class.__mro__ if hook in vars(base))
        if first is default_owner and hidden:
            advice = f"Name {hidden[0].__name__} first among the bases of {problem_class.__name__}"
            raise UserError(f"{hidden[0].__name__}.{hook}: nothing calls this method. {advice}.")

        # Of two problems that a class combines, neither is meant to replace the other's hook.
        others = [base for base in hidden if base not in first.__mro__]
        calls_super = hook in getattr(getattr(vars(first)[hook], "__code__", None), "co_names", ())
        if others and issubclass(first, default_owner) and not calls_super:
            reason = f"nothing calls this method, since {first.__name__} has one too"
            advice = f"Define `{hook}` in {problem_class.__name__}, and combine the two there"
            raise UserError(f"{others[0].__name__}.{hook}: {reason}. {advice}.")


def apply_reward_hook(problem_class: Any) -> None:
    """Make the class's `step` call `shape_reward`."""
    problem_class.shapes_reward = True
    problem_class.step = _shaped_step(problem_class.step)


def apply_feature_hooks(problem_class: Any) -> None:
    """Make the class's observations, sizes and feature names include the extra features."""
    own_observe = problem_class.observe

    problem_class.adds_features = True
    problem_class.sizes = _extended_property(problem_class, "sizes", _extend_sizes)
    problem_class.feature_names = _extended_property(problem_class, "feature_names", _extend_names)
    problem_class.observe = _extended_observe(own_observe)
    problem_class.placement_features = _extended_placement_features(problem_class.placement_features, own_observe)


def find_extra_names(problem: Any) -> FeatureNames:
    """Return the names of the extra features, by calling the hooks at the start of one episode."""
    instance = problem.sample_instance(np.random.default_rng(0))
    narrow = problem.for_instances([instance])._with_attributes(extra_feature_names=NO_FEATURES)
    sizes = narrow.sizes

    state = narrow.allocate_state(1)
    narrow.reset_row(state, 0, instance)
    obs = Observation.zeros(1, sizes)
    narrow.observe(state, obs, 0, 1)

    slots = obs.slot_mask.argmax(axis=1).astype(np.int32)
    placements = np.zeros((1, sizes.placements, sizes.placement_features), np.float32)
    narrow.placement_features(state, slots, placements, 0, 1)

    row_obs = _row_of(obs, 0) | {"chosen": slots, "placements": placements[0]}
    return FeatureNames._make(tuple(_call_hook(narrow, key, row_obs, EpisodeState(state, 0))) for key in FEATURE_HOOKS)


# The reward


def _shaped_step(own_step: _Method) -> _Method:
    @wraps(own_step)
    def step(problem: Any, state: State, actions: IntArray, out: Any, lo: int, hi: int) -> None:
        if not problem.shapes_reward:
            own_step(problem, state, actions, out, lo, hi)
            return

        sizes = problem.sizes
        obs = Observation.zeros(hi, sizes)
        problem.observe(state, obs, lo, hi)
        metrics = {row: problem.metrics(state, row) for row in range(lo, hi)}

        own_step(problem, state, actions, out, lo, hi)

        next_obs = Observation.zeros(hi, sizes)
        problem.observe(state, next_obs, lo, hi)

        for row in range(lo, hi):
            if out.illegal[row]:
                continue

            slot, placement = actions[row].tolist()
            transition = Transition(
                reward=out.rewards.item(row),
                slot=slot,
                placement=placement,
                bin=placement // sizes.variants,
                done=bool(out.terminated[row] or out.truncated[row]),
                obs=_row_of(obs, row),
                next_obs=_row_of(next_obs, row),
                metrics=metrics[row],
                next_metrics=problem.metrics(state, row),
                next_state=problem.episode_state(state, row),
            )
            out.rewards[row] = _shaped_reward(problem, transition)

    return step


def _shaped_reward(problem: Any, transition: Transition) -> float:
    reward = problem.shape_reward(transition)
    if reward is None or np.ndim(reward) > 0 or not math.isfinite(reward):
        found = f"an array of shape {np.shape(reward)}" if np.ndim(reward) else reward
        raise UserError(f"{type(problem).__name__}.{REWARD_HOOK}: expected it to return a finite number, got {found}.")
    return float(reward)


# Features


def _extended_property(problem_class: type, name: str, extend: Callable[[Any, FeatureNames], object]) -> property:
    own_member = getattr_static(problem_class, name)

    def get(problem: Any) -> object:
        extra_names = problem.extra_feature_names
        is_property = hasattr(own_member, "__get__")
        return extend(own_member.__get__(problem) if is_property else own_member, extra_names)

    return property(get)


def _extend_sizes(sizes: Sizes, extra_names: FeatureNames, sign: int = 1) -> Sizes:
    return sizes._replace(
        slot_features=sizes.slot_features + sign * len(extra_names.slots),
        bin_features=sizes.bin_features + sign * len(extra_names.bins),
        context=sizes.context + sign * len(extra_names.context),
        placement_features=sizes.placement_features + sign * len(extra_names.placements),
    )


def _own_sizes(problem: Any) -> Sizes:
    return _extend_sizes(problem.sizes, problem.extra_feature_names, sign=-1)


def _extend_names(names: FeatureNames, extra_names: FeatureNames) -> FeatureNames:
    return FeatureNames._make((*own, *extra) for own, extra in zip(names, extra_names, strict=True))


def _extended_observe(own_observe: _Method) -> _Method:
    @wraps(own_observe)
    def observe(problem: Any, state: State, out: Observation, lo: int, hi: int) -> None:
        obs = Observation.zeros(hi, _own_sizes(problem))  # kernels need contiguous arrays of their own width
        own_observe(problem, state, obs, lo, hi)
        for array, own_array in zip(out, obs, strict=True):
            array[lo:hi, ..., : own_array.shape[-1]] = own_array[lo:hi]

        keys = [key for key in ("slots", "bins", "context") if getattr(problem.extra_feature_names, key)]
        for row in range(lo, hi):
            for key in keys:
                _write_columns(problem, key, _row_of(obs, row), EpisodeState(state, row), getattr(out, key)[row])

    return observe


def _extended_placement_features(own_features: _Method, own_observe: _Method) -> _Method:
    @wraps(own_features)
    def placement_features(problem: Any, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        if not problem.extra_feature_names.placements:
            own_features(problem, state, slots, out, lo, hi)
            return

        sizes = _own_sizes(problem)
        obs = Observation.zeros(hi, sizes)
        own_observe(problem, state, obs, lo, hi)

        placements = np.zeros((hi, sizes.placements, sizes.placement_features), np.float32)
        own_features(problem, state, slots, placements, lo, hi)
        out[lo:hi, :, : sizes.placement_features] = placements[lo:hi]

        for row in range(lo, hi):
            if 0 <= slots[row] < sizes.slots:
                choice = {"chosen": _read_only(slots[row : row + 1]), "placements": _read_only(placements[row])}
                _write_columns(problem, "placements", _row_of(obs, row) | choice, EpisodeState(state, row), out[row])

    return placement_features


def _write_columns(problem: Any, key: str, obs: Mapping[str, Array], state: EpisodeState, out: FloatArray) -> None:
    """Write a hook's features into the last columns of one episode's array."""
    method = f"{type(problem).__name__}.{FEATURE_HOOKS[key]}"
    names = getattr(problem.extra_feature_names, key)

    features = _call_hook(problem, key, obs, state)
    if tuple(features) != names:
        raise UserError(f"{method}: expected the same names in every step, got {list(names)} and {list(features)}.")

    is_padding = _is_padding(obs, key)
    for column, (name, values) in enumerate(features.items(), start=-len(names)):
        if np.shape(values) != out.shape[:-1]:
            expected = "one number" if key == "context" else f"a number for each of the {len(out)} rows of obs[{key!r}]"
            raise UserError(f"{method}: expected {expected} as {name!r}, got the shape {np.shape(values)}.")

        out[..., column] = np.where(is_padding, 0.0, values)
        if not np.isfinite(out[..., column]).all():
            raise UserError(f"{method}: {name!r} is not finite. Look for a division by zero, also in unused rows.")


def _is_padding(obs: Mapping[str, Array], key: str) -> Array | bool:
    """Return which slots or bins only fill up the array. Networks know them by their zeros, so these must stay."""
    if key not in ("slots", "bins") or not obs[key].any():
        return False

    is_blank: Array = np.count_nonzero(obs[key], axis=1) == 0
    return is_blank & (obs["slot_mask"] == 0) if key == "slots" else is_blank


def _call_hook(problem: Any, key: str, obs: Mapping[str, Array], state: EpisodeState) -> Mapping[str, Any]:
    features = getattr(problem, FEATURE_HOOKS[key])(obs, state)
    if not isinstance(features, Mapping):
        method = f"{type(problem).__name__}.{FEATURE_HOOKS[key]}"
        raise UserError(f"{method}: expected it to return a dictionary by name, got {type(features).__name__}.")
    return {**problem._rule_features(key, obs, state), **features}


# Helpers


def _row_of(obs: Observation, row: int) -> dict[str, Array]:
    return {key: _read_only(array[row]) for key, array in zip(obs._fields, obs, strict=True)}


def _read_only(view: Array) -> Array:
    """Return the view, protected from writes: they would not reach the agent."""
    view.flags.writeable = False
    return view
