"""Allocator of rollouts for the next batch of any GRPO-like trainer.

    allocator = Allocator()
    for prompt_ids in batches:
        counts = allocator.allocate(prompt_ids, total=8 * len(prompt_ids))  # [M], sums to total
        rows = allocator.expand(counts)                                     # [total], row of the batch
        ... generate one rollout for each of rows, reward it ...
        allocator.observe_rewards([prompt_ids[row] for row in rows], rewards)

Rewards may be binary or graded, and may be reported all at once or one by one. The allocator learns the success
rate of every prompt from all its observed outcomes. Under this belief its allocation is optimal for the chosen value,
which is a proxy for what training gains. `trainers` connect it to TRL and verl.
"""

import json
import os
import warnings
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray
from allocenv.problems.budget.estimators import DiscountedBeta, Estimator, ItemResponse
from allocenv.problems.budget.inputs import (
    Found,
    NumbersOfPrompts,
    PromptId,
    PromptIds,
    Saved,
    check_tokens,
    checked_rewards,
    from_plain,
    grouped,
    is_whole,
    listed,
    plain,
    read_state,
    shown,
    write_state,
)
from allocenv.problems.budget.knapsack import allocate, allocate_tokens
from allocenv.problems.budget.rewards import OpenGroups, differ, sums_of_counts, sums_of_rewards
from allocenv.problems.budget.values import VALUES, VARIANCE, Belief, Value, mean, worth

GRPO = "grpo"  # the published value of a GRPO group
FORGET = 0.9  # flat optimum on a real run of 1,209 prompts and 46 epochs
TOKEN_PRIOR = 1.0  # weight of the pool's mean length, in rollouts: lengths differ more between prompts than within
HARD, EASY = 0.1, 0.9
MANY = 8  # groups that all have one correct rollout or less, before a warning
ALL_SOLVED = 64  # consecutive groups without a wrong answer, before a warning
FORMAT = "2"
OPEN = "open."
MakeEstimator = Callable[[int], Estimator]


