"""Choose the prompts on which a GRPO-like trainer spends its rollouts.

    allocator = Allocator(len(dataset))
    for step in range(n_steps):
        rows = allocator.choose(256)              # the first round of 256 x 3 rollouts
        ... generate and reward one rollout for each of the rows ...
        retried = allocator.retry(rows, rewards)  # the second round
        ... generate and reward those too ...
        allocator.observe([*rows, *retried], [*rewards, *more_rewards])

The other rules, such as `rule="shuffle"`, need only one round.
See `tools/budget/trainers` for TRL and verl, and docs/tools/allocator.md for the guide.

The allocator can be installed without most of allocenv's dependencies, so this module must not import msgspec, SciPy,
rich or torch, even indirectly.
"""

import copy
import json
import os
from collections.abc import Mapping
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, FloatArray, LongArray
from allocenv.core.arrays import load_arrays
from allocenv.jit import kernel
from allocenv.problems.budget.beliefs import Beliefs, allocate_beliefs, estimate, record_group, reset_beliefs
from allocenv.problems.budget.model import N_RECENT_REWARDS
from allocenv.problems.budget.observation import SLOT_FEATURES, describe_prompt
from allocenv.problems.budget.readers.correctness import Groups, RewardScale, summarise_groups
from allocenv.problems.budget.reward import DEFAULT_REPEAT_DISCOUNT, MIN_GROUP
from allocenv.problems.budget.solvers.knapsack_rl import MAX_ROLLOUTS, knapsack_rl
from allocenv.problems.budget.solvers.retry import FIRST_ROLLOUTS, RetryRule
from allocenv.problems.budget.solvers.value_per_token import TUNED_RULE
from allocenv.tools.budget.allocator import serialization, validation
from allocenv.tools.budget.allocator.agent_ranking import agent_priorities, load_agent
from allocenv.tools.budget.allocator.diagnosis import Diagnosis, OutcomeCounts
from allocenv.tools.budget.allocator.selection import ShuffledRows, SourceQuotas
from allocenv.tools.budget.allocator.serialization import SavedState
from allocenv.tools.budget.allocator.shuffling_estimate import ShufflingEstimate, mixed_chances
from allocenv.utils.errors import UserError

VALUE_PER_TOKEN = "value_per_token"
KNAPSACK_RL = "knapsack_rl"
SHUFFLE = "shuffle"
RETRY = "retry"
RULES = (RETRY, SHUFFLE, VALUE_PER_TOKEN, KNAPSACK_RL)

DEFAULT_GROUP_SIZE = 3  # the most value per rollout, for nearly any success rate
DEFAULT_MIN_SHARE = 0.5

ROW = 0  # the allocator's beliefs have a single row
STATE_FORMAT = "7"
MALFORMED_STATE_ERRORS = (KeyError, TypeError, AttributeError, IndexError, json.JSONDecodeError)


