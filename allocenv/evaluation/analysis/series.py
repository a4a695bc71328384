"""Evaluations of one problem that differ in a parameter, such as the size, in the order of its values."""

import itertools
import math
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import fields
from typing import Any, NamedTuple

from allocenv.core.instances.origin import GENERATED, SYNTHETIC
from allocenv.evaluation.analysis.conditions import (
    BASELINES,
    INSTANCES,
    RULES,
    SOURCE,
    TIME_LIMIT,
    UNKNOWN_DEFAULT,
    Conditions,
)
from allocenv.evaluation.analysis.result_data import SHOWN, ResultData
from allocenv.evaluation.analysis.summary import shown_summaries
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import ArgumentError

_NUMBER = re.compile(r"([0-9]+(?:\.[0-9]+)?)")


class Series(NamedTuple):
    """One evaluation for each value of a parameter."""

    parameter: str
    evaluations: dict[str, ResultData]  # by the value, in order

    @classmethod
    def of(cls, evaluations: Sequence[ResultData], parameter: str, companions: Collection[str] = ()) -> Series:
        """Join evaluations by a parameter, or by their `INSTANCES`.

        Raises:
            UserError: two have the same value, or differ in more than that, what follows from it and the `companions`.
        """
        if len(kinds := dict.fromkeys(f"{each.problem} ({each.objective})" for each in evaluations)) > 1:
            raise ArgumentError(
                f"`by`: expected evaluations of one problem and objective, got {', '.join(kinds)}. "
                "Name only the folders of one."
            )

        conditions = list(map(Conditions.of, evaluations))
        columns = [
            {INSTANCES: results.subject, **each.defaults, **each.params}
            for results, each in zip(evaluations, conditions, strict=True)
        ]
        known = list(dict.fromkeys(name for column in columns for name in column))
        varied = [name for name in known if len({column.get(name) for column in columns}) > 1]
        for name in (parameter, *companions):
            if name not in varied:
                raise ArgumentError(f"`by`: {_why_not_varied(columns[0], name, known, varied)}")

        values = [column.get(parameter, UNKNOWN_DEFAULT) for column in columns]
        for first, second in itertools.combinations(range(len(values)), 2):
            _validate_pair(
                [parameter, *companions], (values[first], values[second]), conditions[first], conditions[second]
            )
        return cls(parameter, dict(sorted(zip(values, evaluations, strict=True), key=lambda column: _order(column[0]))))

    @property
    def numbers(self) -> list[float] | None:
        """The values as numbers; None unless all of them are finite numbers."""
        numbers = list(map(_as_number, self.evaluations))
        return numbers if all(map(math.isfinite, numbers)) else None

    @property
    def methods(self) -> list[str]:
        """The methods of all evaluations: in the order of `compare --show`, or else by their mean rank."""
        ranks: dict[str, list[float]] = {}
        for results in self.evaluations.values():
            summaries = shown_summaries(results)
            for index, summary in enumerate(summaries):
                rank = results.details[SHOWN][summary.method] if SHOWN in results.details else index / len(summaries)
                ranks.setdefault(summary.method, []).append(rank)
        return sorted(ranks, key=lambda method: sum(ranks[method]) / len(ranks[method]))

    def values_of(self, name: str) -> list[str]:
        """Return the value of a parameter in each evaluation."""
        return [Conditions.of(results).value_of(name) for results in self.evaluations.values()]

    @property
    def other_parameters(self) -> list[str]:
        """The further parameters that any of the evaluations has set."""
        names = dict.fromkeys(name for results in self.evaluations.values() for name in results.params)
        return [name for name in names if name != self.parameter]


def default_params(problem_class: Any, params: Collection[str], origin: str) -> dict[str, str]:
    """Return the numbers and texts among a problem's defaults, apart from those of a generator that played no part."""
    is_generated = origin in (SYNTHETIC, GENERATED) and "source" not in params
    left_out = {*params, *(() if is_generated else problem_class.generator_params)}

    defaults = {field.name: field.default for field in fields(problem_class) if field.name not in left_out}
    return {name: str(value) for name, value in defaults.items() if isinstance(value, int | float | str)}


def _validate_pair(by: Sequence[str], values: tuple[str, str], one: Conditions, other: Conditions) -> None:
    """Raise UserError unless two evaluations, with these values of the first of `by`, can be columns of one table."""
    allowed = {*by, BASELINES}
    if one.identity and other.identity and not allowed.isdisjoint({INSTANCES, SOURCE}):
        allowed |= {SOURCE, *one.identity.implied_params, *other.identity.implied_params}
    differences = one.differences(other)

    if values[0] == values[1]:
        cause = f"differ in {', '.join(differences)}" if differences else "cannot share a table"
        raise ArgumentError(
            f"`by`: two evaluations have {by[0]}={values[0]}, and {cause}. Name only one folder for each value."
        )

    # Files before format 9 do not say which of their parameters follow from others.
    if one.identity and other.identity and (extras := [name for name in differences if name not in allowed]):
        pairs = {name: (one.value_of(name), other.value_of(name)) for name in extras if name not in (RULES, TIME_LIMIT)}
        pairs[INSTANCES] = one.instance_set, other.instance_set
        pairs[TIME_LIMIT] = f"{one.seconds} s", f"{other.seconds} s"
        details = [
            f"{name} ({' and '.join(pairs[name])})" if len(set(pairs.get(name, ()))) > 1 else name for name in extras
        ]

        remedy = "Evaluate them again with the same"
        if {RULES, TIME_LIMIT}.isdisjoint(extras):
            remedy += f", or allow it with --by {','.join([*by, *extras])}"
        raise ArgumentError(
            f"`by`: {by[0]}={values[0]} and {by[0]}={values[1]} also differ in {', '.join(details)}. {remedy}."
        )


def _why_not_varied(first: Mapping[str, str], parameter: str, known: Sequence[str], varied: Sequence[str]) -> str:
    if parameter not in known:
        return f"expected one of {', '.join(varied or known)}; got {parameter!r}{did_you_mean(parameter, known)}."

    advice = f"They differ in {', '.join(varied)}" if varied else f"Evaluate with --set {parameter}=VALUE for more"
    return f"all evaluations have {parameter}={first[parameter]}. {advice}."


def _as_number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return math.nan


def _order(value: str) -> tuple[bool, float, list[float | str]]:
    """Return a key that sorts numbers by size, and then texts with the numbers in them by size: `t2` before `t10`."""
    number = _as_number(value)
    if not math.isnan(number):
        return False, number, []
    return True, 0.0, [float(part) if index % 2 else part for index, part in enumerate(_NUMBER.split(value))]
