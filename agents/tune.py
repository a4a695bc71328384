"""Implementation of `allocenv tune`: a search on this machine or on a cluster, its table, and the best config.

On this machine, any number of processes share the search through a persistent journal file.
"""

import csv
import fcntl
import io
import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import optuna
from optuna.storages import JournalStorage
from optuna.storages.journal import JournalFileBackend
from optuna.trial import FrozenTrial, TrialState
from rich.table import Table

from allocenv.agents.checkpoint import NO_PLAN, score
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.train import Evaluate, RunResult, Validation, train
from allocenv.utils.checksums import read_verified
from allocenv.utils.console import report_console
from allocenv.utils.io import read_text, write_atomically
from allocenv.utils.locks import hold_lock
from allocenv.utils.plotting import to_png

FILE, PICTURE, BEST = "trials.csv", "trials.png", "best.toml"
COMPLETE, PRUNED, FAILED, RUNNING = "complete", "pruned", "failed", "running"
_FIXED = ("trial", "state", "objective", "step")


@dataclass(frozen=True)
class Trial:
    """Trial of one config."""

    name: str  # of its run folder
    state: str
    objective: float | None  # the lowest `score` of its evaluations
    step: int | None  # of the last evaluation
    values: Mapping[str, Any]  # dotted key -> value


def trial_config(config: RunConfig, name: str, values: Mapping[str, Any]) -> RunConfig:
    """Return the config with these entries and another name. Raises ConfigError if they are incompatible."""
    tables = config.to_dict() | {"name": name}
    for key, value in values.items():
        table, _, entry = key.partition(".")
        tables[table][entry] = value
    return RunConfig.from_dict(tables, name)


def expect_same_search(folder: Path, config: RunConfig, engine: str) -> None:
    """Record the search and its engine in the folder. Raises ConfigError if it holds another search."""
    search = {key: asdict(values) for key, values in config.search.items()}
    now = json.dumps({"engine": engine, "config": config.to_dict(), "search": search}, indent=1, default=str)
    file = folder / "search.json"
    if not file.is_file():
        write_atomically(file, now)
    elif read_text(file) != now:
        raise ConfigError(str(file), "config", config.name, "the search there, on its engine (else another --out)")


def lowest(result: RunResult) -> float:
    """Return the lowest score among the evaluations of a run."""
    return min(map(score, read_verified(result.folder / "results.json")["evaluations"]))


def best_of(trials: Iterable[Trial]) -> Trial | None:
    """Return the completed trial with the lowest objective; the first one if several are equal."""
    whole = [trial for trial in trials if trial.state == COMPLETE and trial.objective is not None]
    return min(whole, key=lambda trial: trial.objective or 0.0, default=None)


def write_trials(folder: Path, config: RunConfig, trials: Sequence[Trial]) -> None:
    """Write the table, the picture, and the best config, if there is one, as a file that `train` accepts."""
    keys = list(config.search)
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow([*_FIXED, *keys])
    for trial in trials:
        row = asdict(trial) | {"objective": _objective(trial)}
        writer.writerow([trial.name, *(_text(row[name]) for name in _FIXED[1:]), *map(_text, _of(trial, keys))])
    write_atomically(folder / FILE, text.getvalue())
    write_atomically(folder / PICTURE, _picture(trials, keys))
    best = best_of(trials)
    if best is not None:
        write_atomically(folder / BEST, trial_config(config, f"{config.name}-best", best.values).to_toml())


def read_trials(folder: Path) -> tuple[list[str], list[list[str]]]:
    """Return the header and the rows of a search's table, as text."""
    head, *rows = csv.reader(io.StringIO(read_text(folder / FILE)))
    return head, rows


def print_trials(config: RunConfig, trials: Sequence[Trial]) -> None:
    """Print the table in the terminal, best trial first."""
    keys = list(config.search)
    table = Table(*_FIXED, *keys)
    for trial in sorted(trials, key=lambda t: math.inf if t.objective is None else t.objective):
        found = _objective(trial)
        told = "" if found is None else "no valid plan" if math.isinf(found) else f"{found:.5g}"
        table.add_row(trial.name, trial.state, told, _text(trial.step), *map(_text, _of(trial, keys)))
    report_console().print(table)


def _objective(trial: Trial) -> float | None:
    """Return the objective to show: infinity where every evaluation had invalid episodes."""
    return math.inf if trial.objective is not None and trial.objective >= NO_PLAN else trial.objective


def _of(trial: Trial, keys: Iterable[str]) -> list[Any]:
    return [trial.values.get(key) for key in keys]


def _text(value: Any) -> str:
    return "" if value is None else f"{value:.6g}" if isinstance(value, float) else str(value)


