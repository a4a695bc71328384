"""What an agent does differently from the best rule, according to the metrics of their episodes."""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.decimals import decimals_for, format_number
from allocenv.core.reporting.score import verdict
from allocenv.core.reporting.statistics import difference_interval
from allocenv.evaluation.analysis.result_data import METRIC_LABELS, ResultData
from allocenv.evaluation.analysis.summary import independent_values, is_valid, metric_by_run, values_by_instance

MAX_METRICS = 6
MEASURED_TIME = "cpu_us"  # it depends on the machine


class Behaviour(NamedTuple):
    """The metrics in which two methods differ."""

    method: str
    reference: str
    rows: list[tuple[str, str, str]]  # the metric, the method's mean, and the reference's


def compare_behaviour(results: ResultData, method: str, reference: str) -> Behaviour | None:
    """Return the metrics whose paired difference is significant, the largest first; None if there is none.

    Those that only repeat the objective or another metric are left out.
    """
    results = results.final()
    if method == reference or not (is_valid(results, method) and is_valid(results, reference)):
        return None

    rows = [row for row in results.rows if row.method in (method, reference)]
    names = [name for name in rows[0].metrics if name != MEASURED_TIME and all(name in row.metrics for row in rows)]

    cost_differences = (values_by_instance(results, method) - values_by_instance(results, reference)).mean(axis=1)

    means = {}
    shown_differences = [cost_differences]
    for name in names:
        own, other = (metric_by_run(results, each, name).mean(axis=(0, 2)) for each in (method, reference))
        both_means = np.array([results.mean_over_sources(own), results.mean_over_sources(other)])
        if not np.isfinite(both_means).all() or np.isclose(*both_means):
            continue

        interval = difference_interval(independent_values(results, (own - other)[:, None]))
        is_repetition = any(_are_proportional(own - other, shown) for shown in shown_differences)
        if verdict(interval) != "undecided" and not is_repetition:
            shown_differences.append(own - other)
            means[name] = both_means

    labels = results.details.get(METRIC_LABELS, {})
    largest = sorted(means, key=lambda name: -np.ptp(means[name]) / np.abs(means[name]).max())[:MAX_METRICS]
    texts = [_texts(labels.get(name, name.replace("_", " ")), means[name]) for name in largest]
    return Behaviour(method, reference, texts) if texts else None


def _are_proportional(first: Array, second: Array) -> bool:
    """Return whether two differences say the same in other units."""
    cosine = abs(first @ second) / (np.linalg.norm(first) * np.linalg.norm(second) or np.inf)
    return bool(np.isclose(cosine, 1.0, rtol=0, atol=1e-9))


def _texts(name: str, means: Array) -> tuple[str, str, str]:
    own, other = (format_number(mean, decimals_for(means), ",") for mean in means)
    return name, own, other
