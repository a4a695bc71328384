"""Implementation of `allocenv tune`: a search on this machine or on a cluster, its table, and the best config.

On this machine, any number of processes share the search through a persistent journal file.
"""

import json
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.training.validation import Validation
from allocenv.agents.tuning.local import tune_locally
from allocenv.agents.tuning.report import BEST_CONFIG, TRIALS_TABLE, print_trials, write_trials
from allocenv.agents.tuning.trials import Trial, best_trial
from allocenv.utils.io import read_text, write_atomically


def expect_same_search(folder: Path, config: RunConfig, engine: str) -> None:
    """Record the search and its engine in the folder. Raises ConfigError if it holds another search."""
    search = {key: asdict(values) for key, values in config.search.items()}
    now = json.dumps({"engine": engine, "config": config.to_dict(), "search": search}, indent=1, default=str)
    file = folder / "search.json"
    if not file.is_file():
        write_atomically(file, now)
    elif read_text(file) != now:
        raise ConfigError(str(file), "config", config.name, "the search there, on its engine (else another --out)")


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
    best = best_trial(trials)
    told = f"Best: {best.name}. Written: {folder / BEST_CONFIG}" if best else "No trial came to its end. Written:"
    print(f"{told}, {folder / TRIALS_TABLE}")
    return best
