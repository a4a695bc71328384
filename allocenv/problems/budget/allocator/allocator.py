"""The rollout allocator for GRPO-like trainers.

    allocator = Allocator()
    for prompt_ids in batches:
        counts = allocator.allocate(prompt_ids, total=8 * len(prompt_ids))  # [M], sums to total
        rows = allocator.expand(counts)                                     # [total], the batch row of each rollout
        ... generate and reward one rollout for each of the rows ...
        allocator.observe_rewards([prompt_ids[row] for row in rows], rewards)

Rewards may be binary or graded, and may be reported all at once or one by one. The allocator learns each prompt's
success rate from its outcomes. Under this belief, its allocation is optimal for the chosen value function, a proxy
for training progress. See `tools/budget/trainers` for the TRL and verl adapters, and docs/allocator.md for the guide.

The allocator can be installed without most of allocenv's dependencies, so this module must not import msgspec, SciPy,
rich or torch, even indirectly.
"""

import json
import os
import warnings
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray
from allocenv.problems.budget.allocator.knapsack import allocate
from allocenv.problems.budget.allocator.open_groups import OpenGroups
from allocenv.problems.budget.allocator.prompt_ids import (
    Lookup,
    PromptId,
    PromptIndex,
    as_list,
    group_by_prompt,
    short_repr,
)
from allocenv.problems.budget.allocator.rewards import power_sums_of_counts, power_sums_of_rewards
from allocenv.problems.budget.allocator.serialization import (
    SavedState,
    add_prefix,
    from_builtin_types,
    read_state,
    select_prefix,
    to_builtin_types,
    write_state,
)
from allocenv.problems.budget.allocator.stats import expected_stats, observed_stats
from allocenv.problems.budget.allocator.token_costs import TokenCosts
from allocenv.problems.budget.allocator.token_knapsack import allocate_tokens
from allocenv.problems.budget.allocator.validation import (
    validate_amounts,
    validate_costs,
    validate_outcomes,
    validate_rewards,
    validate_rollout_budget,
    validate_token_budget,
)
from allocenv.problems.budget.estimators import DiscountedBeta, Estimator, ItemResponse
from allocenv.problems.budget.values import VALUES, VARIANCE, Belief, Value
from allocenv.utils.errors import UserError

EstimatorFactory: TypeAlias = Callable[[int], Estimator]  # takes the number of prompts

NAMED_VALUES = {"grpo": VALUES["infogain"], **VALUES}
DEFAULT_FORGET = 0.9  # a flat optimum on a real run of 1,209 prompts and 46 epochs

MIN_GROUPS_FOR_FRACTION_WARNING = 8  # fewer groups may all have at most one correct rollout by chance
SOLVED_STREAK_FOR_WARNING = 64  # consecutive groups without a wrong answer

# The saved state
STATE_FORMAT = "2"
ESTIMATOR_PREFIX = "estimator."
OPEN_GROUPS_PREFIX = "open."
CUSTOM_ESTIMATOR = "own"  # saved as the estimator name when a custom factory is used
MALFORMED_STATE_ERRORS = (KeyError, TypeError, AttributeError, IndexError)


