"""Hyperparameter search on a cluster: Ray Tune places the trials, Optuna suggests values, ASHA stops weak trials."""

import os
import sys
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import optuna
from ray import tune
from ray.tune.schedulers import ASHAScheduler
from ray.tune.search.optuna import OptunaSearch

from allocenv.agents.config import RunConfig, SearchRange
from allocenv.agents.engines.cluster import ray_connection
from allocenv.agents.engines.nodes import CodeCheck, reserve_cpus
from allocenv.agents.training.loop import QUIET, Hooks, Scoring, train
from allocenv.agents.training.validation import Validation
from allocenv.agents.tuning.trials import (
    COMPLETE,
    FAILED,
    PRUNED,
    Trial,
    as_objective,
    chosen_cost,
    grace_steps,
    trial_config,
)

EXPERIMENT_NAME = "ray"  # the subfolder in which Ray Tune keeps its state
MAX_FAILURES = 3  # worker failures allowed per trial; the trial resumes after each
REDUCTION_FACTOR = 3  # one in this many trials is promoted to the next rung of ASHA
# ASHA must never stop a trial for its length. A run can go beyond `total_steps`, so its limit is far higher.
STEP_LIMIT_FACTOR = 100


def tune_on_cluster(config: RunConfig, folder: Path, n_trials: int, address: str | None, progress: bool) -> list[Trial]:
    """Run a search with as many trials at a time as the cluster has CPUs, or resume one that was killed.

    Args:
        config: a config with a [search] table.
        folder: the parent of the trials' run folders, on a file system shared by all nodes.
        n_trials: the number of trials. A resumed search keeps the number it was started with.
        address: the cluster's address; None starts a cluster on this machine.
        progress: whether to show Ray Tune's output.
    """
    if not progress:
        os.environ.setdefault("RAY_AIR_NEW_OUTPUT", "0")  # the new output cannot be silenced
    optuna.logging.set_verbosity(optuna.logging.WARNING)

    folder = folder.resolve()
    state_path = str(folder / EXPERIMENT_NAME)

    with ray_connection(address) as ray:
        ray.util.remove_placement_group(reserve_cpus(config.train.num_threads, "a trial"))
        code_check = CodeCheck(config)
        code_check.validate_all_nodes()

        trainable = tune.with_parameters(_run_trial, run_config=config, folder=folder, code_check=code_check)
        trainable = tune.with_resources(trainable, {"cpu": config.train.num_threads})

        if tune.Tuner.can_restore(state_path):
            tuner = tune.Tuner.restore(state_path, trainable, resume_unfinished=True, restart_errored=True)
        else:
            tuner = _new_tuner(trainable, config, folder, n_trials, progress)
        trials = [_summarize(result, config) for result in tuner.fit()]

    if len(trials) < n_trials:
        print(f"This search was started with --trials {len(trials)}; on a cluster that cannot change.", file=sys.stderr)
    return sorted(trials, key=lambda trial: trial.name)


def _new_tuner(
    trainable: Callable[..., None], config: RunConfig, folder: Path, n_trials: int, progress: bool
) -> tune.Tuner:
    total_steps = config.train.total_steps
    scheduler = ASHAScheduler(
        time_attr="step",
        max_t=max(total_steps, 2) * STEP_LIMIT_FACTOR,
        grace_period=grace_steps(config),
        reduction_factor=REDUCTION_FACTOR,
    )
    searcher = OptunaSearch(partial(_suggest_values, config.search), metric="cost", mode="min", seed=config.seed)

    return tune.Tuner(
        trainable,
        tune_config=tune.TuneConfig(
            metric="cost",
            mode="min",
            num_samples=n_trials,
            scheduler=scheduler,
            search_alg=searcher,
        ),
        run_config=tune.RunConfig(
            name=EXPERIMENT_NAME,
            storage_path=str(folder),
            failure_config=tune.FailureConfig(max_failures=MAX_FAILURES),
            verbose=int(progress),
        ),
    )


def _suggest_values(search: Mapping[str, SearchRange], trial: optuna.Trial) -> None:
    """Define the search space for Ray Tune, which reads the suggested values from the trial."""
    for key, search_range in search.items():
        search_range.suggest(trial, key)


def _run_trial(values: dict[str, Any], run_config: RunConfig, folder: Path, code_check: CodeCheck) -> None:
    """Run one trial on a worker. Its run folder outlives the worker, so that another worker can resume it."""
    code_check.validate_this_node()  # the node may have joined since the search began

    def report_cost(step: int, cost: float) -> None:
        if step > 0:  # the cost at step 0 does not depend on the hyperparameters
            tune.report({"step": step, "cost": cost})

    name = _trial_name(tune.get_context().get_trial_id())
    config = trial_config(run_config, f"{run_config.name}-{name}", values)
    validation = Validation.of(run_config)

    result = train(
        config,
        folder / name,
        scoring=Scoring(evaluate_fn=validation),
        hooks=Hooks(cost_callback=report_cost),
        display=QUIET,
    )
    tune.report({"step": result.step, "cost": chosen_cost(result.folder), "completed": True})


def _summarize(result: tune.Result, config: RunConfig) -> Trial:
    metrics = result.metrics or {}
    values = result.config or {}

    if result.error:
        state = FAILED
    elif metrics.get("completed"):
        state = COMPLETE
    else:
        state = PRUNED

    return Trial(
        name=_trial_name(metrics.get("trial_id", "lost")),
        state=state,
        objective=as_objective(metrics["cost"]) if "cost" in metrics else None,
        step=metrics.get("step"),
        values={key: values.get(key) for key in config.search},
    )


def _trial_name(trial_id: str) -> str:
    return f"trial-{trial_id}"
