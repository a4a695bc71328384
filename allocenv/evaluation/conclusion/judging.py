"""Which runs `train` hands to `evaluate`. It has no judge of its own, so the two commands cannot disagree."""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path

from rich.console import Console

from allocenv.agents.acting.training_data import why_no_test_data
from allocenv.agents.engines.rivals import TrainedRun
from allocenv.evaluation.conclusion.result import TrainResult
from allocenv.evaluation.conclusion.text import print_validation
from allocenv.evaluation.results import Results, ResultsByProblem
from allocenv.problems.registry import PROBLEMS, built_in
from allocenv.utils.errors import UserError

_log = logging.getLogger(__name__)


def conclude(
    runs: Sequence[TrainedRun], evaluate: Callable[[list[Path]], Results | ResultsByProblem], console: Console
) -> TrainResult:
    """Print the runs' validation, evaluate those on a problem or data of the user's, and print their verdicts."""
    print_validation(console, runs)

    evaluations = {}
    for name, rivals in TrainResult(tuple(runs)).problems.items():
        if not all(map(_is_tested, rivals.runs)):
            continue

        try:
            results = evaluate([run.folder for run in rivals.runs])
        except UserError as error:  # the runs are sound, and the caller needs them
            _log.warning("No verdict: %s", error)
        else:
            assert isinstance(results, Results)
            evaluations[name] = results

    result = TrainResult(tuple(runs), evaluations)
    result.print_verdicts(console)
    return result


def _is_tested(run: TrainedRun) -> bool:
    is_users_own = run.config.input is not None or not built_in(PROBLEMS[run.config.problem])
    return is_users_own and run.validation.has_baselines and not why_no_test_data(run.config)
