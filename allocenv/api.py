"""The public functions `train`, `load`, `evaluate` and `plan`. The command line is a thin layer over them.

Torch takes seconds to import, so each function imports what needs it.
"""

import logging
import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

from allocenv.agents.acting import Agent
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.builders import agent_builder
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.evaluation.job import EvaluationJob
from allocenv.agents.evaluation.runner import run_evaluation
from allocenv.agents.evaluation.setting import choose_setting
from allocenv.core import Instance, Problem
from allocenv.core.solver import SolverSpec
from allocenv.evaluation.results import Results
from allocenv.planner import Listener, PlanResult, run_portfolio
from allocenv.problems.registry import solvers_of
from allocenv.utils.hashing import checksum
from allocenv.utils.io import validate_folder

PathLike: TypeAlias = str | os.PathLike[str]
MAX_SECONDS = 1e6

_log = logging.getLogger(__name__)


def train(
    config: PathLike | Mapping[str, Any],
    *,
    seed: int | None = None,
    init: PathLike | None = None,
    overrides: Mapping[str, Any] | Sequence[str] | None = None,
    out: PathLike = "runs",
    resume: bool = True,
    progress: bool = True,
    engine: str = "local",
    address: str | None = None,
    env_runners: int | None = None,
    learners: int | None = None,
) -> Path:
    """Train an agent, or resume its training exactly where it stopped.

    Args:
        config: a problem such as `"vm"`, for its recommended config; a built-in config such as `"vm/maskable_ppo"`; a
            TOML file; or its tables as a dictionary.
        seed: overrides the config's seed, which is 0 by default.
        init: weights to fine-tune: a pretrained name, a run, a checkpoint, a .safetensors or an SB3 .zip file.
        overrides: changes to the config, such as `{"train.total_steps": 10_000, "agent": MyPPO}`.
        out: parent of the run folders; `tensorboard --logdir OUT` shows the curves.
        resume: continue a run of the same name. False deletes it and starts again.
        progress: show a progress bar and the validation results.
        engine: `"local"`, or `"ray"` to run PPO on a Ray cluster.
        address: the Ray cluster's address; by default one is started on this machine.
        env_runners: Ray only: processes that share the environments (default: 1).
        learners: Ray only: processes that share the update (default: 0, this process).

    Returns:
        The run folder, `OUT/PROBLEM/AGENT/NAME`, for `load` and `evaluate`.

    Raises:
        ValueError: a setting is invalid or would have no effect, or the folder holds a run of another config.
        KeyboardInterrupt: the training was interrupted; it has saved a checkpoint.
    """
    from allocenv.agents.training import loop
    from allocenv.agents.training.baselines import start_baselines
    from allocenv.agents.training.checkpoint import read_header
    from allocenv.agents.training.validation import Validation

    run_config = RunConfig.load(config, overrides or (), seed)
    if init is not None:
        if not isinstance(init, str | os.PathLike):
            raise ValueError(f"init: expected a name or a path, got {type(init).__name__}. Save the model first.")
        run_config = replace(run_config, init=os.fspath(init))

    folder = run_config.folder(Path(out))
    validation = Validation(run_config.make_problem(), run_config.train.n_eval_episodes)

    # Runs with the same validation instances share their baselines.
    validation_key = checksum(f"{validation.problem!r} {len(validation.instances)}")[:6]
    baselines_folder = folder.parents[1] / f"baselines-{validation_key}"
    baselines = partial(start_baselines, validation, baselines_folder / "cache")

    with agent_builder(run_config, engine, address, env_runners, learners) as build:
        result = loop.train(
            run_config,
            folder,
            progress=progress,
            resume=resume,
            evaluate=validation,
            baselines=baselines,
            build=build,
            baselines_folder=baselines_folder,
        )

    if not result.finished:
        raise KeyboardInterrupt(f"Stopped: {folder}. The same command resumes it.")
    if result.best and read_header(result.best).step == 0:
        _log.warning("Warning: no checkpoint beat the initial weights, so `load` and `evaluate` will use those.")
    return folder


def load(source: object) -> Agent:
    """Load an agent, whose `predict` then chooses actions from observations.

    The source is one of:

    - the name of a pretrained agent, such as `"vm_two_stage"` (`allocenv list` shows them);
    - a run folder, for its best checkpoint; or `RUN/checkpoints/last`, or `RUN/checkpoints/step-N`;
    - a .safetensors file of `allocenv export weights`;
    - a Stable-Baselines3 model, or its .zip file;
    - a function from one observation to an integer action, or an object with SB3's `predict`;
    - a torch module from a dictionary of tensors [1, ...] to a score for each action [1, A];
    - `"module:name"` of such a model, function, object or module.

    Warning:
        SB3's .zip files hold pickles, which can run any code: load only those you trust. allocenv's own files hold no
        code, but a run's config may name classes, whose modules are imported.

    Raises:
        ValueError: the source is none of these, or its files are damaged.
    """
    from allocenv.agents import loading

    return loading.load(source)


