"""The notes of an evaluation that concern its methods: their times, their training, and their terms of play."""

from collections.abc import Mapping, Sequence

import numpy as np

from allocenv.agents.data.feature_ranges import describe_departures, ranges_in_plans
from allocenv.core.reporting.rows import Row, methods_of
from allocenv.evaluation.inputs.setting import problem_for
from allocenv.evaluation.kinds import AGENT_SEARCHES, search_row
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.playing.runner import Method
from allocenv.problems.registry import built_in, spec_of
from allocenv.utils.notes import Note, Weight

# A search that takes longer than this multiple of its limit, plus the slack, gets a caution.
MAX_OVERRUN = 2.0
SLACK_SECONDS = 0.1
N_MEASURED_EPISODES = 3  # the longest ones of an agent, whose features are compared with those of its training


def time_notes(job: EvaluationJob, rows: Sequence[Row]) -> list[Note]:
    """Return a caution if searches on a user's problem have overrun their limit, which counts decisions."""
    problem = job.setting.problem
    if built_in(type(problem)):
        return []

    limited_rows = [row for row in rows if row.limit == job.seconds]
    overruns = []
    for name in methods_of(limited_rows):
        seconds = float(np.mean([row.cpu for row in limited_rows if row.method == name]))
        if seconds > MAX_OVERRUN * job.seconds + SLACK_SECONDS:
            overruns.append(f"{name} took {seconds:.2g} s")
    if not overruns:
        return []

    step_ms = 1000 * problem.step_seconds(job.setting.instances[0][1])
    text = (
        f"the time limit of {job.seconds:g} s was not kept: {', '.join(overruns)}. "
        f"It counts {step_ms:g} ms for a decision. If yours take longer, return their time from "
        f"{type(problem).__name__}.step_seconds(instance)."
    )
    return [Note(text, Weight.CAUTION)]


def range_cautions(job: EvaluationJob, rows: Sequence[Row]) -> list[Note]:
    """Return a caution for each agent whose own features have gone far beyond the values that it saw in training."""
    setting = job.setting
    instances = dict(setting.instances)

    cautions = []
    for name, (agent, *_) in job.agents.items():
        record = agent.training_record
        if record is None or not record.data.history.feature_ranges:
            continue
        if setting.is_generated and record.params == dict(setting.params):
            continue  # the instances are of the kind that it was trained on

        own_rows = [row for row in rows if row.method == name and row.run == 0 and row.legal]
        longest_rows = sorted(own_rows, key=lambda row: -(row.decisions or 0))[:N_MEASURED_EPISODES]
        plans = [(instances[row.instance], row.plan) for row in longest_rows if row.plan is not None]

        ranges = ranges_in_plans(problem_for(agent, setting.problem), plans, agent.graph)
        if departures := describe_departures(ranges, record.data.history.feature_ranges):
            text = f"these instances are unlike those that {name} was trained on. {departures}"
            cautions.append(Note(text, Weight.CAUTION))
    return cautions


def own_tuning_cautions(job: EvaluationJob) -> list[Note]:
    """Return a caution for each agent that acts on top of a tuned heuristic, while the baselines have none."""
    problem = job.setting.problem
    own_data = spec_of(problem).own_data
    untuned = [param for param in own_data.tuned_params if getattr(problem, param) == getattr(type(problem), param)]

    advice = "To give them the same, name its run in place of the problem"
    return [
        Note(f"{name} has its own {param}, which the baselines lack. {advice}.", Weight.CAUTION)
        for name, (agent, *_) in job.agents.items()
        for param in untuned
        if getattr(problem_for(agent, problem), param) != getattr(problem, param)
    ]


def method_notes(job: EvaluationJob, methods: Mapping[str, Method]) -> list[Note]:
    """Return the notes that explain the agents' searches, and the times in batches."""
    texts = [f"{search_row('NAME', search)} {AGENT_SEARCHES[search]}." for search in job.searches]
    if job.searches:
        texts.append("A search helps an untrained agent too.")
    for search, size in job.searches.items():
        if size is not None:
            texts.append(f"The {search} search has {size} plans, and no time limit.")

    batched_names = [name for name, method in methods.items() if method.batch_solvers]
    if batched_names and len(job.setting.instances) > 1:
        texts.append(f"The times of {', '.join(batched_names)} benefit from running many instances in one batch.")
    return [Note(text, Weight.DETAIL) for text in texts]
