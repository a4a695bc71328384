"""Hyperparameter search on this machine, with Optuna. Any number of processes share it through a journal file."""

from pathlib import Path

import optuna
from filelock import BaseFileLock, FileLock, Timeout
from optuna.storages import JournalStorage
from optuna.storages.journal import JournalFileBackend, JournalFileOpenLock
from optuna.trial import FrozenTrial, TrialState

from allocenv.agents.config import RunConfig
from allocenv.agents.training.loop import Display, Hooks, Scoring, train
from allocenv.agents.training.validation import PolicyEvaluator
from allocenv.agents.tuning.trials import (
    COMPLETE,
    FAILED,
    PRUNED,
    RUNNING,
    STOPPED,
    Search,
    Trial,
    as_objective,
    chosen_cost,
    grace_steps,
    reason_of_failure,
    trial_config,
)

N_STARTUP_TRIALS = 3  # trials that must complete before pruning starts
JOURNAL_LOCK = "journal.lock"

_FINAL_STATES = {TrialState.COMPLETE: COMPLETE, TrialState.PRUNED: PRUNED}


def tune_locally(
    config: RunConfig, folder: Path, n_trials: int, evaluate_fn: PolicyEvaluator, progress: bool
) -> Search:
    """Run trials until the folder holds `n_trials` or a stop is requested, and return all of them.

    A trial that is worse than the median of the others at the same step is pruned. A trial whose process was killed
    resumes from its last checkpoint.
    """
    optuna.logging.set_verbosity(optuna.logging.WARNING)
    journal = str(folder / "journal.log")
    journal_lock = JournalFileOpenLock(journal)  # the default is a symbolic link, which Windows lets few users make
    study = optuna.create_study(
        study_name="study",
        storage=JournalStorage(JournalFileBackend(journal, journal_lock)),
        pruner=optuna.pruners.MedianPruner(n_startup_trials=N_STARTUP_TRIALS, n_warmup_steps=grace_steps(config)),
        load_if_exists=True,
    )

    was_interrupted = False
    while not was_interrupted and (claim := _claim_trial(study, folder, n_trials, config.seed)) is not None:
        trial, lock = claim
        try:
            _run_trial(study, trial, config, folder, evaluate_fn, progress)
        except KeyboardInterrupt:
            was_interrupted = True
        finally:
            lock.release()

    with FileLock(folder / JOURNAL_LOCK):  # no other process claims a trial meanwhile
        return Search([_summarize(trial, folder) for trial in study.get_trials(deepcopy=False)], was_interrupted)


def _claim_trial(
    study: optuna.Study, folder: Path, n_trials: int, seed: int
) -> tuple[optuna.Trial, BaseFileLock] | None:
    """Return an abandoned trial, or else a new one, with its acquired lock. Return None if no trial is left."""
    with FileLock(folder / JOURNAL_LOCK):
        # If a running trial's lock is free, its process has died.
        for running_trial in study.get_trials(deepcopy=False, states=(TrialState.RUNNING,)):
            lock = _trial_lock(folder, running_trial.number)
            try:
                lock.acquire(blocking=False)
            except Timeout:
                continue
            return optuna.Trial(study, running_trial._trial_id), lock

        number = len(study.get_trials(deepcopy=False))
        if number >= n_trials:
            return None

        # Each trial has its own seed, so that a resumed search suggests the same values.
        study.sampler = optuna.samplers.TPESampler(seed=seed + number)
        trial = study.ask()

        lock = _trial_lock(folder, trial.number)
        lock.acquire()
        return trial, lock


def _trial_lock(folder: Path, number: int) -> BaseFileLock:
    """Return the lock that a process holds while it runs a trial. The system releases it if the process dies."""
    trial_folder = folder / _trial_name(number)
    trial_folder.mkdir(exist_ok=True)
    return FileLock(trial_folder / ".lock")


def _run_trial(
    study: optuna.Study,
    trial: optuna.Trial,
    config: RunConfig,
    folder: Path,
    evaluate_fn: PolicyEvaluator,
    progress: bool,
) -> None:
    """Train with the trial's values, and tell the study the outcome."""

    def report_cost(step: int, cost: float) -> None:
        trial.report(cost, step)
        if trial.should_prune():
            raise optuna.TrialPruned

    name = _trial_name(trial.number)
    values = {key: search_range.suggest(trial, key) for key, search_range in config.search.items()}

    try:
        run_config = trial_config(config, f"{config.name}-{name}", values)
        result = train(
            run_config,
            folder / name,
            scoring=Scoring(evaluate_fn=evaluate_fn),
            hooks=Hooks(cost_callback=report_cost),
            display=Display(progress=progress),
        )
    except optuna.TrialPruned:
        study.tell(trial, state=TrialState.PRUNED)
        return
    except Exception as error:
        if not (reason := reason_of_failure(error)):
            raise
        trial.set_user_attr("reason", reason)
        study.tell(trial, state=TrialState.FAIL)
        return

    if result.finished:
        study.tell(trial, chosen_cost(result.folder))
    if result.was_interrupted:
        raise KeyboardInterrupt


def _summarize(trial: FrozenTrial, folder: Path) -> Trial:
    name = _trial_name(trial.number)
    if trial.state == TrialState.FAIL:
        return Trial(name, FAILED, None, None, trial.params, trial.user_attrs["reason"])

    last_step = trial.last_step
    return Trial(
        name=name,
        state=_FINAL_STATES.get(trial.state) or (RUNNING if _is_running(folder, trial.number) else STOPPED),
        objective=trial.value if last_step is None else as_objective(trial.intermediate_values[last_step]),
        step=last_step,
        values=trial.params,
    )


def _is_running(folder: Path, number: int) -> bool:
    try:
        with _trial_lock(folder, number).acquire(blocking=False):
            return False
    except Timeout:
        return True


def _trial_name(number: int) -> str:
    return f"trial-{number:04d}"
