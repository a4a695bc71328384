"""Playing an agent on held-out instances, so that it sees nothing but observations."""

import numpy as np

from allocenv.agents.acting.agent import Agent, ObservationPolicy
from allocenv.agents.data.exposure import Exposure
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.sb3.model import SB3Model
from allocenv.core import Array, Problem
from allocenv.core.instances.instance_sets import VALIDATION
from allocenv.core.problem.subclasses import changes_observation
from allocenv.core.solving.rollout import Policy, rollout
from allocenv.core.solving.room import with_room_for
from allocenv.evaluation.inputs.setting import problem_for
from allocenv.evaluation.suite.anchors import Anchors
from allocenv.evaluation.suite.meter import Meter, instance_fingerprint
from allocenv.evaluation.suite.random_agent import RandomAgent
from allocenv.evaluation.suite.task import TestSet, Variation
from allocenv.problems.registry import make_problem, spec_of
from allocenv.utils.errors import UserError

EPISODES_PER_BATCH = 256  # limits the memory of a test

#: Only these classes, whose code is allocenv's own, are shown the problem and the batch. Both hold the hidden future.
BUILT_IN_AGENTS = (TrainedAgent, RandomAgent)


class Exam:
    """A test set that has been loaded. Create it before a meter runs, since that starts episodes.

    Args:
        problem_name: the name of the problem.
        test_set: the description of the instances.
        anchors: the baselines' results on them.

    Attributes:
        parts: the problem and the instances for each of the set's variations.
        fingerprints: the instances' fingerprints, as a meter notes them.
    """

    def __init__(self, problem_name: str, test_set: TestSet, anchors: Anchors) -> None:
        self.anchors = anchors
        self.parts = test_set.load(problem_name)
        self.fingerprints = {instance_fingerprint(instance) for part in self.parts for instance in part.instances}

        # The arrays that these parameters give in training too, if the instances fit into them.
        is_sampled = test_set.instances in (None, VALIDATION)
        self._padded_problems = [
            with_room_for(make_problem(problem_name, **part.params), part.instances) if is_sampled else part.problem
            for part in self.parts
        ]

    def objectives(self, agent: Agent, meter: Meter) -> Array:
        """Play one episode on each instance with the agent's most likely actions, and return their objectives.

        The meter does not count these episodes. It does count any that the agent plays on its own meanwhile.

        Raises:
            UserError: the agent does not fit the problem, asks for more than observations, or acts illegally.
        """
        episodes = []
        for part, padded_problem in zip(self.parts, self._padded_problems, strict=True):
            problem = _problem_for(agent, part, padded_problem)
            meter.exempt(problem)

            for first in range(0, len(part.instances), EPISODES_PER_BATCH):
                instances = part.instances[first : first + EPISODES_PER_BATCH]
                episodes += rollout(problem, instances, _policy(agent, problem))

        if n_invalid := sum(not episode.valid for episode in episodes):
            raise UserError(
                f"{n_invalid} of {len(episodes)} test episodes have an illegal action or do not end. "
                "Let the agent choose only among obs['action_mask']."
            )
        return np.array([episode.cost for episode in episodes])

    def was_in_training_of(self, agent: Agent) -> bool:
        """Return whether the config of an agent of `allocenv.train` shows that it has seen these instances."""
        if type(agent) is not TrainedAgent:
            return False
        record = agent.training_record
        return any(Exposure.TRAINED in record.exposures(part.problem, part.instances) for part in self.parts)


def _problem_for(agent: Agent, part: Variation, padded_problem: Problem) -> Problem:
    """Return the problem to play on. It is the padded one for any agent that may be a flat network."""
    if isinstance(agent, TrainedAgent):
        agent.training_record.validate_rules(type(part.problem), "the benchmark")
    if type(agent) not in BUILT_IN_AGENTS:
        return padded_problem

    training_problem = agent.training_record.make_problem() if isinstance(agent, TrainedAgent) else part.problem
    problem = padded_problem if agent.has_fixed_sizes(training_problem) else part.problem

    interface = agent.training_record.interface(type(problem)) if agent.training_record else {}
    for name, value in interface.items():
        if part.params.get(name, value) != value:
            raise UserError(f"The agent needs {name}={value}, but the task has {name}={part.params[name]}.")

    for name in spec_of(problem).own_data.tuned_params:
        if interface.get(name, getattr(problem, name)) != getattr(problem, name):
            raise UserError(f"{agent.name} was trained with its own {name}, which the task fixes. Use `evaluate`.")

    own_problem = problem_for(agent, problem)
    if changes_observation(type(own_problem), type(problem)):
        variant = type(own_problem).__name__
        raise UserError(f"{agent.name}: expected the task's own features, got those of {variant}. Use `evaluate`.")
    return own_problem


def _policy(agent: Agent, problem: Problem) -> Policy:
    if type(agent) in (*BUILT_IN_AGENTS, SB3Model):  # a model's network gets only observations
        return agent.policy(problem)

    if getattr(agent.policy, "__func__", None) is not Agent.policy:
        raise UserError(
            f"{type(agent).__name__} replaces `policy`, which would show it the simulator and the hidden future. "
            "The benchmark calls only `act`: choose the actions there, and give your `policy` another name."
        )
    return ObservationPolicy(agent)