class Allocator:
    """Chooses the prompts of each batch from a data set, and learns from their rewards and lengths.

    Prompts are the rows 0, 1, 2, ... of the data set. The default rule, `retry`, trained the best model in our
    benchmark. It generates twice in each step: call `choose`, then `retry`, and then `observe` with the rollouts of
    both. If your trainer generates only once, start with `rule="shuffle"`, which no other such rule has beaten there.

    Args:
        n_prompts: the size of the data set.
        sources: each row's data set or kind of question, as strings or integers, [n_prompts].
        ids: each row's question, as strings or integers, [n_prompts]. Rows with the same source and id share what is
            learned about them, and a batch avoids taking two of them. A saved state fits only the same ids in the same
            order.
        group_size: the rollouts per chosen prompt. With `retry`, a step has as many rollouts as such groups would.
        rule: by default `retry`, which gives each prompt two rollouts, and spends the rest of the step on those that
            failed both. `shuffle` takes all prompts in turn, as a plain data loader does, and is the baseline to
            compare with. `value_per_token` looks at the next rows of a shuffled order, one for each rollout, and gives
            equal groups to those with the highest expected value per token. `knapsack_rl` (arXiv 2509.25849) takes all
            prompts in turn, but gives them unequal groups, whose mean is `group_size`.
        agent: an agent for `budget` that ranks the prompts in place of `value_per_token`, which is then the default
            rule: anything that `allocenv.load` accepts. It needs the full installation.
        min_share: every source gets at least this fraction of the prompts that it would get at random; by default
            half. With 0, the hardest sources may get none. Not with `retry`, which sets the sources' shares itself.
        seed: determines the shuffled order. Allocators with the same arguments and observations choose the same rows.

    Raises:
        UserError: an argument is invalid.
    """

    def __init__(
        self,
        n_prompts: int,
        sources: ArrayLike | None = None,
        *,
        ids: ArrayLike | None = None,
        group_size: int = DEFAULT_GROUP_SIZE,
        rule: str | None = None,
        agent: object = None,
        min_share: float | None = None,
        seed: int = 0,
    ) -> None:
        self.n_prompts = validation.whole_number("n_prompts", n_prompts, 1)
        self.group_size = validation.whole_number("group_size", group_size, MIN_GROUP, MAX_ROLLOUTS)
        if rule is None:
            rule = RETRY if agent is None else VALUE_PER_TOKEN
        self.rule = rule
        if rule not in RULES:
            raise UserError(f"Expected a rule, one of {', '.join(RULES)}; got {rule!r}.")
        if agent is not None and rule != VALUE_PER_TOKEN:
            raise UserError(f"Expected either an agent or the rule {rule}, got both.")
        if min_share is not None and rule == RETRY:
            raise _refused_by(RETRY, "min_share", "sets the shares of the sources itself")
        min_share = DEFAULT_MIN_SHARE if min_share is None else min_share
        if not 0 <= min_share <= 1:
            raise UserError(f"Expected min_share from 0 to 1, got {min_share}.")

        source = validation.source_numbers(sources, self.n_prompts)
        n_sources = int(source.max()) + 1
        self._beliefs = allocate_beliefs(1, self.n_prompts, n_sources, N_RECENT_REWARDS if rule == KNAPSACK_RL else 0)
        reset_beliefs(self._beliefs, ROW, source, guessed_length=1.0)

        # A question's beliefs are kept under the first of its rows.
        self._first_row = validation.first_rows(ids, source)
        self._n_questions = int(np.count_nonzero(self._first_row == np.arange(self.n_prompts)))
        self._digests = {"ids": validation.label_digest(ids), "sources": validation.label_digest(sources)}

        self._agent = None if agent is None else load_agent(agent)
        self._loader = ShuffledRows(self.n_prompts, validation.whole_number("seed", seed, 0))
        self._quotas = SourceQuotas(n_sources, float(min_share))
        self._retry_rule = RetryRule(source, self._first_row, self._loader.seed) if rule == RETRY else None

        self._reward_scale = RewardScale()
        self._solved = np.zeros(self.n_prompts)  # see `RewardScale.count_correct`
        self._is_shuffling = False  # while the rewards do not tell informative prompts from others

        self._diagnosis = Diagnosis()
        self._shuffling_estimate = ShufflingEstimate()
        self._stats = {"rollouts": 0.0, "unscored_rollouts": 0.0, "tokens": 0.0}

    # The training loop

    def choose(self, n_groups: int, candidates: ArrayLike | None = None, max_tokens: float | None = None) -> LongArray:
        """Return the row of each rollout of the next batch, [n_groups * group_size]. A prompt's rollouts are adjacent.

        With the rule `retry`, this is only the first round of those rollouts, and `retry` returns the others. That rule
        decides the number of prompts itself, and takes neither `candidates` nor `max_tokens`.

        Args:
            n_groups: the number of distinct prompts in the batch.
            candidates: the distinct rows to choose from, if your own data loader offers them.
            max_tokens: if given, the batch has only as many of the `n_groups` prompts as are expected to fit, but at
                least one. Until `observe` has seen lengths, a rollout counts as one token.

        Raises:
            UserError: there are fewer candidates than groups, an argument is invalid, or a second round is due.
        """
        self._require_no_open_step("choose")
        if max_tokens is not None and self.rule in (KNAPSACK_RL, RETRY):
            raise _refused_by(self.rule, "max_tokens", "counts rollouts")
        if max_tokens is not None and not max_tokens > 0:
            raise UserError(f"Expected max_tokens above 0, got {max_tokens}.")

        if self.rule != SHUFFLE and self._stats["rollouts"] == 0:
            self._diagnosis.count_unobserved_batch()

        if self._retry_rule is not None:
            if candidates is not None:
                raise _refused_by(RETRY, "candidates", "takes the prompts of each source in turn")
            n_rollouts = validation.whole_number("n_groups", n_groups, 1) * self.group_size
            return self._retry_rule.first_round(n_rollouts, self.group_size if self._is_shuffling else None)

        if candidates is not None:
            candidates = validation.distinct_rows(candidates, self.n_prompts)
        n_available = self.n_prompts if candidates is None else len(candidates)
        n_groups = validation.whole_number("n_groups", n_groups, 1, n_available)

        if self.rule == KNAPSACK_RL:
            rows = self._loader.take(n_groups) if candidates is None else candidates[:n_groups]
            self._note_candidates(rows)
            recent_rewards = self._beliefs.recent_rewards[ROW, self._first_row[rows]]
            sizes = self.group_size if self._is_shuffling else knapsack_rl(recent_rewards, self.group_size)
            return np.repeat(rows, sizes)

        if candidates is None:
            n_candidates = n_groups if self._chooses_at_random else min(n_groups * self.group_size, self.n_prompts)
            candidates = self._loader.take(n_candidates)
        self._note_candidates(candidates)
        ranked_rows = self._rank(candidates, n_groups)
        ranked_sources = self._beliefs.source[ROW, ranked_rows]

        n_groups = self._n_affordable(ranked_rows[:n_groups], max_tokens)
        rows = ranked_rows[self._quotas.select(ranked_sources, n_groups)]
        rows = rows[: self._n_affordable(rows, max_tokens)]
        self._quotas.record(self._beliefs.source[ROW, rows])
        return np.repeat(rows, self.group_size)

    def retry(self, rows: ArrayLike, rewards: ArrayLike) -> LongArray:
        """Return the row of each rollout of the step's second round. It is empty unless the rule is `retry`.

        The two rounds add up to `n_groups * group_size` rollouts. The second is spread evenly over the prompts that
        have only wrong answers so far, up to 32 rollouts for each, and the other prompts share any surplus. A prompt's
        rollouts from both rounds form one group, in the update and in `observe`. The state is unchanged on error.

        Args:
            rows: what `choose` has returned, in any order, [T].
            rewards: the reward of each of these rollouts, as for `observe`, [T]. A prompt without any reward does not
                count as failed.

        Raises:
            UserError: the rows are not those of the first round, a reward is invalid, or the lengths differ.
        """
        rows = validation.rows(rows, self.n_prompts)
        rewards = validation.rewards(rewards, len(rows))
        if self._retry_rule is None:
            return rows[:0]

        first_round = np.repeat(self._retry_rule.prompts, FIRST_ROLLOUTS)
        if len(first_round) == 0:
            raise UserError("Expected a call of choose before each call of retry: there is no first round to retry.")
        if not np.array_equal(np.sort(rows), first_round):
            found = "other rows" if len(rows) == len(first_round) else len(rows)
            raise UserError(f"Expected rows: the {len(first_round)} that choose has returned, got {found}.")

        retried = self._retry_rule.second_round(None if self._is_shuffling else self._success_rates(rows, rewards))
        self._diagnosis.expect_rounds(rows, retried)
        return retried

    def observe(self, rows: ArrayLike, rewards: ArrayLike, tokens: ArrayLike | None = None) -> None:
        """Learn from T rollouts, in any order. Those of one row form a group. The state is unchanged on error.

        The rewards may have any scale, and may include terms for length or format that are smaller than the difference
        between a wrong and a right answer. If they show no such difference, as with a noisy reward model, or if all
        groups have a single rollout, the allocator warns and chooses at random while that lasts. It also warns if many
        groups in a row are all wrong or all right, unless it is only trying again prompts that are known to be so.

        Args:
            rows: the row of each rollout, [T].
            rewards: the reward of each rollout, [T]. None or NaN marks a rollout without a reward, whose tokens still
                count. A group without any reward gives no gradient, so it counts like one of equal rewards.
            tokens: the generated tokens of each rollout, [T]. Give them always or never.

        Raises:
            UserError: a row does not exist, a number is invalid, the lengths differ, or a second round is due.
        """
        self._require_no_open_step("observe")
        rows = validation.rows(rows, self.n_prompts)
        rewards = validation.rewards(rewards, len(rows))
        tokens = np.ones(len(rows)) if tokens is None else validation.amounts("tokens", tokens, len(rows))

        if len(rows) == 0:
            return

        self._diagnosis.check_rounds(rows)
        group_rows, group_of, sizes = np.unique(rows, return_inverse=True, return_counts=True)
        prompts = self._first_row[group_rows]
        groups = summarise_groups(rewards, group_of, len(prompts))
        self._reward_scale.add(groups, is_new=self._beliefs.n_visits[ROW, prompts] == 0)
        n_correct, solved = self._reward_scale.count_correct(groups, self._solved[prompts])

        # Without a record, a prompt that is never scored would stay untried, and be chosen again and again. It gets
        # the outcome that was expected of it, since a surprise would raise its priority.
        alpha, beta, _ = self.estimates(prompts)
        has_reward = groups.size > 0
        n_rollouts = np.where(has_reward, groups.size, sizes).astype(np.int64)
        n_correct = np.where(has_reward, n_correct, (alpha > beta) * sizes)

        is_noisy = self._reward_scale.is_noisy()
        has_only_singles = bool((sizes == 1).all())
        earlier = self._outcomes(prompts)
        is_mixed = (n_correct > 0) & (n_correct < n_rollouts)
        self._is_shuffling = is_noisy or has_only_singles
        if self._is_shuffling:
            # The outcomes would mislead once the rewards become clear, but `max_tokens` needs a length.
            self._beliefs.guessed_length[ROW] = max(tokens.mean(), 1.0)
        else:
            self._solved[prompts] = solved
            self._record(prompts, n_correct, n_rollouts, np.bincount(group_of, weights=tokens) * (n_rollouts / sizes))
            if self.rule != RETRY:
                self._shuffling_estimate.add_groups(earlier, mixed_chances(alpha, beta, n_rollouts), is_mixed)

        self._update_stats(rewards, tokens, is_mixed)
        self._diagnosis.check(OutcomeCounts(n_correct, n_rollouts - n_correct), earlier, is_noisy, has_only_singles)

    def observe_groups(
        self, rows: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike, tokens: ArrayLike | None = None
    ) -> None:
        """Learn from the counts of G groups in chronological order, such as those of an old log.

        Args:
            rows: the row of each group, [G]. A row may recur.
            n_correct: the correct rollouts of each group, [G].
            n_rollouts: the size of each group, [G]. Empty groups are ignored.
            tokens: the generated tokens of each whole group, [G].

        Raises:
            UserError: a row does not exist, a number is invalid, or the lengths differ.
        """
        rows = validation.rows(rows, self.n_prompts)
        n_correct, n_rollouts = validation.outcomes(n_correct, n_rollouts, len(rows))
        tokens = validation.amounts("tokens", n_rollouts if tokens is None else tokens, len(rows))

        self._record(self._first_row[rows], n_correct, n_rollouts, tokens)
        self._stats["rollouts"] += float(n_rollouts.sum())
        self._stats["tokens"] += float(tokens.sum())

    # Estimates and metrics

    def estimates(self, rows: ArrayLike) -> tuple[Array, Array, Array]:
        """Return alpha and beta of the posterior of each row's success rate, and its tokens per rollout, all [M].

        Args:
            rows: indices into the data set, [M].
        """
        rows = validation.rows(rows, self.n_prompts)
        columns = np.zeros((3, len(rows)))
        _write_estimates(self._beliefs, ROW, self._first_row[rows], columns)

        alpha, beta, lengths = columns
        return alpha, beta, lengths

    def stats(self) -> dict[str, float]:
        """Return metrics to log.

        - `rollouts`, `unscored_rollouts`, `tokens`: the totals observed so far.
        - `tried_prompts`: the fraction of the data set's questions from whose rewards the allocator has learned.
        - `shuffling`: 1 while prompts are chosen at random, by the rule `shuffle` or because the rewards do not tell
          them apart; otherwise 0.
        - `mean_reward`, `mixed_groups`: of the last batch. Mixed groups have both right and wrong answers.
        - `mixed_groups_if_shuffled`: an estimate of `mixed_groups` if the prompts had been taken in turn, in groups of
          `group_size`. Average both over some batches. The allocator gains nothing unless it finds clearly more.
          The rule `retry` has no such estimate, because the sizes of its groups depend on their outcomes.
        """
        tried_prompts = np.count_nonzero(self._beliefs.n_visits) / self._n_questions
        return {**self._stats, "tried_prompts": tried_prompts, "shuffling": float(self._chooses_at_random)}

    # Saving and loading

    def state_dict(self) -> dict[str, Any]:
        """Return the learned state. An allocator with the same arguments that loads it continues bit for bit.

        It holds only strings, numbers and lists, so it survives JSON and `torch.load` with its default settings.
        """
        return serialization.to_builtin_types(self.arrays())

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Restore a state. Nothing changes on error.

        Args:
            state: what `state_dict` has returned.

        Raises:
            UserError: the state is malformed, or belongs to another data set or heuristic.
        """
        try:
            arrays = serialization.from_builtin_types(state)
        except MALFORMED_STATE_ERRORS as error:
            raise _malformed_state(error) from None
        self.load_arrays(arrays)

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the state to an NPZ file, atomically. For a large data set, this is much faster than `state_dict`.

        Args:
            path: the file to write.
        """
        serialization.write_state(path, self.arrays())

    def load(self, path: str | os.PathLike[str]) -> None:
        """Restore the state that `save` wrote. Raises UserError like `load_state_dict`, and for a damaged file.

        Args:
            path: the file to read.
        """
        state = serialization.read_state(path)
        try:
            self.load_arrays(state)
        except UserError as error:
            raise UserError(f"{os.fspath(path)}: {error}") from None

    def arrays(self) -> SavedState:
        """Return a copy of the state as arrays and strings, for a file format of your own."""
        progress = [self._loader.seed, self._loader.epoch, self._loader.position, self._is_shuffling]
        return {
            "format": STATE_FORMAT,
            "rule": self.rule,
            "progress": json.dumps(progress),
            "stats": json.dumps(self._stats),
            "owed": self._quotas.owed.copy(),
            "solved": self._solved.copy(),
            "shuffling_estimate": self._shuffling_estimate.sums.copy(),
            "recent_groups": self._reward_scale.recent.copy(),
            "new_groups": json.dumps([self._reward_scale.n_new, self._reward_scale.n_new_equal]),
            **self._digests,
            **({} if self._retry_rule is None else self._retry_rule.arrays()),
            **{name: array.copy() for name, array in self._beliefs._asdict().items()},
        }

    def load_arrays(self, state: SavedState) -> None:
        """Restore a state, like `load_state_dict`.

        Args:
            state: what `arrays` has returned.
        """
        try:
            self._restore(state)
        except MALFORMED_STATE_ERRORS as error:
            raise _malformed_state(error) from None

    def _restore(self, state: SavedState) -> None:
        for name, expected in (("format", STATE_FORMAT), ("rule", self.rule)):
            if state[name] != expected:
                raise UserError(f"Expected a state with the {name} {expected}, got {state[name]!r}.")
        if not np.array_equal(state["source"], self._beliefs.source):
            raise UserError(f"Expected the state of this data set, with {self.n_prompts} prompts and the same sources.")
        for name, digest in self._digests.items():
            if state[name] != digest:
                found = f"with other {name}, or in another order" if state[name] else f"without {name}"
                advice = f"Give the allocator the same {name} as then, or start without the state"
                raise UserError(f"Expected the state of this data set, got one saved {found}. {advice}.")

        # Everything is decoded before anything is replaced, so that an error leaves the allocator as it was.
        beliefs = Beliefs._make(map(np.empty_like, self._beliefs))
        load_arrays(beliefs, {name: np.asarray(state[name]) for name in Beliefs._fields})
        owed = validation.amounts("owed", state["owed"], len(self._quotas.owed))
        solved = validation.amounts("solved", state["solved"], self.n_prompts)
        recent_groups = np.array(state["recent_groups"], np.float64).reshape(len(Groups._fields), -1)
        sums = np.array(state["shuffling_estimate"], np.float64).reshape(self._shuffling_estimate.sums.shape)
        n_new, n_new_equal = json.loads(str(state["new_groups"]))
        seed, epoch, position, is_shuffling = json.loads(str(state["progress"]))
        stats = dict(json.loads(str(state["stats"])))
        retry_rule = None if self._retry_rule is None else self._retry_rule.restored(state)
        if retry_rule is not None:
            retry_rule.prompts = validation.rows(retry_rule.prompts, self.n_prompts)

        self._loader = ShuffledRows(self.n_prompts, seed, epoch, position)
        self._beliefs = beliefs
        self._quotas.owed = owed
        self._solved = solved
        self._reward_scale = RewardScale(recent_groups, n_new, n_new_equal)
        self._is_shuffling = is_shuffling
        self._shuffling_estimate = ShufflingEstimate(sums)
        self._stats = stats
        self._retry_rule = retry_rule

    # Helpers

    @property
    def _chooses_at_random(self) -> bool:
        return self.rule == SHUFFLE or self._is_shuffling

    def _require_no_open_step(self, method: str) -> None:
        if self._retry_rule is not None and len(self._retry_rule.prompts) > 0:
            raise UserError(
                f"Expected the second round before {method}: call retry(rows, rewards) with the rows that choose has "
                "returned, and generate the rows that it returns too. If your trainer generates only once in a step, "
                'create the allocator with rule="shuffle".'
            )

    def _success_rates(self, rows: LongArray, rewards: Array) -> Array:
        """Return the share of right answers of each distinct row, in increasing order; 1 if it has no reward."""
        group_rows, group_of = np.unique(rows, return_inverse=True)
        groups = summarise_groups(rewards, group_of, len(group_rows))

        # The scale keeps only whole groups, which `observe` will add.
        scale = copy.copy(self._reward_scale)
        scale.add(groups, is_new=np.zeros(len(group_rows), bool))
        n_correct, _ = scale.count_correct(groups, self._solved[self._first_row[group_rows]])
        return np.where(groups.size > 0, n_correct / np.maximum(groups.size, 1), 1.0)

    def _outcomes(self, prompts: LongArray) -> OutcomeCounts:
        return OutcomeCounts(self._beliefs.correct[ROW, prompts], self._beliefs.wrong[ROW, prompts])

    def _note_candidates(self, rows: LongArray) -> None:
        alpha, beta, _ = self.estimates(rows)
        earlier = self._outcomes(self._first_row[rows])
        self._shuffling_estimate.add_candidates(earlier, mixed_chances(alpha, beta, self.group_size))

    def _rank(self, candidates: LongArray, n_groups: int) -> LongArray:
        """Return the candidates from best to worst. Further rows of a question come last."""
        priorities = self._priorities(self._first_row[candidates], n_groups)
        ranked_rows = candidates[np.argsort(-priorities, kind="stable")]

        _, first_places = np.unique(self._first_row[ranked_rows], return_index=True)
        is_repeat = np.ones(len(ranked_rows), bool)
        is_repeat[first_places] = False
        return ranked_rows[np.argsort(is_repeat, kind="stable")]

    def _priorities(self, candidates: LongArray, n_groups: int) -> Array:
        if self._chooses_at_random:
            return np.random.default_rng([self._loader.seed, int(self._stats["rollouts"])]).random(len(candidates))

        features = np.zeros((len(candidates), len(SLOT_FEATURES)), np.float32)
        _describe_prompts(self._beliefs, ROW, candidates, features)

        if self._agent is None:
            return TUNED_RULE.score_slots(features)
        return agent_priorities(self._agent, features, n_groups)

    def _n_affordable(self, rows: LongArray, max_tokens: float | None) -> int:
        """Return how many of the first rows are expected to fit into the tokens, but at least one."""
        if max_tokens is None:
            return len(rows)

        _, _, lengths = self.estimates(rows)
        return max(int(np.searchsorted(np.cumsum(self.group_size * lengths), max_tokens, side="right")), 1)

    def _record(self, prompts: LongArray, n_correct: Array, n_rollouts: LongArray, tokens: Array) -> None:
        # An empty completion still costs something.
        _record_groups(self._beliefs, ROW, prompts, n_correct, n_rollouts, np.maximum(tokens, n_rollouts))

    def _update_stats(self, rewards: Array, tokens: Array, is_mixed: BoolArray) -> None:
        is_scored = ~np.isnan(rewards)
        self._stats["rollouts"] += len(rewards)
        self._stats["unscored_rollouts"] += int(np.count_nonzero(~is_scored))
        self._stats["tokens"] += float(tokens.sum())

        mixed_share = float(is_mixed.mean())
        has_chosen = self._shuffling_estimate.has_candidates and not self._chooses_at_random
        self._stats["mixed_groups"] = mixed_share
        if self.rule != RETRY:
            shuffled_share = self._shuffling_estimate.mixed_share() if has_chosen else mixed_share
            self._stats["mixed_groups_if_shuffled"] = shuffled_share
        if is_scored.any():
            self._stats["mean_reward"] = float(rewards[is_scored].mean())


