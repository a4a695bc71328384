"""Evaluations of one problem that differ in a parameter, such as the size, in the order of its values."""

import math
import re
from collections.abc import Collection, Sequence
from dataclasses import fields
from typing import Any, NamedTuple

from allocenv.core.instances.origin import GENERATED, SYNTHETIC
from allocenv.evaluation.analysis.result_data import DEFAULTS, SHOWN, ResultData
from allocenv.evaluation.analysis.summary import shown_summaries
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import ArgumentError

INSTANCES = "instances"  # evaluations can be joined by their set of instances too
UNKNOWN_DEFAULT = "default"

_NUMBER = re.compile(r"([0-9]+(?:\.[0-9]+)?)")


class Series(NamedTuple):
    """One evaluation for each value of a parameter."""

    parameter: str
    evaluations: dict[str, ResultData]  # by the value, in order

    @classmethod
    def of(cls, evaluations: Sequence[ResultData], parameter: str) -> Series:
        """Join evaluations. Raises UserError unless they have one objective, and a value of the parameter each."""
        if len(kinds := dict.fromkeys(f"{each.problem} ({each.objective})" for each in evaluations)) > 1:
            raise ArgumentError(
                f"`by`: expected evaluations of one problem and objective, got {', '.join(kinds)}. "
                "Name only the folders of one."
            )

        known = list(dict.fromkeys(name for each in evaluations for name in _parameters(each)))
        varied = [name for name in known if len({_value(each, name) for each in evaluations}) > 1]
        if parameter not in varied:
            raise ArgumentError(f"`by`: {_why_not_varied(evaluations[0], parameter, known, varied)}")

        by_value: dict[str, ResultData] = {}
        for results in evaluations:
            value = _value(results, parameter)
            if (other := by_value.setdefault(value, results)) is not results:
                names = [name for name in varied if _value(other, name) != _value(results, name)]
                cause = f"differ in {', '.join(names)}" if names else "cannot share a table"
                raise ArgumentError(
                    f"`by`: two evaluations have {parameter}={value}, and {cause}. Name only one folder for each value."
                )
        return cls(parameter, {value: by_value[value] for value in sorted(by_value, key=_order)})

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
        return [_value(results, name) for results in self.evaluations.values()]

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


def _parameters(results: ResultData) -> dict[str, str]:
    values = {INSTANCES: results.subject, **results.details.get(DEFAULTS, {}), **results.params}
    return {name: str(value) for name, value in values.items()}


def _value(results: ResultData, parameter: str) -> str:
    """Return a parameter's value as a text, in which `1` and `1.0` are the same."""
    text = _parameters(results).get(parameter, UNKNOWN_DEFAULT)
    return text.removesuffix(".0") if math.isfinite(_as_number(text)) else text


def _why_not_varied(first: ResultData, parameter: str, known: Sequence[str], varied: Sequence[str]) -> str:
    if parameter not in known:
        return f"expected one of {', '.join(varied or known)}; got {parameter!r}{did_you_mean(parameter, known)}."

    advice = f"They differ in {', '.join(varied)}" if varied else f"Evaluate with --set {parameter}=VALUE for more"
    return f"all evaluations have {parameter}={_value(first, parameter)}. {advice}."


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
