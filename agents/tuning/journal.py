"""The journal of a search: an Optuna study in a file. It decides which trial runs next, and which are pruned.

A process holds a lock on each trial that it has claimed, also while a worker on another machine runs that trial. So
several commands can share a search, and the trials of a command that was killed are free to be resumed.
"""

import os
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import optuna
from filelock import BaseFileLock, FileLock, Timeout
from optuna.storages import JournalStorage
from optuna.storages.journal import JournalFileBackend, JournalFileOpenLock
from optuna.trial import FrozenTrial, TrialState

from allocenv.agents.config import RunConfig
from allocenv.agents.tuning.suggestions import new_values
from allocenv.agents.tuning.trials import COMPLETE, FAILED, PRUNED, RUNNING, STOPPED, Trial, grace_steps, own_values

N_STARTUP_TRIALS = 3  # trials that must complete before pruning starts
JOURNAL_FILE = "journal.log"
CLAIM_LOCK = "journal.lock"

_FINAL_STATES = {COMPLETE: TrialState.COMPLETE, PRUNED: TrialState.PRUNED, FAILED: TrialState.FAIL}


class Journal:
    """The trials of the search in a folder. A new journal is created if the folder has none."""

    def __init__(self, config: RunConfig, folder: Path) -> None:
        self._config = config
        self._folder = folder
        self._locks: dict[int, BaseFileLock] = {}  # of the claimed trials, by their numbers

        optuna.logging.set_verbosity(optuna.logging.WARNING)
        path = str(folder / JOURNAL_FILE)
        file_lock = JournalFileOpenLock(path)  # the default is a symbolic link, which Windows lets few users make
        _cut_unfinished_line(folder / JOURNAL_FILE, file_lock)
        self._study = optuna.create_study(
            study_name="study",
            storage=JournalStorage(JournalFileBackend(path, file_lock)),
            pruner=optuna.pruners.MedianPruner(n_startup_trials=N_STARTUP_TRIALS, n_warmup_steps=grace_steps(config)),
            load_if_exists=True,
        )

    def claim(self, n_trials: int) -> Trial | None:
        """Return an abandoned trial, or else a new one; None if there are `n_trials` already, or no untried values."""
        with FileLock(self._folder / CLAIM_LOCK):
            started = self._study.get_trials(deepcopy=False, states=(TrialState.RUNNING, *_FINAL_STATES.values()))
            number = next((entry.number for entry in started if self._is_abandoned(entry)), len(started))
            if number == len(started) and (number >= n_trials or not self._start_trial(started)):
                return None

            self._locks[number] = self._lock_of(number)
            self._locks[number].acquire()

            trial = self._optuna_trial(number)
            keys = self._values_of_config() if number == 0 else self._config.search
            values = {key: self._config.search[key].suggest(trial, key) for key in keys}
            return Trial(number, RUNNING, values=own_values(self._config) if number == 0 else values)

    def should_prune(self, number: int, step: int, cost: float) -> bool:
        """Record a trial's cost at a step, and return whether the trial should end there."""
        if step in self._study.get_trials(deepcopy=False)[number].intermediate_values:
            return False  # a trial that was killed repeats the steps since its last checkpoint

        trial = self._optuna_trial(number)
        trial.report(cost, step)
        return number > 0 and trial.should_prune()  # the winner is compared with the config at its full length

    def record(self, trial: Trial) -> None:
        """Store the result of a claimed trial, and release it."""
        with FileLock(self._folder / CLAIM_LOCK):  # or another process might see it unfinished, and then unlocked
            self._optuna_trial(trial.number).set_user_attr("result", asdict(replace(trial, values={})))
            if trial.state in _FINAL_STATES:
                cost = trial.objective if trial.state == COMPLETE else None
                self._study.tell(trial.number, cost, _FINAL_STATES[trial.state])
            self._locks.pop(trial.number).release()

    def release_all(self) -> None:
        """Release the claimed trials that have no result. They count as stopped."""
        while self._locks:
            self._locks.popitem()[1].release()

    def trials(self) -> list[Trial]:
        """Return all trials so far."""
        with FileLock(self._folder / CLAIM_LOCK):  # no other process claims a trial meanwhile
            return [self._summarize(entry) for entry in self._study.get_trials(deepcopy=False)]

    def _start_trial(self, started: list[FrozenTrial]) -> bool:
        """Add a trial to the study, and return whether there were values left for it. The first one is the config."""
        if not self._study.get_trials(deepcopy=False, states=[TrialState.WAITING]):  # as a killed command may leave one
            values = (
                new_values(self._config.search, started, self._config.seed) if started else self._values_of_config()
            )
            if values is None:
                return False
            self._study.enqueue_trial(values)

        self._study.ask()
        return True

    def _values_of_config(self) -> dict[str, Any]:
        """Return those of the config's own values that another trial could have too. Optuna learns from them."""
        config = self._config
        differing = {f"params.{name}" for name in config.train_params}  # a trial has one value for both tables
        values = own_values(config)
        return {key: value for key, value in values.items() if value in config.search[key] and key not in differing}

    def _summarize(self, entry: FrozenTrial) -> Trial:
        trial = Trial(**entry.user_attrs.get("result", {"number": entry.number, "state": RUNNING}))
        if not entry.state.is_finished():
            trial = replace(trial, state=STOPPED if self._is_abandoned(entry) else RUNNING)
        return replace(trial, values=own_values(self._config) if trial.is_config else entry.params)

    def _is_abandoned(self, entry: FrozenTrial) -> bool:
        if entry.state.is_finished() or entry.number in self._locks:
            return False
        try:
            with self._lock_of(entry.number).acquire(blocking=False):
                return True
        except Timeout:
            return False

    def _lock_of(self, number: int) -> BaseFileLock:
        """Return the lock of a trial. The system releases it if its holder dies."""
        trial_folder = self._folder / Trial(number, RUNNING).name
        trial_folder.mkdir(exist_ok=True)
        return FileLock(trial_folder / ".lock")

    def _optuna_trial(self, number: int) -> optuna.Trial:
        return optuna.Trial(self._study, self._study.get_trials(deepcopy=False)[number]._trial_id)


def _cut_unfinished_line(file: Path, lock: JournalFileOpenLock) -> None:
    """Remove the half line that a full disk may have left. Optuna would append to it, and then fail to read it."""
    if not file.is_file():
        return

    lock.acquire()  # or the line might be one that another process is writing
    try:
        content = file.read_bytes()
        if not content.endswith(b"\n"):
            os.truncate(file, content.rfind(b"\n") + 1)
    finally:
        lock.release()
