"""Hyperparameter search on a cluster: Ray Tune places the trials, Optuna suggests values, ASHA stops weak trials."""

import math
import os
import signal
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from types import FrameType
from typing import Any

import optuna
from ray import tune
from ray.tune.schedulers import ASHAScheduler
from ray.tune.search.optuna import OptunaSearch

from allocenv.agents.config import ConfigError, RunConfig, SearchRange
from allocenv.agents.engines.cluster import ray_connection
from allocenv.agents.engines.node_data import WorkerInput
from allocenv.agents.engines.nodes import NodeCheck, errors_of_this_node, reserve_cpus
from allocenv.agents.training.loop import QUIET, Hooks, Scoring, train
from allocenv.agents.training.signals import handle_stop_signals
from allocenv.agents.training.validation import Validation
from allocenv.agents.tuning.trials import (
    COMPLETE,
    FAILED,
    PRUNED,
    STOPPED,
    Search,
    Trial,
    as_objective,
    chosen_cost,
    grace_steps,
    reason_of_failure,
    trial_config,
)
from allocenv.utils.errors import one_line
from allocenv.utils.processes.pickling import Parcel

EXPERIMENT_NAME = "ray"  # the subfolder in which Ray Tune keeps its state
MAX_FAILURES = 3  # worker failures allowed per trial; the trial resumes after each
REDUCTION_FACTOR = 3  # one in this many trials is promoted to the next rung of ASHA
# ASHA must never stop a trial for its length. A run can go beyond `total_steps`, so its limit is far higher.
STEP_LIMIT_FACTOR = 100


@contextmanager
def checked_cluster(config: RunConfig, folder: Path, address: str | None) -> Iterator[NodeCheck]:
    """Connect to a cluster, check its nodes, and yield the check for those that join later.

    Args:
        config: a config with a [search] table.
        folder: the parent of the trials' run folders.
        address: the cluster's address; None starts a cluster on this machine.

    Raises:
        UserError: a node has other code or data, or does not share the folder.
    """
    with ray_connection(address) as ray, TemporaryDirectory(prefix=".shared-", dir=folder) as probe:
        ray.util.remove_placement_group(reserve_cpus(config.train.num_threads, "a trial"))

        node_check = NodeCheck(_inputs_of_trials(config), shared_entry=Path(probe).resolve())
        node_check.validate_all_nodes()
        yield node_check


def tune_on_cluster(config: RunConfig, folder: Path, n_trials: int, node_check: NodeCheck, progress: bool) -> Search:
    """Run a search with as many trials at a time as the cluster has CPUs, or resume one that was stopped or killed.

    Args:
        config: a config with a [search] table.
        folder: the parent of the trials' run folders.
        n_trials: the number of trials. A resumed search keeps the number it was started with.
        node_check: what `checked_cluster` has yielded.
        progress: whether to show Ray Tune's output.
    """
    if not progress:
        os.environ.setdefault("RAY_AIR_NEW_OUTPUT", "0")  # the new output cannot be silenced
    os.environ.setdefault("RAY_CHDIR_TO_TRIAL_DIR", "0")  # a node without our working folder keeps its own
    optuna.logging.set_verbosity(optuna.logging.WARNING)

    folder = folder.resolve()
    state_path = str(folder / EXPERIMENT_NAME)
    trainable = tune.with_parameters(_run_trial, parcel=Parcel(config), folder=folder, node_check=node_check)
    trainable = tune.with_resources(trainable, {"cpu": config.train.num_threads})

    if tune.Tuner.can_restore(state_path):
        tuner = tune.Tuner.restore(state_path, trainable, resume_unfinished=True, restart_errored=True)
    else:
        tuner = _new_tuner(trainable, config, folder, n_trials, progress)
    with handle_stop_signals(_interrupt):
        trials = [_summarize(result, config) for result in tuner.fit()]

    # Ray Tune catches Ctrl-C, and returns as usual. It creates the next trial before the current one ends.
    was_interrupted = not trials or any(trial.state == STOPPED for trial in trials)
    if len(trials) < n_trials and not was_interrupted:
        print(f"This search was started with --trials {len(trials)}; on a cluster that cannot change.", file=sys.stderr)
    return Search(sorted(trials, key=lambda trial: trial.name), was_interrupted)


def _inputs_of_trials(config: RunConfig) -> list[WorkerInput]:
    """Return what trials read from their node's disk. A choice for a parameter of the problem may name other data."""
    inputs: list[WorkerInput] = [config, *filter(None, [config.init])]
    for key, search_range in config.search.items():
        names = [choice for choice in search_range.choices if isinstance(choice, str)]
        for name in names if key.startswith(("params.", "train_params.")) else ():
            with suppress(ConfigError):  # a trial with this choice fails
                variant = trial_config(config, config.name, {key: name})
                variant.make_problem()
                variant.make_validation_problem()
                inputs.append(variant)
    return inputs


def _interrupt(signal_number: int, frame: FrameType | None) -> None:
    """Treat SIGTERM as Ctrl-C, for which Ray Tune installs a handler that saves the search."""
    if signal_number == signal.SIGINT:
        raise KeyboardInterrupt
    signal.raise_signal(signal.SIGINT)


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
            trial_dirname_creator=lambda trial: _trial_name(trial.trial_id),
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


def _run_trial(values: dict[str, Any], parcel: Parcel[RunConfig], folder: Path, node_check: NodeCheck) -> None:
    """Run one trial on a worker. Its run folder outlives the worker, so that another worker can resume it."""
    with errors_of_this_node():
        node_check.admit_this_worker()  # the node may have joined since the search began
        run_config = parcel.open()
        validation = Validation.of(run_config)

    def report_cost(step: int, cost: float) -> None:
        if step > 0:  # the cost at step 0 does not depend on the hyperparameters
            tune.report({"step": step, "cost": cost})

    name = _trial_name(tune.get_context().get_trial_id())
    try:
        result = train(
            trial_config(run_config, f"{run_config.name}-{name}", values),
            folder / name,
            scoring=Scoring(evaluate_fn=validation),
            hooks=Hooks(cost_callback=report_cost),
            display=QUIET,
        )
    except Exception as error:
        if not (reason := reason_of_failure(error)):
            raise
        tune.report({"cost": math.inf, "reason": reason})  # after an error, Ray Tune would repeat the trial
    else:
        tune.report({"step": result.step, "cost": chosen_cost(result.folder), "completed": True})


def _summarize(result: tune.Result, config: RunConfig) -> Trial:
    name = Path(result.path).name
    metrics = result.metrics or {}
    values = {key: (result.config or {}).get(key) for key in config.search}

    if result.error or "reason" in metrics:
        reason = metrics.get("reason") or str(getattr(result.error, "cause", result.error))
        return Trial(name, FAILED, None, None, values, one_line(reason))

    if metrics.get("completed"):
        state = COMPLETE
    else:
        state = PRUNED if metrics.get("done") else STOPPED
    objective = as_objective(metrics["cost"]) if "cost" in metrics else None
    return Trial(name, state, objective, metrics.get("step"), values)


def _trial_name(trial_id: str) -> str:
    return f"trial-{trial_id}"
