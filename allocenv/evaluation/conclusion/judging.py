"""Which runs `train` hands to `evaluate`. It has no judge of its own, so the two commands cannot disagree."""

import logging
from collections.abc import Callable, Sequence

from rich.console import Console

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.rivals import TrainedRun
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.files.sources import find_agent_files
from allocenv.agents.loading.load import load
from allocenv.evaluation import kinds
from allocenv.evaluation.conclusion.result import TrainResult
from allocenv.evaluation.conclusion.text import print_validation
from allocenv.evaluation.results import Results, ResultsByProblem
from allocenv.problems.registry import PROBLEMS, built_in
from allocenv.utils.display.console import report_console
from allocenv.utils.errors import UserError

_log = logging.getLogger(__name__)


def conclude(
    runs: Sequence[TrainedRun], evaluate: Callable[..., Results | ResultsByProblem], console: Console
) -> TrainResult:
    """Print the runs' validation, evaluate those on a problem or data of the user's, and print their verdicts."""
    print_validation(report_console(quiet=console.quiet), runs)  # it is a result, and so goes to standard output

    evaluations = {}
    for name, rivals in TrainResult(tuple(runs)).problems.items():
        if (results := _evaluation_of(rivals, evaluate)) is not None:
            evaluations[name] = results
        else:
            _warn_of_initial_weights(rivals.runs)  # a verdict would say so itself

    result = TrainResult(tuple(runs), evaluations)
    result.print_verdicts(console)
    return result


def _evaluation_of(rivals: TrainResult, evaluate: Callable[..., Results | ResultsByProblem]) -> Results | None:
    """Return the evaluation of one problem's runs; None if they get no verdict."""
    if not all(map(_is_tested, rivals.runs)):
        return None

    config = rivals.best.config
    folders = [run.folder for run in rivals.runs]
    try:
        results = evaluate(folders, _initial_agent(config), save=True)
    except UserError as error:  # the runs are sound, and the caller needs them
        _log.warning("No verdict: %s", error)
        return None

    assert isinstance(results, Results)
    return results


def _warn_of_initial_weights(runs: Sequence[TrainedRun]) -> None:
    for run in runs:
        if run.validation.step == 0:
            _log.warning("Warning: no checkpoint beat the initial weights, so the agent of %s has those.", run.folder)


def _is_tested(run: TrainedRun) -> bool:
    is_users_own = run.config.input is not None or not built_in(PROBLEMS[run.config.problem])
    return is_users_own and run.validation.has_baselines and not run.data.why_untestable


def _initial_agent(config: RunConfig) -> dict[str, Agent] | None:
    """Return the user's earlier agent that a run of `--input` started from. It shows what the new round has gained."""
    if config.input is None or config.init is None or config.init in model_cards():
        return None

    files = find_agent_files(config.init)
    if files is None or files.kind == "sb3":
        return None

    agent = load(config.init)
    agent.is_initial = True
    return {f"{kinds.INITIAL} agent": agent}