def evaluate(
    problem: str | Problem,
    agents: object = None,
    *,
    against: str | Sequence[str] = "all",
    instances: PathLike | Sequence[Instance] = "test",
    seconds: float = 1.0,
    out: PathLike | None = None,
    limit: int | None = None,
    reference: str | None = None,
    seed: int = 0,
    seeds: int = 1,
    animate: bool = False,
    processes: int | None = None,
    engine: str = "local",
    address: str | None = None,
    params: Mapping[str, Any] | None = None,
    **more_params: Any,
) -> Results:
    """Compare agents with heuristics, search, exact solvers and pretrained agents on the same instances.

    Each agent plays one episode per instance with its most likely actions, and the environment replays every plan to
    check it. Everything but the measured times is reproducible.

    Args:
        problem: a name such as `"vm"`, `"module:Class"`, or a `Problem`.
        agents: name -> anything that `load` takes. A list, or a folder of runs, stands for the seeds of one agent and
            gives one row with an interval over them. Without names, runs are grouped by their configs.
        against: the baselines, as a list or comma-separated; `"all"`; or `[]` for none.
        instances: `"test"`, sampled as in training but with other seeds; a named set (`allocenv list PROBLEM`); a file
            that the problem's parameter `source` takes; or a list of instances.
        seconds: time limit of each search on each instance, counted in work done rather than wall time.
        out: folder for results.json, rows.csv, table.md and a picture.
        limit: use only the first instances.
        reference: the method that paired differences refer to; by default the best that is not an oracle.
        seed: the first seed of randomised solvers.
        seeds: how often each method is run on each instance.
        animate: with `out`, also write the best plan of the first instance as a GIF.
        processes: parallel processes on this machine.
        engine: `"local"` or `"ray"`.
        address: the Ray cluster's address; by default one is started on this machine.
        params: parameters of the problem. On `test`, runs bring those of their training; these override them.
        more_params: the same as keywords, such as `n_pms=10`.

    Raises:
        ValueError: an argument is invalid or would have no effect, or an agent does not fit the environment.
    """
    _validate_limits(seconds, limit=limit, seeds=seeds, processes=processes)
    engine_options = EngineOptions(engine, address, processes)

    folder = None if out is None else Path(out)
    if folder is not None:
        validate_folder(folder)
    elif animate:
        raise ValueError("--animate: expected --out with it, the folder for the animation.")

    agent_groups = {}
    if agents is not None:
        from allocenv.agents.evaluation.grouping import load_agent_groups

        agent_groups = load_agent_groups(agents)

    all_params = {**(params or {}), **more_params}
    job = EvaluationJob(
        setting=choose_setting(problem, all_params, instances, limit, agent_groups),
        agents=agent_groups,
        against=against if isinstance(against, str) else ",".join(against),
        seconds=seconds,
        seed=seed,
        seeds=seeds,
    )
    return run_evaluation(job, engine_options, reference, folder, animate)


def plan(
    problem: Problem,
    instance: Instance,
    seconds: float = 5.0,
    seed: int = 0,
    workers: int | None = None,
    solvers: Mapping[str, SolverSpec] | None = None,
    listener: Listener | None = None,
) -> PlanResult:
    """Return the best plan that a portfolio of solvers finds for one instance within a time limit.

    A solver that fails, or returns a plan that the environment rejects, is logged in one line; the others continue.

    Args:
        problem: the problem to plan for.
        instance: the instance to solve.
        seconds: the wall-time limit. A proof of optimality ends the run early.
        seed: the seed of all solvers. Under a time limit, results still depend on the machine's speed.
        workers: the number of threads; by default one per core.
        solvers: the portfolio by name; by default the problem's. Quick solvers run in this order.
        listener: called with the seconds, solver and objective of every improvement.

    Raises:
        ValueError: `seconds` is not positive; or no solver finished; or some failed, and the others found neither a
            plan nor a proof that none helps.
    """
    portfolio = solvers_of(problem) if solvers is None else solvers
    return run_portfolio(problem, instance, portfolio, seconds, seed, workers, listener)


def _validate_limits(seconds: float, **counts: int | None) -> None:
    """Raise ValueError unless the time limit, and each count that is given, is positive."""
    if not 0 < seconds < MAX_SECONDS:
        raise ValueError(f"--seconds: expected a positive number, got {seconds}.")

    for name, count in counts.items():
        if count is not None and count < 1:
            raise ValueError(f"{name}: expected at least 1, got {count}.")
