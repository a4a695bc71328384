"""The agent `cma_es`. It compares whole episodes by their objective, and so needs neither rewards nor a critic.

That suits an online problem, in which a decision pays only much later, and only if the later ones cooperate.

Shapes: P candidates; K rows of weights, F features and T terms, as in `policy.py`.
"""

import math
from contextlib import ExitStack
from functools import cached_property
from itertools import chain
from typing import Any

import numpy as np
import torch
from stable_baselines3.common.logger import Logger
from torch import nn

from allocenv.agents.acting.agent import Agent
from allocenv.agents.base import Trainable
from allocenv.agents.cma_es.actor import LinearActor
from allocenv.agents.cma_es.generation import GenerationJob, Outcomes, Round
from allocenv.agents.cma_es.params import CmaEsParams, CmaEsSettings
from allocenv.agents.cma_es.policy import CONTEXT, NO_LIMIT, LinearPolicy, Term, Terms
from allocenv.agents.cma_es.strategy import EvolutionStrategy
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.search import SearchRange
from allocenv.agents.files.weights import Weights
from allocenv.agents.nn.feature_inputs import FeatureColumns, FeatureInputs, attach_inputs
from allocenv.checker.feature_statistics import GRAPH_CONTEXT, ROUNDING
from allocenv.core import Array, Problem
from allocenv.core.instances.supply import PROBE_SEED
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.graph_variants import observed_schema, why_no_graph
from allocenv.utils.display.log import warn_once
from allocenv.utils.processes.pool import WorkerPool, local_pool

N_SHOWN_TERMS = 10

# By default, a candidate gets this many decisions, as far as the number of generations stays within these bounds.
# Fewer generations are too few to learn, and more would only chase noise.
USUAL_DECISIONS = 500
MIN_GENERATIONS = 50
MAX_GENERATIONS = 125

MAX_OVERRUN = 0.05  # the share of `total_steps` by which the last generation may exceed them

# A generation may play a single instance, and that may be far shorter than most. If it set the expected length alone,
# the next generation would plan so many episodes that they took the whole training.
MAX_SHORTENING = 4

# A term's limits are values that the best candidate has reached in a share of the recent generations. Anything rarer
# has had too little weight in the search to be trusted.
N_RECENT_GENERATIONS = 20
REACHED_SHARE = 0.25

# At the end, the trained formula meets the best one of a single feature.
FINAL_SHARE = 0.03  # of `total_steps`, to find that formula, and again to compare the two
MAX_LENGTH_FACTOR = 10  # an episode that is so much longer than usual counts as endless