class Allocator:
    """Divides the rollouts of each batch among its prompts, and learns from their outcomes.

    Prompt ids are strings, integers or tuples of these. The allocator is deterministic.

    Args:
        n_low: the minimum rollouts per prompt. 0 allows prompts to be skipped.
        n_up: the maximum rollouts per prompt.
        value: the value function to maximise: `grpo` (the same as `infogain`), another name in `values.VALUES`, or a
            `Value`.
        estimator: `beta` (a discounted Beta distribution per prompt), `rasch` (one common ability; slower), or a
            function that takes the number of prompts and returns an `Estimator`.
        forget: the discount factor applied to a prompt's counts at each visit, used by `beta` and for token costs.
            Defaults to 0.9; lower it if the model changes quickly.
        n_prompts: the data set size, if known, which improves the prior in the first epoch. It is not a limit.

    Raises:
        ValueError: an argument is invalid.
    """

    def __init__(
        self,
        n_low: int = 2,
        n_up: int = 128,
        value: str | Value = "grpo",
        estimator: str | EstimatorFactory = "beta",
        forget: float | None = None,
        n_prompts: int = 0,
    ) -> None:
        _validate_settings(n_low, n_up, n_prompts, estimator, forget)

        self.n_low = n_low
        self.n_up = n_up
        self.n_prompts = n_prompts
        self.value = _resolve_value(value)
        if self.value.shape == VARIANCE and n_low < 2:
            raise UserError(f"Expected n_low >= 2 for the value `variance`, got {n_low}.")

        self._forget = DEFAULT_FORGET if forget is None else float(forget)
        self._make_estimator = _resolve_estimator(estimator, self._forget)
        self._estimator_name = estimator if isinstance(estimator, str) else CUSTOM_ESTIMATOR

        self._prompts = PromptIndex()
        self._capacity = max(n_prompts, 1)  # the number of prompts that the arrays have room for
        self._estimator = self._make_estimator(self._capacity)
        self._token_costs = TokenCosts(np.zeros((2, self._capacity)))
        self._open_groups = OpenGroups(self._capacity)
        self._solved_streak = 0

        # An allocation's expected statistics are computed lazily.
        self._unsummarised_allocation: tuple[Belief, LongArray] | None = None
        self._expected_stats: dict[str, float] = {}
        self._observed_stats: dict[str, float] = {}

    # The training loop

    def allocate(self, prompt_ids: Sequence[Any], total: float, costs: ArrayLike | str | None = None) -> LongArray:
        """Return the rollout counts, [M], that maximise the expected value.

        Args:
            prompt_ids: M distinct prompts, known or new.
            total: the number of rollouts to allocate, or the token budget if `costs` is given.
            costs: each prompt's tokens per rollout, [M], or `observed` to estimate them from the tokens passed to
                `observe`.

        Raises:
            ValueError: an id is invalid or occurs twice, the bounds do not allow this total, or a cost is not positive.
        """
        prompts, new_ids = self._prompts.look_up(prompt_ids)
        if costs is None:
            validate_rollout_budget(total, len(prompts), self.n_low, self.n_up)
        else:
            costs = self._resolve_costs(prompts, costs)
            validate_token_budget(total, min_tokens=self.n_low * float(costs.sum()))

        self._add_prompts(new_ids)
        self._close_groups(prompts)

        belief = self._estimator.posterior(prompts)
        if costs is None:
            counts = allocate(self.value, belief, int(total), self.n_low, self.n_up)
        else:
            counts = allocate_tokens(self.value, belief, costs, float(total), self.n_low, self.n_up).counts

        self._open_groups.outstanding[prompts] = counts
        self._unsummarised_allocation = (belief, counts)
        return counts.copy()

    def expand(self, counts: ArrayLike) -> LongArray:
        """Return the batch row of each rollout, [total]: row 0 `counts[0]` times, then row 1, and so on."""
        repeats = np.asarray(counts) if np.size(counts) else np.zeros(0, np.int64)
        if repeats.ndim != 1 or repeats.dtype.kind not in "iu" or (repeats < 0).any():
            raise UserError(f"Expected counts: a list of whole numbers of at least 0, got {short_repr(counts)}.")
        return np.repeat(np.arange(len(repeats)), repeats)

    def observe(
        self,
        prompt_ids: Sequence[Any],
        n_correct: ArrayLike,
        n_rollouts: ArrayLike,
        tokens: ArrayLike | None = None,
        allow_new: bool = False,
    ) -> None:
        """Learn from the number of correct rollouts of each prompt. The state is unchanged on error.

        Outcomes may be reported in parts, down to single rollouts. A group counts once all of its allocated rollouts
        have been reported, or when its prompt is allocated again.

        Args:
            prompt_ids: M distinct prompts. Each must have been allocated before, unless `allow_new` is set.
            n_correct: the number of correct rollouts per prompt, or the sum of their partial credits (0 to 1 each),
                [M]. Prefer `observe_rewards` for partial credit, since a sum hides how much the rewards differ.
            n_rollouts: the number of rollouts per prompt, [M]. Prompts with none are ignored.
            tokens: the total length of each prompt's rollouts, [M], for `costs="observed"`.
            allow_new: accept prompts that were never allocated, for example from an old log.

        Raises:
            ValueError: an id is unknown, a number is negative or NaN, or `n_correct` exceeds `n_rollouts`.
        """
        ids = as_list(prompt_ids)
        lookup = self._look_up_reported(ids, allow_new)
        n_correct, n_rollouts = validate_outcomes(n_correct, n_rollouts, ids)
        if tokens is not None:
            tokens = validate_amounts("tokens", tokens, ids)

        if _look_like_fractions(n_correct, n_rollouts):
            message = "Expected n_correct to count the correct rollouts, but it looks like fractions."
            warnings.warn(message, stacklevel=2)

        self._record(ids, lookup, power_sums_of_counts(n_correct, n_rollouts), n_rollouts)
        if tokens is not None:
            self._token_costs.observe(lookup.indices, n_rollouts, tokens, self._forget)

    def observe_rewards(
        self,
        prompt_ids: Sequence[Any],
        rewards: ArrayLike,
        rollout_ids: Sequence[Any] | None = None,
        allow_new: bool = False,
    ) -> None:
        """Learn from the reward of each rollout, in any order and on any scale. The state is unchanged on error.

        As in GRPO, only the differences between the rewards of one prompt matter, and a group of equal rewards gives no
        gradient. If a format reward is added to correctness, report correctness alone.

        Args:
            prompt_ids: the prompt of each of T rows.
            rewards: the reward of each row, [T]. NaN marks a rollout without a reward, which is ignored.
            rollout_ids: the rollout of each row, [T], if a rollout has several rows, such as the turns of a
                conversation. It then counts once, with the reward of its last row.
            allow_new: accept prompts that were never allocated.

        Raises:
            ValueError: an id is unknown, a reward is infinite, or the lengths differ.
        """
        ids, groups = group_by_prompt(prompt_ids)
        rewards = validate_rewards(rewards, len(groups))
        if rollout_ids is not None:
            last_rows = _last_row_of_each_rollout(groups, as_list(rollout_ids))
            rewards = rewards[last_rows]
            groups = groups[last_rows]

        lookup = self._look_up_reported(ids, allow_new)
        n_rollouts = np.bincount(groups, minlength=len(ids))
        self._record(ids, lookup, power_sums_of_rewards(rewards, groups, len(ids)), n_rollouts)

    # Estimates and metrics

    def posterior(self, prompt_ids: Sequence[Any]) -> Belief:
        """Return the belief about the success rates of M prompts. Raises ValueError for unknown prompts."""
        return self._estimator.posterior(self._known_indices(prompt_ids))

    def expected_rates(self, prompt_ids: Sequence[Any]) -> Array:
        """Return the expected success rates, [M]. Raises ValueError for unknown prompts."""
        return self._estimator.mean(self._known_indices(prompt_ids))

    def expected_tokens(self, prompt_ids: Sequence[Any]) -> Array:
        """Return the expected tokens per rollout, [M]. Raises ValueError for unknown prompts or if there is no data."""
        return self._token_costs.estimate(self._known_indices(prompt_ids))

    def stats(self) -> dict[str, float]:
        """Return metrics to log: the expected results of the last allocation, and the last observed outcomes.

        A group is "effective" if it has both outcomes, and so gives a gradient.

        - `effective_prompts`, `effective_rollouts`: the expected fractions of prompts and rollouts in effective groups.
        - `value`: the expected value per prompt.
        - `hard_*`, `easy_*`: the fractions of prompts and rollouts with an expected rate below 0.1 and above 0.9.
        - `observed_*`: the same for the observed outcomes. `observed_rate` is the mean reward.
        """
        return {"prompts_known": float(len(self._prompts)), **self._current_expected_stats(), **self._observed_stats}

    # Saving and loading

    def state_dict(self) -> dict[str, Any]:
        """Return the learned state. An allocator that loads it continues bit for bit.

        It holds only strings, numbers and lists, so it survives JSON and `torch.load` with its default settings.
        """
        return to_builtin_types(self.arrays())

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Restore a state, keeping this allocator's bounds and value function. Nothing changes on error.

        Raises:
            ValueError: the state is malformed, or was saved with a different estimator or forget factor.
        """
        try:
            self._restore(from_builtin_types(state))
        except MALFORMED_STATE_ERRORS as error:
            raise _malformed_state(error) from None

    def arrays(self) -> SavedState:
        """Return the state as arrays and strings, for use in a custom file format. `load_arrays` restores it."""
        settings = {
            "n_low": self.n_low,
            "n_up": self.n_up,
            "value": list(self.value),
            "estimator": self._estimator_name,
            "forget": self._forget,
            "n_prompts": self.n_prompts,
        }
        return {
            "format": STATE_FORMAT,
            "settings": json.dumps(settings),
            "ids": self._prompts.to_json(),
            "stats": json.dumps([self._current_expected_stats(), self._observed_stats]),
            "tokens": self._token_costs.sums.copy(),
            **add_prefix(ESTIMATOR_PREFIX, self._estimator.state_dict()),
            **add_prefix(OPEN_GROUPS_PREFIX, self._open_groups.state_dict()),
        }

    def load_arrays(self, state: SavedState) -> None:
        """Restore a state that `arrays` returned, like `load_state_dict`."""
        try:
            self._restore(state)
        except MALFORMED_STATE_ERRORS as error:
            raise _malformed_state(error) from None

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the state to one file atomically, as JSON if its name ends with .json and otherwise as NPZ."""
        write_state(path, self.arrays())

    @classmethod
    def load(cls, path: str | os.PathLike[str], estimator: EstimatorFactory | None = None) -> "Allocator":
        """Return the saved allocator with its settings. A custom estimator must be passed again.

        Raises:
            InputError: the file cannot be read or has the wrong format.
            ValueError: the state does not fit the estimator.
        """
        state = read_state(path)
        source = os.fspath(path)

        try:
            allocator = cls._from_settings(json.loads(str(state["settings"])), estimator)
        except (KeyError, TypeError) as error:
            raise UserError(f"{source}: expected a state written by Allocator.save: {error}.") from None

        try:
            allocator.load_arrays(state)
        except ValueError as error:
            raise UserError(f"{source}: {error}") from None
        return allocator

    @classmethod
    def _from_settings(cls, settings: Mapping[str, Any], estimator: EstimatorFactory | None) -> "Allocator":
        """Return a fresh allocator with the saved settings."""
        estimator_name = settings["estimator"]
        if estimator is None and estimator_name == CUSTOM_ESTIMATOR:
            raise UserError("Expected the estimator that this state was saved with.")

        allocator = cls(
            n_low=settings["n_low"],
            n_up=settings["n_up"],
            value=Value(*settings["value"]),
            estimator=estimator_name if estimator is None else estimator,
            forget=None if estimator_name == "rasch" else settings["forget"],
            n_prompts=settings["n_prompts"],
        )
        allocator._estimator_name = estimator_name  # a factory may stand in for a built-in estimator
        return allocator

    def _restore(self, state: SavedState) -> None:
        if state["format"] != STATE_FORMAT:
            raise UserError(f"Expected a state of format {STATE_FORMAT}, got {short_repr(state['format'])}.")

        settings = json.loads(str(state["settings"]))
        for name, expected in (("estimator", self._estimator_name), ("forget", self._forget)):
            if settings[name] != expected:
                raise UserError(f"Expected a state with {name} {expected!r}, got {settings[name]!r}.")

        # Everything is decoded before anything is replaced, so that an error leaves the allocator as it was.
        n_prompts = settings["n_prompts"]
        prompts = PromptIndex.from_json(str(state["ids"]))
        last_expected, last_observed = json.loads(str(state["stats"]))

        token_sums = np.array(state["tokens"], np.float64)
        if token_sums.ndim != 2 or len(token_sums) != 2 or token_sums.shape[1] < max(len(prompts), 1):
            raise UserError(f"Expected token sums for {len(prompts)} prompts, got shape {token_sums.shape}.")
        capacity = token_sums.shape[1]

        estimator = self._make_estimator(capacity)
        estimator.load_state_dict(select_prefix(ESTIMATOR_PREFIX, state))
        open_groups = OpenGroups(capacity)
        open_groups.load_state_dict(select_prefix(OPEN_GROUPS_PREFIX, state))

        self.n_prompts = n_prompts
        self._prompts = prompts
        self._capacity = capacity
        self._estimator = estimator
        self._estimator.n_prompts = self._data_set_size()
        self._token_costs = TokenCosts(token_sums)
        self._open_groups = open_groups
        self._unsummarised_allocation = None
        self._expected_stats = last_expected
        self._observed_stats = last_observed

    # Prompts

    def _known_indices(self, prompt_ids: Sequence[Any]) -> LongArray:
        indices, new_ids = self._prompts.look_up(prompt_ids)
        if new_ids:
            raise UserError(f"Expected known prompt ids, got {short_repr(new_ids[0])}.")
        return indices

    def _look_up_reported(self, prompt_ids: Sequence[Any], allow_new: bool) -> Lookup:
        lookup = self._prompts.look_up(prompt_ids)
        if lookup.new_ids and not allow_new:
            unknown = short_repr(lookup.new_ids[0])
            if len(lookup.new_ids) > 1:
                unknown += f" and {len(lookup.new_ids) - 1} more"
            raise UserError(f"Expected prompt ids that were allocated before (or allow_new=True), got {unknown}.")
        return lookup

    def _add_prompts(self, new_ids: Sequence[PromptId]) -> None:
        if not new_ids:
            return
        self._prompts.add(new_ids)

        if len(self._prompts) > self._capacity:
            self._capacity = max(2 * self._capacity, len(self._prompts))
            self._estimator = _copy_into_larger(self._estimator, self._make_estimator(self._capacity))
            self._token_costs.grow(self._capacity)
            self._open_groups.grow(self._capacity)
        self._estimator.n_prompts = self._data_set_size()

    def _data_set_size(self) -> int:
        return max(self.n_prompts, len(self._prompts), 1)

    def _resolve_costs(self, prompts: LongArray, costs: ArrayLike | str) -> Array:
        if not isinstance(costs, str):
            return validate_costs(costs, len(prompts))
        if costs != "observed":
            raise UserError(f"Expected costs: numbers or 'observed', got {costs!r}.")
        return self._token_costs.estimate(prompts)

    # Learning

    def _record(self, prompt_ids: Sequence[Any], lookup: Lookup, power_sums: Array, n_rollouts: LongArray) -> None:
        """Add validated rewards to the open groups of M prompts, and learn from the groups that are now complete."""
        prompts = lookup.indices
        self._add_prompts(lookup.new_ids)

        outstanding = self._open_groups.outstanding[prompts]
        has_too_many = (n_rollouts > outstanding) & (outstanding > 0)
        if has_too_many.any():
            i = int(np.argmax(has_too_many))
            warnings.warn(
                f"Expected outcomes for {outstanding[i]} rollouts of prompt {short_repr(prompt_ids[i])}, got "
                f"{n_rollouts[i]}. If a rollout has several rows, such as turns, pass rollout_ids so that it "
                "counts once.",
                stacklevel=3,
            )

        is_complete = self._open_groups.report(prompts, power_sums, n_rollouts)
        self._close_groups(prompts[is_complete])
        self._observed_stats = observed_stats(power_sums)

    def _close_groups(self, prompts: LongArray) -> None:
        """Close the open groups of these prompts, and pass their outcomes to the estimator."""
        prompts = prompts[self._open_groups.has_rewards(prompts)]
        if len(prompts) == 0:
            return

        n_correct, n_rollouts = self._open_groups.close(prompts)
        self._estimator.observe(prompts, n_correct, n_rollouts)

        previous_streak = self._solved_streak
        all_solved = (n_correct == n_rollouts).all()
        self._solved_streak = previous_streak + len(prompts) if all_solved else 0
        if previous_streak < SOLVED_STREAK_FOR_WARNING <= self._solved_streak:
            warnings.warn(
                f"The last {self._solved_streak} groups all appear solved: their rewards are all equal and high. Such "
                "groups give no gradient, and their prompts cannot be told apart. If a format reward is added to "
                "correctness, report correctness alone.",
                stacklevel=4,
            )

    def _current_expected_stats(self) -> dict[str, float]:
        if self._unsummarised_allocation is not None:
            belief, counts = self._unsummarised_allocation
            self._expected_stats = expected_stats(self.value, belief, counts)
            self._unsummarised_allocation = None
        return self._expected_stats


