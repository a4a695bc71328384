"""The simulated trainer, which lets a `PromptSampler` train the model of `budget/rounds`.

Axes: P prompts, T rollouts.
"""

from collections.abc import Iterator
from functools import partial

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.solving.rollout import SimulatedPolicy
from allocenv.core.solving.solver import Measurement, Moment
from allocenv.jit import kernel
from allocenv.problems.budget.rounds import model
from allocenv.problems.budget.rounds.instances import Instance
from allocenv.problems.budget.rounds.learner import Learner, count_correct, success_rate
from allocenv.problems.budget.rounds.model import Params, State
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.sampler import MakeSampler, TrainingRun, sample_update
from allocenv.utils.errors import UserError


class SamplerPolicy(SimulatedPolicy):
    """A sampler as a policy. It chooses the prompts itself, which an agent cannot, so it takes no actions."""

    def __init__(self, make_sampler: MakeSampler) -> None:
        self.make_sampler = make_sampler

    def simulate(self, problem: RolloutRounds, instance: Instance) -> Measurement:
        trainer = SimulatedTrainer(problem, instance, self.make_sampler)
        updates = [trainer.update() for _ in range(problem.updates)]

        # A sampler may leave rollouts unspent, which the problem's own metric does not expect.
        mean_group = sum(len(rows) for rounds in updates for rows in rounds) / trainer.state.learner.n_groups.sum()
        return Measurement(
            problem.metrics(trainer.state, 0) | {"mean_group": float(mean_group)},
            curves={},
            past=updates[0][0],  # only an oracle's very first round can depend on the hidden success rates
            total_reward=-problem.cost(trainer.state, 0),
            moments=partial(self._moments, problem, instance),
        )

    def _moments(self, problem: RolloutRounds, instance: Instance) -> Iterator[Moment]:
        trainer = SimulatedTrainer(problem, instance, self.make_sampler)
        for n_updates in range(problem.updates + 1):
            if n_updates > 0:
                trainer.update()
            yield Moment(n_updates, problem.cost(trainer.state, 0), partial(problem.render_figure, trainer.state, 0))


class SimulatedTrainer:
    """One training run of a new sampler. Its `state` has one row. Raises UserError for a single update."""

    def __init__(self, problem: RolloutRounds, instance: Instance, make_sampler: MakeSampler) -> None:
        if problem.single_update:
            raise UserError("Expected no single_update, since a sampler learns from all updates of a run.")

        self.state = problem.allocate_state(1)
        problem.reset_row(self.state, 0, instance)
        self._params = problem.model_params

        _, sources = np.unique(instance.source, return_inverse=True)
        self._run = TrainingRun(sources, problem.updates, problem.rollouts, instance.seed, self._success_rates)
        self._sampler = make_sampler(self._run)

    def update(self) -> list[LongArray]:
        """Train for one update, and return the row of each rollout of each of its rounds."""
        rounds: list[LongArray] = []
        sizes = np.zeros(self._run.n_prompts, np.int64)

        def generate(rows: LongArray) -> Array:
            rounds.append(rows)
            rewards = np.zeros(len(rows))
            _write_rewards(self.state.learner, rows, sizes, rewards)
            return rewards

        sample_update(self._sampler, self._run, generate)
        _train_on_groups(self._params, self.state, np.bincount(rounds[0], minlength=len(sizes)), sizes)
        return rounds

    def _success_rates(self, rows: LongArray) -> Array:
        prompts = np.arange(self._run.n_prompts)[rows]  # the kernel would not notice a row that does not exist
        rates = np.zeros(len(prompts))
        _write_success_rates(self.state.learner, prompts, rates)
        return rates


@kernel
def _write_rewards(learner: Learner, rows: LongArray, sizes: LongArray, rewards: Array) -> None:
    """Write the reward of one more rollout for each of the rows, [T], and add it to its group's size, [P]."""
    for index, prompt in enumerate(rows):
        rewards[index] = count_correct(learner, 0, prompt, sizes[prompt], sizes[prompt] + 1)
        sizes[prompt] += 1


@kernel
def _write_success_rates(learner: Learner, prompts: LongArray, rates: Array) -> None:
    for index, prompt in enumerate(prompts):
        rates[index] = success_rate(learner, 0, prompt)


@kernel
def _train_on_groups(params: Params, state: State, first_sizes: LongArray, sizes: LongArray) -> None:
    """Play an update, given each prompt's rollouts after its first round and after both, [P].

    A rollout's outcome depends only on its place in the prompt's history, so the model gets those that the sampler saw.
    """
    for prompt, size in enumerate(first_sizes):
        if size > 0:
            model.add_group(state, 0, prompt, size)
    model.simulate_round(params, state, 0)

    for prompt, size in enumerate(sizes):
        if size > 0 and first_sizes[prompt] == 0:
            model.add_group(state, 0, prompt, 0)
    for group in range(model.n_groups(state, 0)):
        model.extend_group(state, 0, group, sizes[state.prompts[0, group]] - state.n_generated[0, group])
    model.simulate_round(params, state, 0)