@kernel
def _describe_prompts(beliefs: Beliefs, row: int, rows: LongArray, out: FloatArray) -> None:
    for i in range(len(rows)):
        describe_prompt(DEFAULT_REPEAT_DISCOUNT, beliefs, row, rows[i], out[i])


@kernel
def _write_estimates(beliefs: Beliefs, row: int, rows: LongArray, out: Array) -> None:
    for i in range(len(rows)):
        expected = estimate(beliefs, row, rows[i])
        out[0, i] = expected.alpha
        out[1, i] = expected.beta
        out[2, i] = expected.length


@kernel
def _record_groups(
    beliefs: Beliefs, row: int, rows: LongArray, n_correct: Array, n_rollouts: LongArray, tokens: Array
) -> None:
    for i in range(len(rows)):
        if n_rollouts[i] > 0:
            record_group(beliefs, row, rows[i], n_correct[i], n_rollouts[i], tokens[i])


def _refused_by(rule: str, argument: str, reason: str) -> UserError:
    advice = f'Leave it out, or choose rule="{SHUFFLE}" or rule="{VALUE_PER_TOKEN}"'
    return UserError(f"Expected no {argument} with the rule {rule}, which {reason}. {advice}.")


def _malformed_state(error: Exception) -> UserError:
    return UserError(f"Expected a state from Allocator.state_dict: {type(error).__name__} {error}.")