def _validate_settings(
    n_low: int, n_up: int, n_prompts: int, estimator: str | EstimatorFactory, forget: float | None
) -> None:
    for name, count in (("n_low", n_low), ("n_up", n_up), ("n_prompts", n_prompts)):
        if type(count) is not int or count < 0:
            raise UserError(f"Expected {name}: a whole number of at least 0, got {count!r}.")
    if n_low > n_up or n_up == 0:
        raise UserError(f"Expected n_low <= n_up and n_up >= 1, got {n_low} and {n_up}.")
    if forget is not None and not 0 < forget <= 1:
        raise UserError(f"Expected 0 < forget <= 1, got {forget}.")
    if forget is not None and estimator == "rasch":
        raise UserError("Expected forget only with the `beta` estimator: `rasch` does not discount.")


def _resolve_value(value: str | Value) -> Value:
    if isinstance(value, Value):
        return value
    if value not in NAMED_VALUES:
        raise UserError(f"Expected a value among {', '.join(NAMED_VALUES)}, got {value!r}.")
    return NAMED_VALUES[value]


def _resolve_estimator(estimator: str | EstimatorFactory, forget: float) -> EstimatorFactory:
    if estimator == "beta":
        return partial(DiscountedBeta, forget=forget)
    if estimator == "rasch":
        return ItemResponse
    if callable(estimator):
        return estimator
    raise UserError(f"Expected an estimator: beta, rasch, or a function of the number of prompts; got {estimator!r}.")


