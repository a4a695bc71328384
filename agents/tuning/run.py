"""Hyperparameter search: run the trials on an engine, then print and save the results."""

import json
from dataclasses import asdict, replace
from pathlib import Path

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.code import changed_parts, code_of, named_code
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.registry import agent_class
from allocenv.agents.training.validation import Validation, with_params_that_fit
from allocenv.agents.tuning.local import tune_locally
from allocenv.agents.tuning.report import BEST_CONFIG, TRIALS_TABLE, print_trials, write_trials
from allocenv.agents.tuning.trials import Trial, best_trial
from allocenv.utils.files.io import read_json_object, read_text, write_atomically

SEARCH_FILE = "search.json"


def run_tuning(
    config: RunConfig, source: str, folder: Path, n_trials: int, engine: EngineOptions, progress: bool
) -> Trial | None:
    """Run a search, or resume it, and return the best completed trial, if there is one.

    Args:
        config: a config. Without a [search] table, it gets its agent's `default_search`.
        source: the config's file name, shown in error messages.
        folder: the output folder for the trials' runs and the results.
        n_trials: the total number of trials, including those that the folder already holds.
        engine: where the trials run.
        progress: whether to show the progress of the trials.

    Raises:
        ConfigError: there are no ranges, or the folder holds another search.
        KeyboardInterrupt: a stop was requested. The results so far are saved, and the same call resumes the search.
    """
    config = replace(config, search=config.search or agent_class(config.agent).default_search())
    if not config.search:
        raise ConfigError(source, "search", None, 'a table [search], such as "train.learning_rate" = { low, high }')
    config = with_params_that_fit(config)

    folder.mkdir(parents=True, exist_ok=True)

    if engine.engine == "ray":
        from allocenv.agents.tuning.on_ray import checked_cluster, tune_on_cluster  # imports Ray

        with checked_cluster(config, folder, engine.address) as node_check:  # a refusal leaves the folder free
            validate_same_search(folder, config, engine.engine)
            trials, was_interrupted = tune_on_cluster(config, folder, n_trials, node_check, progress)
    else:
        validate_same_search(folder, config, engine.engine)
        trials, was_interrupted = tune_locally(config, folder, n_trials, Validation.of(config), progress)

    write_trials(folder, config, trials)
    print_trials(config, trials)
    if was_interrupted:
        raise KeyboardInterrupt

    best = best_trial(trials)
    if best is None:
        print(f"No trial completed. Written: {folder / TRIALS_TABLE}")
    else:
        print(f"Best: {best.name}. Written: {folder / BEST_CONFIG}, {folder / TRIALS_TABLE}")
    return best


def validate_same_search(folder: Path, config: RunConfig, engine: str) -> None:
    """Record the search in the folder. Raises ConfigError if it holds another search, or one of other code."""
    ranges = {key: asdict(search_range) for key, search_range in config.search.items()}
    code = code_of(config) | named_code(ranges, config.problem)
    search = {"engine": engine, "config": config.to_dict(), "search": ranges, "code": code}
    description = json.dumps(search, indent=1, default=str)

    file = folder / SEARCH_FILE
    if not file.is_file():
        write_atomically(file, description)
    if read_text(file) == description:
        return

    recorded_code = read_json_object(file).get("code", {})
    edited_parts = changed_parts(recorded_code, code)
    if edited_parts and recorded_code.keys() == code.keys():
        statement = f"the code of {', '.join(edited_parts)} has changed since this search began"
        raise ConfigError.saying(str(folder), f"{statement}. Undo the edit, or choose another --out")

    expected = "the search that was started there, on the same engine (or choose another --out)"
    raise ConfigError(str(file), "config", config.name, expected)
