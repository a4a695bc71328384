"""What an evaluation was measured under. Whatever joins, supersedes or titles evaluations compares this value."""

import math
from collections.abc import Hashable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy as np

from allocenv.evaluation.analysis.result_data import DEFAULTS, ProblemIdentity, ResultData
from allocenv.evaluation.kinds import YOURS
from allocenv.problems.environment_ids import is_other_version

# The differences that are no parameters. All but `INSTANCES` have a space, so that no parameter can have their name.
PROBLEM = "the problem"
RULES = "the rules"
BASELINES = "the baselines' results"
INSTANCES = "instances"
TIME_LIMIT = "the time limit"

SOURCE = "source"
DEFAULT_PROBE = "defaults"  # the key of the only probe that depends on neither the parameters nor the instances
UNKNOWN_DEFAULT = "default"
TOLERANCE = 1e-6  # relative; processors round differently


class Conditions(NamedTuple):
    """A problem with its rules, parameters, instances and time limit.

    Attributes:
        problem: its name.
        objective: the name and the direction of its objective.
        environment: its id, if it has one.
        params: the values that differ from the defaults, as texts.
        defaults: the other values, as far as they are known.
        instance_set: the name of the set.
        instances: the hash of each instance, by its label.
        seconds: the time limit; None if no method had one.
        baselines: the objective before any action and after each baseline, by the instance's hash.
        identity: what these leave open. It is None in files before format 9, which then differ only in the above.
    """

    problem: str
    objective: str
    environment: str
    params: Mapping[str, str]
    defaults: Mapping[str, str]
    instance_set: str
    instances: Mapping[str, str]
    seconds: float | None
    baselines: Mapping[Hashable, float]
    identity: ProblemIdentity | None

    @classmethod
    def of(cls, results: ResultData) -> Conditions:
        """Return the conditions of an evaluation."""
        baselines: dict[Hashable, float] = {}
        for row in results.rows:
            instance = results.fingerprints.get(row.instance, row.instance)
            if math.isfinite(row.start):
                baselines[instance] = row.start
            if results.kinds.get(row.method) != YOURS:
                baselines[instance, row.method, row.seed, row.limit] = row.objective

        limits = [row.limit for row in results.rows if math.isfinite(row.limit)]
        return cls(
            problem=results.problem,
            objective=str(results.objective_label),
            environment=results.environment,
            params={name: _plain(value) for name, value in results.params.items()},
            defaults={name: _plain(value) for name, value in results.details.get(DEFAULTS, {}).items()},
            instance_set=results.instances,
            instances=results.fingerprints,
            seconds=max(limits, default=None),
            baselines=baselines,
            identity=results.identity,
        )

    def value_of(self, parameter: str) -> str:
        """Return a parameter's value as a text, in which `1` and `1.0` are the same."""
        return self.params.get(parameter, self.defaults.get(parameter, UNKNOWN_DEFAULT))

    def differences(self, other: Conditions) -> list[str]:
        """Return the names of the parameters that differ, and those of this module's constants that apply.

        The number of instances is no difference, and neither is a time limit that only one of the two has needed.
        """
        names = {*self.params, *other.params, *(self.defaults.keys() & other.defaults.keys())}
        params = sorted(name for name in names if self.value_of(name) != other.value_of(name))
        is_one_setting = set(params) <= {SOURCE}  # only then must a shared instance give the same results

        is_different = {
            PROBLEM: self.problem != other.problem,
            RULES: self.objective != other.objective or is_other_version(self.environment, other.environment),
            BASELINES: is_one_setting and _disagree(self.baselines, other.baselines),
            INSTANCES: self.instance_set != other.instance_set,
        }
        if (own := self.identity) and (others := other.identity):
            shared = (own.contents.keys() & others.contents.keys()) - set(params)
            edited = {name for name in shared if own.contents[name] != others.contents[name]}
            probes = {key: values for key, values in own.probes.items() if is_one_setting or key == DEFAULT_PROBE}

            is_different[RULES] |= (
                own.code != others.code or bool(edited - {SOURCE}) or _disagree(probes, others.probes)
            )
            is_different[INSTANCES] |= SOURCE in edited
            is_different[TIME_LIMIT] = len({self.seconds, other.seconds} - {None}) > 1
        return [*(name for name, differs in is_different.items() if differs), *params]


def _disagree[K](one: Mapping[K, float | Sequence[float]], other: Mapping[K, float | Sequence[float]]) -> bool:
    """Return whether the numbers under any shared key differ."""
    keys = [key for key in one if key in other]
    first, second = (np.hstack([0.0, *(each[key] for key in keys)]) for each in (one, other))
    return first.shape != second.shape or not np.allclose(first, second, TOLERANCE, atol=0.0, equal_nan=True)


def _plain(value: object) -> str:
    with suppress(ValueError):
        if math.isfinite(float(str(value))):
            return str(value).removesuffix(".0")
    return str(value)