class Allocator:
    """Allocator that shares a batch's rollouts among its prompts and learns from their outcomes.

    Prompt ids are strings, integers or tuples of them. The allocator is deterministic.

    Args:
        n_low: minimum rollouts of a prompt. 0 allows prompts to be left out.
        n_up: maximum rollouts of a prompt.
        value: value to maximise: `grpo` (the same as `infogain`), another name of `values.VALUES`, or a `Value`.
        estimator: `beta` (a discounted Beta for each prompt), `rasch` (one common ability, slower), or a function
            that makes an `Estimator` for a number of prompts.
        forget: factor on the counts of a prompt at each visit, for `beta` and for tokens. Default 0.9; lower it if
            the learner changes fast.
        n_prompts: size of the data set, if known; more prompts may follow. Helps the prior in the first pass.

    Raises:
        ValueError: an argument is invalid.
    """

    def __init__(
        self,
        n_low: int = 2,
        n_up: int = 128,
        value: str | Value = GRPO,
        estimator: str | MakeEstimator = "beta",
        forget: float | None = None,
        n_prompts: int = 0,
    ) -> None:
        for name, x in (("n_low", n_low), ("n_up", n_up), ("n_prompts", n_prompts)):
            if type(x) is not int or x < 0:
                raise ValueError(f"Expected {name}: a whole number of at least 0, got {x!r}.")
        if n_low > n_up or n_up == 0:
            raise ValueError(f"Expected n_low <= n_up and n_up >= 1, got {n_low} and {n_up}.")
        if forget is not None and not 0 < forget <= 1:
            raise ValueError(f"Expected 0 < forget <= 1, got {forget}.")
        self.n_low, self.n_up, self.n_prompts = n_low, n_up, n_prompts
        self.value = _value(value)
        if self.value.shape == VARIANCE and n_low < 2:
            raise ValueError(f"Expected n_low >= 2 for the value `variance`, got {n_low}.")
        self._forget = FORGET if forget is None else float(forget)
        self._kind, self._make = _estimator(estimator, self._forget, forget is not None)
        self._ids = PromptIds()
        self._room = max(n_prompts, 1)
        self._estimator = self._make(self._room)
        self._tokens = np.zeros((2, self._room))  # discounted rollouts and their tokens
        self._open = OpenGroups(self._room)
        self._solved = 0  # consecutive groups
        self._last: tuple[Belief, LongArray] | None = None
        self._expected: dict[str, float] = {}
        self._observed: dict[str, float] = {}

    def allocate(self, prompt_ids: Sequence[Any], total: float, costs: ArrayLike | str | None = None) -> LongArray:
        """Return the rollouts [M] of distinct prompts [M] that maximise the expected value exactly.

        Args:
            prompt_ids: known or new ones.
            total: rollouts to allocate; the result sums to it. With `costs`: the token budget.
            costs: tokens of one rollout of each prompt [M], or `observed`: as reported to `observe` so far.

        Raises:
            ValueError: duplicate or invalid ids; a total that the bounds do not allow; costs that are not above 0.
        """
        found = self._ids.find(prompt_ids)
        prices = None if costs is None else self._prices(found.numbers, costs)
        if prices is None:
            self._check_total(total, len(found.numbers))
        else:
            check_tokens(total, self.n_low * float(prices.sum()))
        self._admit(found.new)
        self._learn(found.numbers)
        belief = self._estimator.posterior(found.numbers)
        if prices is None:
            counts = allocate(self.value, belief, int(total), self.n_low, self.n_up)
        else:
            counts = allocate_tokens(self.value, belief, prices, float(total), self.n_low, self.n_up).counts
        self._open.due[found.numbers] = counts
        self._last = belief, counts
        return counts.copy()

    def observe(
        self,
        prompt_ids: Sequence[Any],
        n_correct: ArrayLike,
        n_rollouts: ArrayLike,
        tokens: ArrayLike | None = None,
        allow_new: bool = False,
    ) -> None:
        """Learn from counts of correct rollouts, [M] each. On an error nothing is learned.

        Outcomes may be reported in parts, down to single rollouts: a group counts once all its allocated rollouts are
        reported, or when its prompt is allocated again.

        Args:
            prompt_ids: distinct prompts; each must have been allocated, unless `allow_new`.
            n_correct: correct rollouts of each, or the sum of their credit between 0 and 1. For partial credit,
                `observe_rewards` is better: only single rewards show how much they differ.
            n_rollouts: rollouts of each; 0 is ignored.
            tokens: total of all rollouts of each, if costs matter.
            allow_new: accept prompts that were never allocated, such as those of an old log.

        Raises:
            ValueError: unknown ids, NaN counts, or more correct ones than rollouts.
        """
        found = self._ids.find(prompt_ids)
        named = NumbersOfPrompts(prompt_ids, len(found.numbers))
        self._require_known(found.new, allow_new)
        correct, rollouts = named.numbers_above("n_correct", n_correct), named.whole("n_rollouts", n_rollouts)
        named.check(correct > rollouts, lambda i: f"n_correct <= n_rollouts, got {correct[i]:g} of {rollouts[i]}")
        if len(correct) >= MANY and correct.max() <= 1 < rollouts.min() and (correct % 1).any():
            warnings.warn(
                "Expected n_correct: how many of the rollouts were correct, got what looks like shares of them.",
                stacklevel=2,
            )
        self._take_in(found, named, sums_of_counts(correct, rollouts), rollouts, tokens)

    def observe_rewards(
        self,
        prompt_ids: Sequence[Any],
        rewards: ArrayLike,
        rollout_ids: Sequence[Any] | None = None,
        allow_new: bool = False,
    ) -> None:
        """Learn from the reward of each rollout, in any order and on any scale. On an error nothing is learned.

        As in GRPO, only the differences between the rewards of one prompt matter. Groups of equal rewards give no
        gradient. If a format reward is added to correctness, report correctness alone.

        Args:
            prompt_ids: the prompt of each rollout [T].
            rewards: of each rollout [T]; NaN: a rollout without a reward, which is ignored.
            rollout_ids: the rollout of each row [T], if one rollout has several rows, such as the turns of a
                conversation. It counts once, with the reward of its last row.
            allow_new: accept prompts that were never allocated.

        Raises:
            ValueError: as `observe`, or lengths that differ.
        """
        ids, group = grouped(prompt_ids)
        given = checked_rewards(rewards, len(group))
        if rollout_ids is not None:
            rollouts = listed(rollout_ids)
            if len(rollouts) != len(group):
                raise ValueError(f"Expected rollout_ids: one for each of {len(group)} rewards, got {len(rollouts)}.")
            last = np.array(
                list(dict(zip(zip(group.tolist(), rollouts, strict=True), range(len(group)), strict=True)).values()),
                np.int64,
            )
            given, group = given[last], group[last]
        found = self._ids.find(ids)
        self._require_known(found.new, allow_new)
        reported = np.bincount(group, minlength=len(ids))
        self._take_in(found, NumbersOfPrompts(ids, len(ids)), sums_of_rewards(given, group, len(ids)), reported, None)

    def expand(self, counts: ArrayLike) -> LongArray:
        """Return the batch row of each rollout, [total]: row 0 counts[0] times, then row 1 ..."""
        given = np.asarray(counts if np.size(counts) else np.zeros(0, np.int64))
        if given.ndim != 1 or given.dtype.kind not in "iu" or (given < 0).any():
            raise ValueError(f"Expected counts: a list of whole numbers of at least 0, got {shown(counts)}.")
        return np.repeat(np.arange(len(given)), given)

    def posterior(self, prompt_ids: Sequence[Any]) -> Belief:
        """Return the belief about the success rates of M known prompts. Raises ValueError for unknown ones."""
        return self._estimator.posterior(self._known(prompt_ids))

    def expected_rates(self, prompt_ids: Sequence[Any]) -> Array:
        """Return the expected success rates [M]. Raises ValueError for unknown prompts."""
        return self._estimator.mean(self._known(prompt_ids))

    def expected_tokens(self, prompt_ids: Sequence[Any]) -> Array:
        """Return the expected tokens of one rollout [M]. Raises ValueError for unknown prompts or without reports."""
        return self._prices(self._known(prompt_ids), "observed")

    def stats(self) -> dict[str, float]:
        """Return metrics to log: the expected results of the last allocation, and the last observed outcomes.

        `effective_prompts`: expected share of prompts whose group has both outcomes. `effective_rollouts`:
        expected share of rollouts in such groups. `value`: expected value per prompt. `hard_*`, `easy_*`: share
        of prompts and of rollouts with an expected rate below 0.1, above 0.9. `observed_*`: the same of the observed
        outcomes; the rate is the mean reward.
        """
        return {"prompts_known": float(len(self._ids)), **self._promised(), **self._observed}

    def state_dict(self) -> dict[str, Any]:
        """Return all that was learned, from which another allocator continues bit for bit.

        It holds only strings, numbers and lists, which JSON and `torch.save` with the default `torch.load` restore.
        """
        return plain(self.arrays())

    def arrays(self) -> Saved:
        """Return the state as arrays and strings, for a custom file; `load_arrays` restores it."""
        settings = {
            "n_low": self.n_low, "n_up": self.n_up, "value": list(self.value), "estimator": self._kind,
            "forget": self._forget, "n_prompts": self.n_prompts,
        }  # fmt: skip
        state: Saved = {
            "format": FORMAT,
            "settings": json.dumps(settings),
            "ids": self._ids.to_json(),
            "stats": json.dumps([self._promised(), self._observed]),
            "tokens": self._tokens.copy(),
        }
        state |= {f"estimator.{name}": array for name, array in self._estimator.state_dict().items()}
        state |= {f"{OPEN}{name}": array for name, array in self._open.state_dict().items()}
        return state

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Restore a state; bounds and value stay those of this allocator. On an error nothing changes.

        Raises:
            ValueError: not the state of an allocator, or one with another estimator or forget factor.
        """
        try:
            arrays = from_plain(state)
        except (KeyError, TypeError, AttributeError, IndexError) as error:
            raise _not_ours(error) from None
        self.load_arrays(arrays)

    def load_arrays(self, state: Saved) -> None:
        """Restore the state of `arrays()`; see `load_state_dict`."""
        try:
            self._load(state)
        except (KeyError, TypeError, AttributeError, IndexError) as error:
            raise _not_ours(error) from None

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the state into one file, atomically: JSON if the name ends with .json, else NPZ."""
        write_state(path, self.arrays())

    @classmethod
    def load(cls, path: str | os.PathLike[str], estimator: MakeEstimator | None = None) -> "Allocator":
        """Return the saved allocator with its settings; a custom estimator must be passed again.

        Raises:
            InputError: the file cannot be read or has another format.
            ValueError: the state does not fit the estimator.
        """
        state = read_state(path)
        try:
            settings = json.loads(str(state["settings"]))
            value = Value(*settings.pop("value"))
            kind, forget = settings.pop("estimator"), settings.pop("forget")
            if estimator is None and kind == "own":
                raise ValueError("Expected the estimator that this state was saved with.")
            made = cls(value=value, estimator=kind if estimator is None else estimator, **settings)
            made._forget = forget
            made._kind, made._make = (kind, estimator) if estimator is not None else _estimator(kind, forget, False)
        except (KeyError, TypeError) as error:
            raise ValueError(f"{os.fspath(path)}: expected a state written by Allocator.save: {error}.") from None

        try:
            made.load_arrays(state)
        except ValueError as error:
            raise ValueError(f"{os.fspath(path)}: {error}") from None
        return made

    def _load(self, state: Mapping[str, Any]) -> None:
        if state["format"] != FORMAT:
            raise ValueError(f"Expected a state of format {FORMAT}, got {shown(state['format'])}.")
        settings = json.loads(state["settings"])
        for name, mine in (("estimator", self._kind), ("forget", self._forget)):
            if settings[name] != mine:
                raise ValueError(f"Expected a state with {name} {mine!r}, got {settings[name]!r}.")
        ids = PromptIds.from_json(state["ids"])
        promised, observed = json.loads(state["stats"])
        tokens = np.array(state["tokens"], np.float64)
        if tokens.ndim != 2 or len(tokens) != 2 or tokens.shape[1] < max(len(ids), 1):
            raise ValueError(f"Expected tokens of {len(ids)} prompts, got shape {tokens.shape}.")
        prefix = "estimator."
        saved = {name.removeprefix(prefix): array for name, array in state.items() if name.startswith(prefix)}
        estimator = self._make(tokens.shape[1])
        estimator.load_state_dict(saved)
        groups = OpenGroups(tokens.shape[1])
        groups.load_state_dict({name.removeprefix(OPEN): x for name, x in state.items() if name.startswith(OPEN)})
        self._room = tokens.shape[1]
        self._ids = ids
        self._tokens = tokens
        self._estimator, self._open, self.n_prompts = estimator, groups, settings["n_prompts"]
        self._estimator.n_prompts = self._size()
        self._last, self._expected, self._observed = None, promised, observed

    def _known(self, prompt_ids: Sequence[Any]) -> LongArray:
        found = self._ids.find(prompt_ids)
        if found.new:
            raise ValueError(f"Expected known prompt ids, got {shown(found.new[0])}.")
        return found.numbers

    def _size(self) -> int:
        return max(self.n_prompts, len(self._ids), 1)

    def _admit(self, new: Sequence[PromptId]) -> None:
        """Add new prompts; per-prompt arrays in the estimator's state grow along their first axis."""
        if not new:
            return
        self._ids.add(new)
        if len(self._ids) > self._room:
            before, self._room = self._room, max(2 * self._room, len(self._ids))
            self._estimator = _grown(self._estimator, self._make(self._room), before)
            self._tokens = np.hstack([self._tokens, np.zeros((2, self._room - before))])
            self._open.grow(self._room)
        self._estimator.n_prompts = self._size()

    def _check_total(self, total: float, m: int) -> None:
        least, most = self.n_low * m, self.n_up * m
        if not is_whole(total) or not least <= total <= most:
            raise ValueError(
                f"Expected a whole total from {least} to {most} rollouts "
                f"({m} prompts with {self.n_low} to {self.n_up} each), got {shown(total)}."
            )

    def _prices(self, numbers: LongArray, costs: ArrayLike | str) -> Array:
        if not isinstance(costs, str):
            given = np.asarray(costs, np.float64)
            if given.shape != numbers.shape or not ((given > 0) & (given < np.inf)).all():
                raise ValueError(f"Expected costs: {len(numbers)} finite numbers above 0, got {shown(costs)}.")
            return given
        if costs != "observed":
            raise ValueError(f"Expected costs: numbers or 'observed', got {costs!r}.")
        told, spent = self._tokens.sum(axis=1)
        if told == 0 or spent == 0:
            raise ValueError("Expected tokens in observe before costs='observed', got none so far.")
        here = np.where(numbers < self._room, numbers, 0)
        own = np.where(numbers < self._room, self._tokens[:, here], 0.0)
        prices: Array = (own[1] + TOKEN_PRIOR * spent / told) / (own[0] + TOKEN_PRIOR)
        return prices

    def _learn_lengths(self, numbers: LongArray, rollouts: LongArray, tokens: Array) -> None:
        there = rollouts > 0
        new = np.stack([rollouts[there], tokens[there]])
        self._tokens[:, numbers[there]] = self._forget * self._tokens[:, numbers[there]] + new

    def _require_known(self, new: Sequence[PromptId], allow_new: bool) -> None:
        if new and not allow_new:
            more = f" and {len(new) - 1} more" if len(new) > 1 else ""
            raise ValueError(
                f"Expected prompt ids that were allocated before (or allow_new=True), got {shown(new[0])}{more}."
            )

    def _take_in(
        self, found: Found, named: "NumbersOfPrompts", sums: Array, rollouts: LongArray, tokens: ArrayLike | None
    ) -> None:
        """Add the outcomes of some prompts to their groups, and learn from complete groups."""
        lengths = None if tokens is None else named.numbers_above("tokens", tokens)
        self._admit(found.new)
        due = self._open.due[found.numbers]
        if ((rollouts > due) & (due > 0)).any():
            i = int(np.argmax((rollouts > due) & (due > 0)))
            warnings.warn(
                f"Expected outcomes of {due[i]} rollouts of prompt {shown(named.id(i))}, got {rollouts[i]}. Where one "
                "rollout has several rows, such as turns, name it in rollout_ids, so that it counts once.",
                stacklevel=3,
            )
        complete = self._open.report(found.numbers, sums, rollouts)
        self._learn(found.numbers[complete])
        if lengths is not None:
            self._learn_lengths(found.numbers, rollouts, lengths)
        self._observed = _seen(sums)

    def _learn(self, numbers: LongArray) -> None:
        """Close the groups of these prompts and learn from them."""
        some = numbers[self._open.sums[0, numbers] > 0]
        if not len(some):
            return
        correct, rollouts = self._open.close(some)
        self._estimator.observe(some, correct, rollouts)
        before = self._solved
        self._solved = before + len(some) if (correct == rollouts).all() else 0
        if before < ALL_SOLVED <= self._solved:
            warnings.warn(
                f"Each of the last {self._solved} groups seems solved: its rewards are all equal and high. Such groups "
                "give no gradient, and prompts cannot be told apart. If a reward for form is added to one for "
                "correctness, report correctness alone.",
                stacklevel=4,
            )

    def _promised(self) -> dict[str, float]:
        if self._last is not None:
            self._expected = _promise(self.value, *self._last)
            self._last = None
        return self._expected