def _picture(trials: Sequence[Trial], keys: Sequence[str]) -> bytes:
    """Plot the objective against each of the values, as PNG; pruned trials are crosses."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(3 * max(len(keys), 1), 3), layout="constrained")
    for axes, key in zip(figure.subplots(1, max(len(keys), 1), squeeze=False, sharey=True)[0], keys, strict=False):
        for state, mark in ((COMPLETE, "o"), (PRUNED, "x")):
            shown = [t for t in trials if t.state == state and t.objective is not None and t.objective < NO_PLAN]
            values = [t.values[key] for t in shown]
            words = any(not isinstance(t.values.get(key), int | float) for t in trials)
            axes.scatter([str(v) if words else v for v in values], [t.objective for t in shown], marker=mark)
        axes.set_xlabel(key)
        axes.spines[["top", "right"]].set_visible(False)
    figure.axes[0].set_ylabel("validation objective")
    return to_png(figure)


_STATES = {TrialState.COMPLETE: COMPLETE, TrialState.PRUNED: PRUNED, TrialState.FAIL: FAILED}
_WARM_TRIALS = 3  # that complete before any trial is pruned


def tune_locally(config: RunConfig, folder: Path, n_trials: int, evaluate: Evaluate, progress: bool) -> list[Trial]:
    """Try configs until the folder holds `n_trials`; a trial whose process was killed resumes where it was.

    A trial that is worse than the median of the others at the same step is pruned.

    Raises:
        KeyboardInterrupt: a stop was requested; the same call resumes.
    """
    optuna.logging.set_verbosity(optuna.logging.WARNING)
    study = optuna.create_study(
        study_name="study",
        storage=JournalStorage(JournalFileBackend(str(folder / "journal.log"))),
        pruner=optuna.pruners.MedianPruner(n_startup_trials=_WARM_TRIALS, n_warmup_steps=1),
        load_if_exists=True,
    )
    while True:
        with _next(study, config, folder, n_trials) as trial:
            if trial is None:
                return [_told(frozen) for frozen in study.get_trials(deepcopy=False)]
            _run(study, trial, config, folder, evaluate, progress)


def _run(
    study: optuna.Study, trial: optuna.Trial, config: RunConfig, folder: Path, evaluate: Evaluate, progress: bool
) -> None:
    name = _name(trial.number)

    def report(step: int, objective: float) -> None:
        trial.report(objective, step)
        if trial.should_prune():
            raise optuna.TrialPruned

    try:
        values = {key: values.suggest(trial, key) for key, values in config.search.items()}
        changed = trial_config(config, f"{config.name}-{name}", values)
        result = train(changed, folder / name, progress, evaluate=evaluate, report=report)
    except optuna.TrialPruned:
        study.tell(trial, state=TrialState.PRUNED)
    except ConfigError as error:  # incompatible values
        trial.set_user_attr("error", str(error))
        study.tell(trial, state=TrialState.FAIL)
    else:
        if not result.finished:
            raise KeyboardInterrupt
        study.tell(trial, lowest(result))


@contextmanager
def _next(study: optuna.Study, config: RunConfig, folder: Path, n_trials: int) -> Iterator[optuna.Trial | None]:
    """Yield a trial, locked for the context: an abandoned one, or a new one; None if none is left."""
    with (folder / "journal.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for frozen in study.get_trials(deepcopy=False, states=(TrialState.RUNNING,)):
            if (held := _hold(folder / _name(frozen.number))) is not None:
                trial: optuna.Trial | None = optuna.Trial(study, frozen._trial_id)
                break
        else:
            number = len(study.get_trials(deepcopy=False))
            trial = held = None
            if number < n_trials:
                study.sampler = optuna.samplers.TPESampler(seed=config.seed + number)  # the same after a resume
                trial = study.ask()
                held = _hold(folder / _name(trial.number))
        fcntl.flock(lock, fcntl.LOCK_UN)
        try:
            yield trial
        finally:
            if held is not None:
                held.close()


def _hold(folder: Path) -> Any:
    """Return a lock on a trial, which ends with the process; None if another process holds it."""
    folder.mkdir(exist_ok=True)
    return hold_lock(folder / ".lock")


def _told(frozen: FrozenTrial) -> Trial:
    reported = frozen.intermediate_values
    objective = frozen.value if frozen.value is not None else min(reported.values(), default=None)
    step = max(reported, default=None)
    return Trial(_name(frozen.number), _STATES.get(frozen.state, RUNNING), objective, step, frozen.params)


def _name(number: int) -> str:
    return f"trial-{number:04d}"


def run_tuning(
    config: RunConfig,
    source: str,
    folder: Path,
    n_trials: int,
    progress: bool,
    on_cluster: Callable[..., list[Trial]] | None = None,
) -> Trial | None:
    """Try `n_trials` configs, print and write the results, and return the best completed trial, if any.

    Args:
        on_cluster: `engines.tuning.tune_on_cluster` with its address; None: search on this machine.

    Raises:
        ValueError: no [search] in the config, or another search in the folder.
    """
    if not config.search:
        raise ConfigError(source, "search", None, 'a table [search], such as "train.learning_rate" = { low, high }')
    problem = config.make_problem()
    folder.mkdir(parents=True, exist_ok=True)
    expect_same_search(folder, config, "ray" if on_cluster else "local")
    if on_cluster:
        trials = on_cluster(config, folder, n_trials, progress=progress)
    else:
        trials = tune_locally(config, folder, n_trials, Validation(problem, config.train.n_eval_episodes), progress)
    write_trials(folder, config, trials)
    print_trials(config, trials)
    best = best_of(trials)
    told = f"Best: {best.name}. Written: {folder / BEST}" if best else "No trial came to its end. Written:"
    print(f"{told}, {folder / FILE}")
    return best