def _copy_into_larger(estimator: Estimator, larger: Estimator) -> Estimator:
    """Copy the state of `estimator` into `larger`, which has room for more prompts, and return `larger`."""
    state = larger.state_dict()
    for name, array in estimator.state_dict().items():
        if state[name].shape == array.shape:
            state[name] = array
        else:  # one entry per prompt
            state[name][: len(array)] = array

    larger.load_state_dict(state)
    return larger


def _look_like_fractions(n_correct: Array, n_rollouts: LongArray) -> bool:
    """Return whether a trainer seems to report the fraction of correct rollouts instead of their count."""
    if len(n_correct) < MIN_GROUPS_FOR_FRACTION_WARNING:
        return False
    return bool(n_correct.max() <= 1 and n_rollouts.min() > 1 and (n_correct % 1).any())


def _last_row_of_each_rollout(groups: LongArray, rollout_ids: Sequence[Any]) -> LongArray:
    """Return the index of each rollout's last row. Rollout ids need only be unique within a group."""
    if len(rollout_ids) != len(groups):
        raise UserError(f"Expected rollout_ids: one for each of {len(groups)} rewards, got {len(rollout_ids)}.")

    rollouts = zip(groups.tolist(), rollout_ids, strict=True)
    last_row = {rollout: row for row, rollout in enumerate(rollouts)}
    return np.array(list(last_row.values()), np.int64)


def _malformed_state(error: Exception) -> UserError:
    return UserError(f"Expected a state from Allocator.state_dict: {type(error).__name__} {error}.")
