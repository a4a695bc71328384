"""The `ProblemSpec` for voting: solvers and instance sets."""

from collections.abc import Sequence

import numpy as np

from allocenv.core.reporting.report import Baselines, Clock, Report
from allocenv.core.spec import ProblemSpec
from allocenv.problems.voting.evaluation.curves import METHODS
from allocenv.problems.voting.instances.samples import Questions
from allocenv.problems.voting.instances.sets import INSTANCE_SETS, ORIGINS, VERSION
from allocenv.problems.voting.own_data import OWN_DATA
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.solvers.registry import DESCRIPTIONS, solvers_for
from allocenv.utils.notes import Note, Weight

BASELINES = Baselines(
    naive="self_consistency",
    rule="index",
    search="gittins",
    pretrained="two_stage",
    rivals=("gittins", "index_vote", "adaptive_consistency"),
)
METRIC_LABELS = {
    "accuracy": "accuracy (fraction)",
    "tokens": "tokens per question (in mean samples)",
    "samples": "samples per question",
}


def traits(problem: Voting) -> dict[str, object]:
    """Return the facts that decide where the pretrained agent holds."""
    return {"number of submitted answers": problem.pass_at, "price": problem.price}


def notes(problem: Voting, instances: Sequence[Questions]) -> list[Note]:
    """Return a caution if the batches have questions in common."""
    keys = np.concatenate([instance.question_keys for instance in instances])
    n_distinct = len(np.unique(keys))
    if n_distinct == len(keys):
        return []

    half = " (of a source, only the held-out half is used)" if problem.recordings else ""
    text = (
        f"these batches repeat {n_distinct:,} questions{half}. The intervals hold for these questions, "
        "and would be wider for new ones."
    )
    return [Note(text, Weight.CAUTION)]


SPEC = ProblemSpec(
    Voting,
    solvers=solvers_for,
    solver_descriptions=DESCRIPTIONS,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    n_validation_instances=200,  # on fewer, luck can hide the rule's lead over the naive method, and there is no score
    origins=ORIGINS,
    own_data=OWN_DATA,
    report=Report(
        baselines=lambda problem: BASELINES,
        traits=traits,
        notes=notes,
        metric_labels=METRIC_LABELS,
        clock=Clock.of_metric("samples per question", "samples"),
    ),
    catalogue={"Methods of `evaluate voting-curves`": {name: method.description for name, method in METHODS.items()}},
)
