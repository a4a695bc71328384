"""A search for any fully observable `EpisodeProblem` with rules. It needs nothing but the problem's own methods.

It starts from the rules' best plan. Again and again, it keeps that plan up to a random step, takes another decision
there, and lets a rule with some noise finish the episode. A result that is no worse becomes the plan.

Source: this is ruin and recreate (Schrimpf et al., Journal of Computational Physics 159, 2000) on the end of a plan,
with the heuristic-biased sampling of Bresina (AAAI 1996) to recreate it.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np

from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import View, as_observed
from allocenv.core.solving import clock
from allocenv.core.solving.episode_rule import EpisodeRule, score_decisions
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.core.types import Array, Instance

RESAMPLING = "resampling"  # the search's name in tables

NOISE = 0.5  # the mean scale of the Gumbel noise, as a fraction of a rule's usual lead
NOISE_WITHOUT_SCORES = 0.15  # the same for a rule that names only its choice, which then has a lead of 1
TIE = 1e-9
BYTES_PER_STEP = 10_000  # a plan keeps larger states only now and then, and reaches the others by its decisions


class _Step(NamedTuple):
    """A state of a plan, and the decision that has led to it."""

    decision: tuple[int, int] | None
    packed: bytes | None  # None if the state is not kept
    n_legal: int
    missing: int
    cost: float


class _Guide(NamedTuple):
    """A rule with the result of its own episode, and the scale of its noise."""

    name: str
    plan: list[_Step]
    noise: float


class Resampling(NamedTuple):
    """The search as a solver. The better a rule's own plan for the instance, the more episodes it gets to finish."""

    rules: Mapping[str, EpisodeRule]

    def __call__(self, problem: EpisodeProblem, instance: Instance, options: SolverOptions) -> Solution:
        search = _ResamplingSearch(problem, instance, self.rules, options)
        guides = sorted(search.guides(), key=lambda guide: _rank(guide.plan))
        shares = 1.0 / np.arange(1, len(guides) + 1) ** 2

        plan = guides[0].plan
        while search.has_time() and (cuts := [index for index, step in enumerate(plan[:-1]) if step.n_legal > 1]):
            guide = guides[options.rng.choice(len(guides), p=shares / shares.sum())]
            trial = search.resample(plan, int(options.rng.choice(cuts)), guide)
            if _rank(trial) <= _rank(plan):
                plan = trial

        is_unfinished, n_missing, cost = _rank(plan)
        objective = np.inf if is_unfinished or n_missing else cost
        if options.start is not None and options.start.objective <= objective:
            return options.start

        actions = np.array([step.decision for step in plan[1:]], np.int32).reshape(-1, 2)
        return Solution(actions, objective, found_by=RESAMPLING, seconds=clock.now() - search.start_time)


class _ResamplingSearch:
    """The episodes of one run of `Resampling`."""

    def __init__(
        self, problem: EpisodeProblem, instance: Instance, rules: Mapping[str, EpisodeRule], options: SolverOptions
    ) -> None:
        self.problem = problem
        self.rules = rules
        self.options = options
        self.start_time = clock.now()
        self.step_seconds = problem.step_seconds(instance)

        first_state = problem.first_state(instance)
        self.first_step = self._step(None, problem.packer.pack(first_state), problem.checked_view(first_state))

    def has_time(self) -> bool:
        return clock.now() - self.start_time < self.options.seconds and not self.options.stop()

    def guides(self) -> Iterator[_Guide]:
        """Yield each rule's own episode, whatever the time; or only that of the rule that has found the start."""
        start = self.options.start
        for name in [start.found_by] if start is not None and start.found_by in self.rules else self.rules:
            yield self._guide(name)

    def resample(self, plan: list[_Step], cut: int, guide: _Guide) -> list[_Step]:
        """Return a plan that has the same states up to the index `cut`, but not the same decision there."""
        noise = guide.noise * self.options.rng.exponential()  # a poor rule needs much more noise now and then

        def choose(decisions: Array, scores: Array, is_first: bool) -> int:
            noisy_scores = scores + noise * self.options.rng.gumbel(size=len(scores))
            if not is_first:
                return int(noisy_scores.argmax())

            others = np.flatnonzero((decisions != plan[cut + 1].decision).any(axis=1))
            return int(others[noisy_scores[others].argmax()])

        return self._finish(plan[: cut + 1], guide.name, choose, self.has_time)

    def _guide(self, name: str) -> _Guide:
        leads = []

        def choose(decisions: Array, scores: Array, is_first: bool) -> int:
            best = int(scores.argmax())
            lower_scores = scores[np.isfinite(scores) & (scores < scores[best] - TIE)]
            if len(lower_scores) and np.isfinite(scores[best]):
                leads.append(scores[best] - lower_scores.max())
            return best

        plan = self._finish([self.first_step], name, choose, may_go_on=lambda: True)
        has_scores = any(lead != 1 for lead in leads)
        return _Guide(name, plan, NOISE * float(np.median(leads)) if has_scores else NOISE_WITHOUT_SCORES)

    def _finish(
        self, start: list[_Step], name: str, choose: Callable[[Array, Array, bool], int], may_go_on: Callable[[], bool]
    ) -> list[_Step]:
        """Continue a plan by the index that `choose` gives for the legal decisions [n, 2] and a rule's scores [n]."""
        plan = list(start)
        packer = self.problem.packer
        state = self._last_state(plan)
        packed = packer.pack(state)
        view = self.problem.checked_view(state)

        while plan[-1].n_legal and len(plan) <= self.problem.max_steps and may_go_on():
            decisions, scores = score_decisions(self.rules[name], name, state, as_observed(view))
            item, place = decisions[choose(decisions, scores, len(plan) == len(start))].tolist()

            # The state is unpacked anew, since a rule may change the one that it gets.
            state = self.problem.next_state(packer.unpack(packed), item, place)
            packed = packer.pack(state)
            view = self.problem.checked_view(state)

            is_kept = len(plan) % (1 + len(packed) // BYTES_PER_STEP) == 0
            plan.append(self._step((item, place), packed if is_kept else None, view))
        return plan

    def _last_state(self, plan: list[_Step]) -> Any:
        """Return a copy of the state in which a plan ends."""
        index, packed = next((index, step.packed) for index, step in reversed(list(enumerate(plan))) if step.packed)

        state = self.problem.packer.unpack(packed)
        for step in plan[index + 1 :]:
            assert step.decision is not None
            state = self.problem.next_state(state, *step.decision)
        return state

    def _step(self, decision: tuple[int, int] | None, packed: bytes | None, view: View) -> _Step:
        clock.charge(self.step_seconds)
        return _Step(decision, packed, int(np.count_nonzero(view.legal)), int(view.missing), float(view.cost))


def _rank(plan: list[_Step]) -> tuple[bool, int, float]:
    """Return whether a plan is unfinished, its missing decisions, and its cost. Lower is better."""
    return plan[-1].n_legal > 0, plan[-1].missing, plan[-1].cost