def _value(value: str | Value) -> Value:
    if isinstance(value, Value):
        return Value(*value)
    if value != GRPO and value not in VALUES:
        raise ValueError(f"Expected a value among {', '.join([GRPO, *VALUES])}, got {value!r}.")
    return VALUES["infogain" if value == GRPO else value]


def _estimator(wanted: str | MakeEstimator, forget: float, named: bool) -> tuple[str, MakeEstimator]:
    if wanted == "beta":
        return "beta", lambda n: DiscountedBeta(n, forget)
    if wanted == "rasch":
        if named:
            raise ValueError("Expected forget with the estimator `beta` only: `rasch` does not discount.")
        return "rasch", ItemResponse
    if callable(wanted):
        return "own", wanted
    raise ValueError(f"Expected an estimator: beta, rasch, or what makes one for n prompts; got {wanted!r}.")


def _grown(old: Estimator, new: Estimator, before: int) -> Estimator:
    """Return the new estimator with the old one's state of its first prompts."""
    state = new.state_dict()
    for name, array in old.state_dict().items():
        if state[name].shape == array.shape:
            state[name] = array
        else:
            state[name][:before] = array
    new.load_state_dict(state)
    return new


def _not_ours(error: Exception) -> ValueError:
    return ValueError(f"Expected a state of Allocator.state_dict: {type(error).__name__} {error}.")


def _promise(of: Value, belief: Belief, counts: LongArray) -> dict[str, float]:
    m, total = max(len(counts), 1), max(int(counts.sum()), 1)
    both, rates = worth(VALUES["gradient"], belief, counts), mean(belief)
    found = {
        "prompts": float(len(counts)),
        "rollouts": float(counts.sum()),
        "effective_prompts": float(both.sum() / m),
        "effective_rollouts": float((counts * both).sum() / total),
        "value": float(worth(of, belief, counts).sum() / m),
        "max_rollouts": float(counts.max(initial=0)),
        "mean_rate": float(rates.sum() / m),
    }
    for name, among in (("hard", rates < HARD), ("easy", rates > EASY)):
        found[f"{name}_prompts"] = float(among.sum() / m)
        found[f"{name}_rollouts"] = float(counts[among].sum() / total)
    return found


def _seen(sums: Array) -> dict[str, float]:
    n, total, squares = sums[:3]
    mixed = differ(n, total, squares)
    everything = max(float(n.sum()), 1.0)
    return {
        "observed_rate": float(total.sum() / everything),
        "observed_effective_prompts": float(mixed.sum() / max(int((n > 0).sum()), 1)),
        "observed_effective_rollouts": float(n[mixed].sum() / everything),
    }