class CmaEsAgent(CmaEsSettings, Trainable):
    """A `LinearPolicy` that CMA-ES tunes. One iteration is one generation, and a step is a decision of any candidate.

    Sources: Hansen and Ostermeier, Evolutionary Computation 9(2), 2001; Szita and Lőrincz, Neural Computation 18(12),
    2006, for such a search over the weights of a linear policy.
    """

    uses_pool = True

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        super().__init__(config, problem, logger)
        self.validate_problem(config, problem)
        self.params: CmaEsParams = config.agent_params
        self.terms = Terms.of(problem, self.params.products)
        self.schema = observed_schema(problem)

        self.inputs = FeatureInputs.of(problem, reads_graph=True)  # None if all features are built in
        self._stored = nn.Module()
        attach_inputs(self._stored, self.inputs)

        self.strategy = self._new_strategy(np.zeros(self.terms.shape))
        self.limits = self.terms.no_limits()
        self.recent_ranges = self.terms.empty_ranges(0)  # those of each generation's best candidate
        self.simpler_weights: Array | None = None  # set if a single feature has done as well as the trained formula
        self.n_steps = 0  # the steps of all completed generations
        self.abandoned_at = 0  # the steps of the training that last ended in the middle of a generation
        self.episode_length = 0.0  # the mean of the latest generation, unless that fell by more than MAX_SHORTENING
        self._last_metrics: dict[str, float] = {}
        self._resources = ExitStack()

    @classmethod
    def default_search(cls) -> dict[str, SearchRange]:
        return {
            "agent_params.population_size": SearchRange(choices=(8, 16, 32, 64)),
            "agent_params.step_size": SearchRange(0.1, 10.0, log=True),
            "agent_params.averaged_generations": SearchRange(choices=(1, 5, 10, 20)),
            "agent_params.products": SearchRange(choices=(True, False)),
        }

    @classmethod
    def validate_problem(cls, config: RunConfig, problem: Problem) -> None:
        if reason := why_no_graph(problem):
            raise ConfigError.saying(config.name, f"cma_es reads a graph, but {reason}. Train another agent")
        if not Terms.of(problem, has_products=False).features:
            advice = "Give the view features of `pairs` or `places`"
            raise ConfigError.saying(config.name, f"cma_es has no feature by which to tell decisions apart. {advice}")

    def validate_settings(self) -> None:
        if type(self.problem).shapes_reward:
            reason = f"cma_es compares objectives, so it would ignore the rewards of {self.config.problem}"
            raise ConfigError.saying(self.config.name, f"{reason}. Train two_stage or maskable_ppo")
        if self._knows_episode_length:
            self._warn_of_few_generations()

    def standardise_features(self) -> None:
        if self.inputs is not None:
            self.inputs.measure(self.problem)

    # Learning

    @property
    def steps_done(self) -> int:
        return max(self.n_steps, self.abandoned_at)

    def run_iteration(self) -> None:
        knew_episode_length = self._knows_episode_length
        self._run_generation()
        if not knew_episode_length:
            self._warn_of_few_generations()

        self.simpler_weights = self._find_simpler_weights() if self.is_finished and self.inputs is not None else None

    def _run_generation(self) -> None:
        """Play one generation, and move the distribution towards its better candidates.

        An episode is cut, and counts as invalid, when it has used its share of the steps that are left. If the steps
        run out too, the generation is abandoned. A longer training plays it again.
        """
        rng = np.random.default_rng([self.config.seed, self.strategy.generation, 0])
        population = self.strategy.sample(rng).reshape(-1, *self.terms.shape)

        n_episodes = self._episodes_per_candidate()
        max_steps = self._steps_left_per_episode(n_episodes)
        outcomes = self._play(population, n_episodes, max_steps)
        lengths = outcomes.lengths

        is_cut = (lengths == max_steps) & (max_steps < self.problem.max_steps)
        if is_cut.any() and self.n_steps + lengths.sum() >= self.total_steps:
            self.abandoned_at = self.total_steps
            return

        invalid_shares = (outcomes.is_invalid | is_cut).mean(axis=1)
        costs = outcomes.costs.mean(axis=1)
        ranks = np.lexsort((costs, invalid_shares)).argsort()  # an unfinished plan may look cheap

        self.strategy.update(ranks.astype(np.float64))
        if self.inputs is not None:
            self._release_constants(outcomes.ranges)
            self._update_limits(outcomes.ranges, best=int(ranks.argmin()))
        self.n_steps += int(lengths.sum())

        shortest_expected = self._expected_length / MAX_SHORTENING if self._knows_episode_length else 0.0
        self.episode_length = max(float(lengths.mean()), shortest_expected)

        self._last_metrics = {"objective": float(costs.mean())}
        self.logger.record("rollout/objective", self._last_metrics["objective"])
        self.logger.record("rollout/ep_len_mean", float(lengths.mean()))
        self.logger.record("rollout/invalid", float(invalid_shares.mean()))
        self.logger.record("train/objective_spread", float(costs.std()))
        self.logger.record("train/step_size", self.strategy.step_size)

    def _find_simpler_weights(self) -> Array | None:
        """Return the weights [K, F] of the best formula of one feature; None if the trained formula is better.

        The search cannot bring all other weights to exactly zero, so it ends a little behind such a heuristic.
        """
        trained = self.strategy.average.reshape(self.terms.shape)
        features = np.eye(trained.shape[1])[self._is_in_use[0]]
        singles = np.zeros((2 * len(features), *trained.shape))
        singles[:, 0] = np.linalg.norm(trained) * np.vstack([features, -features])

        n_episodes = int(FINAL_SHARE * self.total_steps / self._expected_length)
        if not 0 < len(singles) <= n_episodes:
            return None

        def first_best(candidates: Array) -> int:
            max_steps = min(math.ceil(MAX_LENGTH_FACTOR * self._expected_length), self.problem.max_steps)
            outcomes = self._play(candidates, n_episodes // len(candidates), max_steps)
            return int(np.lexsort((outcomes.costs.mean(axis=1), outcomes.is_invalid.mean(axis=1)))[0])

        single: Array = singles[first_best(singles)]
        return single if first_best(np.stack([single, trained])) == 0 else None

    def _play(self, population: Array, n_episodes: int, max_steps: int) -> Outcomes:
        """Play the candidates with these standardised weights [P, K, F]."""
        candidates = np.array([self._in_own_units(weights) for weights in population])

        with ExitStack() as on_error:
            on_error.push(self._resources)  # the pool explains its own failures
            groups = np.array_split(candidates, min(self._pool.n_workers, len(candidates)))
            tasks = [Round(self.strategy.generation, n_episodes, max_steps, group, self.limits) for group in groups]
            futures = [self._pool.submit([task]) for task in tasks]
            results = [future.result().results[0] for future in futures]
            on_error.pop_all()
        return Outcomes.of(results)

    def _update_limits(self, ranges: Array, best: int) -> None:
        """Take the ranges [P, 2, T] that a generation's candidates have met into account.

        Only a term that the decisions change can run away. It shows by differing between candidates on the same
        instances. Limits on any other term, such as the mean demand, would only cut off ordinary instances.
        """
        is_limited = (self.limits[1] < NO_LIMIT) | (ranges != ranges[best]).any(axis=(0, 1))

        self.recent_ranges = np.concatenate([self.recent_ranges, [ranges[best]]])[-N_RECENT_GENERATIONS:]
        lows = np.quantile(self.recent_ranges[:, 0], REACHED_SHARE, axis=0, method="lower")
        highs = np.quantile(self.recent_ranges[:, 1], 1 - REACHED_SHARE, axis=0, method="higher")
        self.limits = np.where(is_limited, [lows, highs], self.terms.no_limits())

    def _release_constants(self, ranges: Array) -> None:
        """Let the terms that were constant and have now varied take part, in the unit of their largest deviation."""
        for index, term in enumerate(chain(*self.terms)):
            columns, column = self._columns_of(term), term.column
            deviation = np.abs(ranges[:, :, index] - columns.constants[column]).max()
            if columns.is_pending[column] and deviation > ROUNDING * abs(columns.constants[column]):
                columns.is_pending[column] = False
                columns.centres[column] = columns.constants[column]
                columns.units[column] = deviation

    def _episodes_per_candidate(self) -> int:
        return max(round(self._decisions_per_candidate / self._expected_length), 1)

    @property
    def _knows_episode_length(self) -> bool:
        """Whether `_expected_length` is measured. Before its first generation, a batched problem has only a maximum."""
        return isinstance(self.problem, EpisodeProblem) or self.episode_length > 0

    @property
    def _expected_length(self) -> float:
        """The decisions of an episode in the next generation."""
        rng = np.random.default_rng(PROBE_SEED)
        return max(self.episode_length or self.problem.expected_steps(self.problem.sample_instance(rng)), 1)

    @property
    def _expected_generations(self) -> int:
        """The number of generations in the whole training."""
        return self.strategy.generation + math.ceil(max(self.total_steps - self.n_steps, 0) / self._generation_steps)

    @property
    def _generation_steps(self) -> int:
        return round(self.params.population_size * self._episodes_per_candidate() * self._expected_length)

    def outline(self) -> str:
        candidates = f"{self.params.population_size} candidates play the same instances"
        if not self._knows_episode_length:
            return f"In each generation, {candidates}."
        return f"There will be about {self._expected_generations} generations, in each of which {candidates}."

    def _warn_of_few_generations(self) -> None:
        """Warn if the steps allow too few generations. A number of episodes that we have rounded up is no reason."""
        is_own_choice = self.params.decisions_per_candidate is None and self._episodes_per_candidate() > 1
        if is_own_choice or self._expected_generations >= MIN_GENERATIONS:
            return

        generation_steps = self._generation_steps
        warn_once(
            f"Warning: a generation of cma_es takes about {generation_steps:,} decisions. It needs about "
            f"{MIN_GENERATIONS} generations to learn, but this run has time for only {self._expected_generations}. "
            f"Train with --steps {MIN_GENERATIONS * generation_steps}, or on shorter episodes."
        )

    def _steps_left_per_episode(self, n_episodes: int) -> int:
        """Return the most decisions that an episode of the next generation may take. The first is always whole."""
        if self.strategy.generation == 0:
            return self.problem.max_steps

        steps_left = (1 + MAX_OVERRUN) * self.total_steps - self.n_steps
        return min(math.ceil(steps_left / (self.params.population_size * n_episodes)), self.problem.max_steps)

    @property
    def _decisions_per_candidate(self) -> float:
        if self.params.decisions_per_candidate is not None:
            return self.params.decisions_per_candidate

        in_all_generations = self.total_steps / self.params.population_size
        fewest, most = in_all_generations / MAX_GENERATIONS, in_all_generations / MIN_GENERATIONS
        return min(max(USUAL_DECISIONS, fewest), most)

    @cached_property
    def _pool(self) -> WorkerPool:
        job = GenerationJob(self.problem, self._stored_terms, self.config.seed, measures_ranges=self.inputs is not None)
        pool = local_pool(job) if self.open_pool is None else self.open_pool(job, self.params.population_size)
        return self._resources.enter_context(pool)

    def _new_strategy(self, weights: Array) -> EvolutionStrategy:
        params = self.params
        return EvolutionStrategy(
            weights.ravel(), params.step_size, params.population_size, params.min_step_size, params.averaged_generations
        )

    def metrics(self) -> dict[str, float]:
        return self._last_metrics

    def close(self) -> None:
        self._resources.close()

    # From standardised weights to a policy

    def policy(self) -> LinearPolicy:
        return LinearPolicy(self._stored_terms, self._in_own_units(self._standardised_weights), self.limits)

    def actor(self) -> Agent:
        return LinearActor(self.policy(), self.config.name)

    def formula(self) -> dict[str, float]:
        """Return the weight of each term by name, in the features' own units, with the most influential term first.

        Only their ratios matter, so the largest is scaled to ±1. Terms without a weight are left out.
        """
        policy = self.policy()
        weights = policy.weights
        factor_centres, factor_units = self._scaling(self.terms.factors)
        _, units = self._scaling(self.terms.features)
        spreads = np.vstack([np.outer([1, *np.hypot(factor_centres, factor_units)], units), units**2])

        names = policy.names()
        scaled_weights = (weights / (np.abs(weights).max() or 1.0)).ravel().tolist()
        order = np.argsort(-np.abs(weights) * spreads, axis=None, kind="stable")
        return {names[index]: scaled_weights[index] for index in order if scaled_weights[index]}

    def summary(self) -> str:
        """Return the most influential terms of the `formula`. The one with the largest weight is among them."""
        formula = self.formula()
        if not formula:
            return ""

        largest = max(formula, key=lambda name: abs(formula[name]))
        shown = list(formula)[:N_SHOWN_TERMS]
        if largest not in shown:
            shown[-1] = largest

        heading = "The policy takes the legal decision with the highest score. Its terms are:"
        if len(shown) < len(formula):
            heading = (
                f"The policy takes the legal decision with the highest score. Of its {len(formula)} terms, these "
                "matter most;\n`allocenv.load(RUN).formula()` returns all of them:"
            )
        lines = [heading, *(f"{formula[name]:+12.4g} * {name}" for name in shown)]
        if any(name.startswith("square(") for name in shown):
            lines.append(
                "square(x, low, high) is x ** 2 between these limits, and goes on in a straight line beyond them."
            )
        return "\n".join(lines)

    @property
    def _standardised_weights(self) -> Array:
        """The policy's weights, [K, F]."""
        return self.strategy.average.reshape(self.terms.shape) if self.simpler_weights is None else self.simpler_weights

    @property
    def _stored_terms(self) -> Terms:
        """The terms in the order of the weights, which is another if the problem's features have changed places."""
        by_column = {(term.group == CONTEXT, term.column): term for terms in self.terms for term in terms}

        def stored(term: Term) -> Term:
            return by_column[term.group == CONTEXT, int(self._columns_of(term).sources[term.column])]

        return Terms._make(tuple(map(stored, terms)) for terms in self.terms)

    def _in_own_units(self, weights: Array) -> Array:
        """Return the weights [K, F] that choose on the plain features as these do on the standardised ones."""
        feature_centres, feature_units = self._scaling(self.terms.features)
        factor_centres, factor_units = self._scaling(self.terms.factors)

        # Multiplying out leaves terms without any feature too, but these shift all scores alike.
        weights = weights * self._is_in_use
        products = weights[1:-1] / factor_units[:, None]
        squares = weights[-1] / feature_units
        plain = weights[0] - (factor_centres[:, None] * products).sum(axis=0) - 2 * feature_centres * squares
        own_weights: Array = np.vstack([plain, products, squares]) / feature_units
        return own_weights

    @property
    def _is_in_use(self) -> Array:
        """Whether each weight counts, [K, F]. Nothing has been learned about a term that has always been constant."""
        features, factors = (
            [not self._columns_of(term).is_pending[term.column] for term in terms] for terms in self.terms
        )
        return np.outer([True, *factors, True], features)

    def _scaling(self, terms: tuple[Term, ...]) -> tuple[Array, Array]:
        """Return the centre and the unit of the weights' columns at the places of these terms."""
        centres = [self._columns_of(term).centres[term.column] for term in terms]
        units = [self._columns_of(term).units[term.column] for term in terms]
        return np.array(centres, np.float64), np.array(units, np.float64)

    def _columns_of(self, term: Term) -> FeatureColumns:
        if self.inputs is None:
            return self._plain_columns
        return self.inputs.groups[GRAPH_CONTEXT if term.group == CONTEXT else self.schema.choices]

    @cached_property
    def _plain_columns(self) -> FeatureColumns:
        return FeatureColumns([None] * max(len(self.schema.context), len(self.schema.nodes[self.schema.choices])))

    # Saving

    def weights(self) -> Weights:
        formula = {"weights": torch.tensor(self._standardised_weights), "limits": torch.tensor(self.limits)}
        return self._stored.state_dict() | formula

    def load_weights(self, weights: Weights) -> None:
        self._stored.load_state_dict({name: weights[name] for name in self._stored.state_dict()})
        self.strategy = self._new_strategy(weights["weights"].numpy())
        self.limits = weights["limits"].numpy().copy()
        self.simpler_weights = None

    def state_dict(self) -> dict[str, Any]:
        return {
            "weights": self.weights(),
            "strategy": self.strategy.state_dict(),
            "recent_ranges": self.recent_ranges,
            "simpler_weights": self.simpler_weights,
            "steps": self.n_steps,
            "abandoned_at": self.abandoned_at,
            "episode_length": self.episode_length,
        }

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.load_weights(saved["weights"])
        self.strategy.load_state_dict(saved["strategy"])
        self.recent_ranges = saved["recent_ranges"]
        self.simpler_weights = saved["simpler_weights"]
        self.n_steps = saved["steps"]
        self.abandoned_at = saved["abandoned_at"]
        self.episode_length = saved["episode_length"]
