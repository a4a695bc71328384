"""`compare --show`: the rows and curves that a user has picked, in their order and under their labels."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from allocenv.evaluation.analysis.result_data import PICTURED, SHOWN
from allocenv.evaluation.analysis.summary import REFERENCE_ROLES, choose_reference, find_reference
from allocenv.evaluation.report.charts import UNFINISHED, CurveGroup
from allocenv.evaluation.results import Results
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import ArgumentError
from allocenv.utils.notes import Note, Weight


def parse_picks(texts: Sequence[str], names: Collection[str]) -> dict[str, str | None]:
    """Return the label of each picked name, from texts such as `NAME` and `LABEL=NAME`. Either part may hold a `=`.

    Raises:
        UserError: a text has none of these names and no role such as `heuristic`, or a name or label is repeated.
    """
    known_names = list(dict.fromkeys([*names, *REFERENCE_ROLES]))

    labels: dict[str, str | None] = {}
    for text in texts:
        endings = [name for name in known_names if text == name or text.endswith(f"={name}")]
        if not endings:
            hint = did_you_mean(text.rpartition("=")[2], known_names)
            raise ArgumentError(
                f"`show`: expected NAME or LABEL=NAME, with one of {', '.join(known_names)}; got {text!r}{hint}."
            )

        name = max(endings, key=len)
        label = text.removesuffix(name).removesuffix("=").strip() or None
        if name in labels:
            raise ArgumentError(f"`show`: {name} is picked twice.")
        labels[name] = label
    return labels


def picked_results(results: Results, picks: Mapping[str, str | None], reference: str | None) -> Results | None:
    """Return the results with the picked rows; None if they have none.

    The reference and the methods that make the scale stay hidden among them, so that no score or difference changes.
    """
    final = results.final()
    reference = choose_reference(final, reference and find_reference(final, reference))
    methods = {name: find_reference(final, name) for name in picks}
    labels = {method: picks[name] or method for name, method in methods.items() if method is not None}
    if not labels:
        return None

    kept = {*labels, reference, results.naive, *results.rules}
    _validate_distinct([labels.get(method, method) for method in kept])

    places = {labels[method]: index for index, method in enumerate(methods.values()) if method is not None}

    # The stored notes and pictures still have the methods' own names.
    renamings = ", ".join(f"{label} is {method}" for method, label in labels.items() if label != method)
    picked = without_methods(results, set(results.methods) - kept)
    if renamings:
        captions = {name: f"{caption} Here, {renamings}." for name, caption in picked.pictures.items()}
        picked = replace(picked, notes=(*results.notes, Note(f"{renamings}.", Weight.DETAIL)), pictures=captions)
    picked = replace(picked, details={**picked.details, "reference": reference, SHOWN: places})
    return with_new_names(picked, labels)


def without_methods(results: Results, methods: Collection[str]) -> Results:
    """Return the results without the rows of these methods, and without the pictures of their episodes."""

    def of_others[T](by_method: Mapping[str, T]) -> dict[str, T]:
        return {method: value for method, value in by_method.items() if method not in methods}

    pictured = results.details.get(PICTURED, {})
    return replace(
        results,
        rows=[row for row in results.rows if row.method not in methods],
        kinds=of_others(results.kinds),
        warnings=of_others(results.warnings),
        checkpoints=of_others(results.checkpoints),
        trainings=of_others(results.trainings),
        pictures={name: caption for name, caption in results.pictures.items() if pictured.get(name) not in methods},
        details={**results.details, PICTURED: {name: each for name, each in pictured.items() if each not in methods}},
    )


def picked_curves(group: CurveGroup, picks: Mapping[str, str | None]) -> CurveGroup | None:
    """Return the group with the picked curves, and with its naive and best baselines; None if it has no such curve."""
    roles = {"naive": group.naive, "heuristic": group.rule}
    labels = {roles.get(name) or name: label for name, label in picks.items() if label is not None}

    curves = [
        replace(curve, name=labels.get(name, name) + (UNFINISHED if curve.name != curve.method else ""))
        for name in picks
        for curve in group.curves
        if curve.method == name
    ]
    if not curves:
        return None

    kept = [name for name in group.baselines if name in (*picks, group.naive, group.rule)]
    return replace(
        group,
        curves=curves,
        baselines={labels.get(name, name): group.baselines[name] for name in kept},
        naive=group.naive and labels.get(group.naive, group.naive),
        rule=group.rule and labels.get(group.rule, group.rule),
    )


def with_new_names(results: Results, names: Mapping[str, str]) -> Results:
    """Return the results with other names for some of their methods."""

    def new_name(method: str) -> str:
        return names.get(method, method)

    def with_new_keys[T](by_method: Mapping[str, T]) -> dict[str, T]:
        return {new_name(method): value for method, value in by_method.items()}

    checkpoints = {
        method: tuple(replace(info, start_row=new_name(info.start_row)) for info in infos)
        for method, infos in results.checkpoints.items()
    }
    details = {
        **results.details,
        "reference": (reference := results.details.get("reference")) and new_name(reference),
        PICTURED: {name: new_name(method) for name, method in results.details.get(PICTURED, {}).items()},
        "reused": list(map(new_name, results.details.get("reused", ()))),
    }
    return replace(
        results,
        rows=[replace(row, method=new_name(row.method)) for row in results.rows],
        naive=new_name(results.naive),
        rules=tuple(map(new_name, results.rules)),
        kinds=with_new_keys(results.kinds),
        warnings=with_new_keys(results.warnings),
        checkpoints=with_new_keys(checkpoints),
        trainings=with_new_keys(results.trainings),
        exposures=with_new_keys(results.exposures),
        descriptions=with_new_keys(results.descriptions),
        searches=with_new_keys({row: new_name(agent) for row, agent in results.searches.items()}),
        details=details,
    )


def _validate_distinct(labels: Sequence[str]) -> None:
    if repeated := [label for label in labels if labels.count(label) > 1]:
        raise ArgumentError(f"`show`: two methods would be called {repeated[0]}. Choose another label.")
