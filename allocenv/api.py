"""The public functions, such as `train`, `load` and `evaluate`. The command line is a thin layer over them.

Torch takes seconds to import, so modules that depend on it are imported inside the functions.
"""

import logging
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, SupportsInt

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config.overrides import PARAMS_PREFIX, distinct_settings, read_overrides
from allocenv.agents.config.run import MAX_SEED
from allocenv.agents.engines.options import EngineOptions
from allocenv.core import Problem
from allocenv.core.instances.instance_sets import TEST
from allocenv.core.solving.clock import validate_seconds
from allocenv.evaluation.inputs.against import FOR_VERDICT, MAIN, Against, parse_against
from allocenv.evaluation.inputs.baselines import (
    is_baseline_name,
    pretrained_starts,
)
from allocenv.evaluation.inputs.setting import Instances, choose_setting
from allocenv.evaluation.inputs.subjects import Subject, find_subjects
from allocenv.evaluation.inputs.train_results import all_runs, runs_apart
from allocenv.evaluation.kinds import BEAM, NAIVE, SAMPLED
from allocenv.evaluation.results import Results, ResultsByProblem
from allocenv.evaluation.running.folders import folder_beside_runs, folders_in
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.evaluation.running.repeating import evaluate_command
from allocenv.evaluation.running.several import plan_jobs, run_jobs
from allocenv.evaluation.running.watching import N_CANDIDATES, Animation, animate
from allocenv.evaluation.suite.scoring.results import BenchmarkResults
from allocenv.problems.registry import built_in
from allocenv.tools.registry import find_planner, planners_params
from allocenv.utils.display.console import progress_bar, report_console
from allocenv.utils.errors import ArgumentError, UserError, one_line
from allocenv.utils.processes.compilers import expect_job, limiting_compilers

if TYPE_CHECKING:
    from matplotlib.figure import Figure
    from stable_baselines3.common.type_aliases import MaybeCallback

    from allocenv.evaluation.conclusion.result import TrainResult
    from allocenv.evaluation.report.comparison import Comparison

PathLike = str | os.PathLike[str]
type Config = PathLike | Mapping[str, Any]

_log = logging.getLogger(__name__)


def train(
    config: Config | Sequence[Config],
    *,
    input: PathLike | None = None,
    steps: int | None = None,
    stop_at_step: int | None = None,
    seed: int | None = None,
    seeds: int | None = None,
    init: PathLike | None = None,
    overrides: Mapping[str, Any] | None = None,
    widen: int = 1,
    out: PathLike = "runs",
    resume: bool = True,
    progress: bool = True,
    callback: "MaybeCallback" = None,
    processes: int | None = None,
    engine: str = "local",
    address: str | None = None,
) -> "TrainResult":
    """Train agents, or resume their training exactly where it stopped. Evaluate those on your own problem or data.

    A problem of your own without a named agent trains both `two_stage` and `cma_es`, unless a setting belongs to only
    one of them. Several problems, agents and seeds train side by side if there are several `processes`. If one of
    them fails, the others are finished before its error is raised. An evaluation is saved beside the runs.

    Args:
        config: a problem name such as `"vm"` (which trains its two-stage agent), a built-in config such as
            `"vm/vmr2l"`, a problem with any agent such as `"vm/dqn"`, several such as
            `"vm/two_stage,maskable_ppo"`, a TOML file, the equivalent dictionary, or a run to continue. Or a list of
            any of these. A file or dictionary changes the built-in config of its problem and agent, as `overrides` do.
        input: a file or folder of your own data. The pretrained agent is briefly fine-tuned on one part, and evaluated
            on the rest. Name any `columns` or `format` among the `overrides`.
        steps: the length of the training in decisions, rounded up to a whole update; in episodes for `preassign` and
            `preassign_sac`. By default, it is the config's `train.total_steps`, which counts the algorithm's own steps.
        stop_at_step: stops the training after the update that reaches this step of `train.total_steps`, as Ctrl-C
            would. The learning rate decays as in the whole run, which the same call without this argument resumes.
        seed: a random seed that overrides the config's (default: 0).
        seeds: the number of consecutive seeds to train, from that one on.
        init: weights to fine-tune: a pretrained name, a run, a checkpoint, a .safetensors or an SB3 .zip file. The
            learning rate falls to a fifth, unless you set one.
        overrides: changes to the config, such as `{"train.total_steps": 10_000, "agent_params.algorithm": MyPPO}`.
        widen: lets PPO learn from this many times the data, in about the same time if it has as many `processes`. It
            multiplies the shards, the environments, the minibatch and the steps, and raises the learning rate. That
            includes the values in `overrides`.
        out: the parent folder for runs. View their curves with `tensorboard --logdir OUT`.
        resume: whether to continue an existing run with the same name. If False, that run is deleted, provided that
            it was trained on the same data. Unless you set a `name`, a run is named after the arguments of its call, so
            one with other settings is left alone.
        progress: whether to show a progress bar, the validation results and any verdict.
        callback: a Stable-Baselines3 callback or a list of them, as for `learn`. If one returns False, the run is saved
            and returned unfinished. Only `two_stage` and SB3's algorithms take callbacks, and not with shards.
        processes: the most processes to use on this machine (default: 1). With more, the baselines and slow
            validations run beside the training, and so do the shards of PPO and the candidates of `cma_es`. The weights
            are the same.
        engine: `"local"`, or `"ray"` to run several trainings, or the shards or candidates of one, on a Ray cluster.
        address: the Ray cluster's address; by default one is started on this machine.

    Returns:
        The runs, each in a folder `OUT/PROBLEM/AGENT/NAME`, with their validation scores. `evaluate` takes all of them,
        and `load` the best. Of several problems, take one as in `result.problems["vm"]`.

    Raises:
        UserError: a setting is invalid or would have no effect, or the `name` belongs to a run with another config.
            Nothing has been written then.
        KeyboardInterrupt: training was interrupted. The same call resumes it.
    """
    from allocenv.agents.engines.request import TrainOptions, read_request

    _validate_counts(steps=steps, stop_at_step=stop_at_step, seeds=seeds, processes=processes, widen=widen)
    if init is not None and not isinstance(init, str | os.PathLike):
        raise UserError(f"init: expected a name or a path, got {type(init).__name__}. Save the model first.")

    start = {} if init is None else {"init": os.fspath(init)}
    settings = distinct_settings([*read_overrides(overrides).items(), *start.items()])
    if seed is not None and settings.get("seed", seed) != seed:
        raise ArgumentError(f"`seed`: the seed is set twice, to {seed} and {settings['seed']}. Leave one of them out.")
    if steps is not None and {"train.total_steps", "total_steps"} & settings.keys():
        raise ArgumentError("`steps`: the length is set twice, here and as train.total_steps. Leave one of them out.")

    engine_options = EngineOptions(engine, address, processes)
    options = TrainOptions(
        overrides=settings,
        steps=steps,
        stop_at_step=stop_at_step,
        seed=seed,
        seeds=seeds,
        planners_params=planners_params,
        input=None if input is None else os.path.expanduser(input),
        widen=widen,
        out=_expanded(out),
        resume=resume,
        progress=progress,
        callback=callback,
    )

    request = read_request(config, options)

    # These import torch, for which a refusal need not wait.
    from allocenv.agents.engines.planning import plan_trainings
    from allocenv.agents.engines.scheduler import expected_workers, run_trainings
    from allocenv.agents.engines.side_by_side import early_workers
    from allocenv.evaluation.conclusion.judging import conclude

    with limiting_compilers(processes), early_workers(expected_workers(request, engine_options)) as workers:
        trainings = plan_trainings(request)
        runs, error = run_trainings(trainings, engine_options, resume, workers)
    if error is not None and not runs:
        raise error

    judge = partial(evaluate, processes=processes, progress=progress)
    result = conclude(runs, judge, report_console(stderr=True, quiet=not progress))
    if error is not None:
        raise error
    return result


def plot_curves(runs: PathLike | Sequence[PathLike]) -> "Figure":
    """Plot learning curves against the baselines, with a chart for each problem. The seeds of an agent share a curve.

    Args:
        runs: the result of `train`, a run, or a folder of runs. Or a list of any of these.

    Returns:
        A figure of pyplot. A notebook shows it by itself; elsewhere, call its `savefig`, or `pyplot.show`.

    Raises:
        UserError: there is no run, or one cannot be read.
    """
    from allocenv.evaluation.report.charts import learning_curves_figure
    from allocenv.evaluation.report.compare import read_curves

    folders = [_expanded(entry) for entry in all_runs([runs] if isinstance(runs, str | os.PathLike) else list(runs))]
    return learning_curves_figure(read_curves(folders))


def load(source: object) -> Agent:
    """Load an agent. Call its `predict` method to choose actions from observations.

    Args:
        source: one of these:

            - the name of a pretrained agent, such as `"vm_two_stage"` (`allocenv list` shows them);
            - the name of a heuristic that needs only the observation, such as `"look_ahead"`;
            - a run folder, for its last checkpoint, or an earlier one that validation has shown to be clearly better.
              If the problem overrides `shape_reward`, it is always the last;
            - `RUN/checkpoints/last`, or `RUN/checkpoints/step-N`;
            - a .safetensors file written by `allocenv export weights`;
            - a Stable-Baselines3 model, or its .zip file;
            - a function that maps one observation to an integer action, or an object with SB3's `predict`;
            - a torch module that maps a dictionary of tensors [1, ...] to a score for each action [1, A];
            - the import path, `"module:name"`, of any such model, function, object or module.

    Warning:
        SB3's .zip files contain pickles, which can run arbitrary code: load only files you trust. allocenv's own files
        contain no code, but a config may name classes. Those that are stored with it are imported only within
        `trust_code`; installed ones and the working folder's always are.

    Raises:
        UserError: the source is none of these, or its files are damaged.
    """
    from allocenv.agents.loading.load import load as load_agent

    agent = load_agent(source)
    if agent.checkpoint is not None and agent.checkpoint.edited_code:
        edited = ", ".join(agent.checkpoint.edited_code)
        _log.warning("Warning: a file behind %s has changed since %s was trained.", edited, source)

    record = agent.training_record
    if record is not None and record.card is None and record.environment != record.config.environment:
        _log.warning(
            "Warning: %s was trained on %s, and plays %s.", source, record.environment, record.config.environment
        )
    return agent


def evaluate(
    problem: PathLike | Problem | Sequence[PathLike | Problem],
    agents: object = None,
    *,
    against: str | Callable[..., object] | Sequence[object] | None = None,
    instances: Instances | None = None,
    seconds: float = 1.0,
    out: PathLike | None = None,
    limit: int | None = None,
    reference: str | None = None,
    seed: int = 0,
    seeds: int = 1,
    sampled: bool = False,
    beam: bool = False,
    samples: int | None = None,
    beam_width: int | None = None,
    save: bool = False,
    show: bool = False,
    details: bool = False,
    progress: bool = True,
    processes: int | None = None,
    engine: str = "local",
    address: str | None = None,
    params: Mapping[str, Any] | None = None,
    **more_params: Any,
) -> Results | ResultsByProblem:
    """Compare agents with heuristics, search, exact solvers and pretrained agents on the same instances.

    Each agent plays one episode per instance with its most likely actions, and the environment replays every plan to
    check it. Everything but the measured times is reproducible.

    On a built-in problem, the rows of baselines and of agents that run no code of yours are kept in the user's cache.
    They are reused for the same instances, parameters, weights, limit and version. All others are always played again.
    The variable `ALLOCENV_RESULT_CACHE_MB` limits its size (default: 200), and 0 switches it off.

    Args:
        problem: a name such as `"vm"`, `"module:Class"`, or a `Problem`. Or a run, a checkpoint or a folder of runs,
            which are then evaluated on the problem that they were trained for. Or a list of any of these. Runs with
            the same problem and parameters are evaluated together, and all other arguments apply to each such setting.
        agents: a mapping from names to anything that `load` accepts. A list or a folder of runs is treated as several
            seeds of one agent, which share a row. If no names are given, runs are grouped by config. On
            `budget/rounds`, a subclass of `PromptSampler` is an agent too.
        against: the baselines, as a list or a comma-separated string. `"naive,heuristic,pretrained"` stands for the
            naive method, the best heuristic and the pretrained agent. That is the default for your agents, unless they
            search, and for several problems. Otherwise it is `"main"`, which adds the best search. Use `"all"` for all
            of them, or `[]` for none. A heuristic of your own is a function from an observation to an action, or its
            `"module:name"`. For an `EpisodeProblem`, it may be a function of `state` and `view`.
        instances: `"test"` (the default), `"validation"` or another set from `allocenv list PROBLEM`, a list of
            instances, a dictionary of them by name, or anything else that the parameter `source` accepts. An existing
            file or folder wins over a set of the same name.
        seconds: the time limit per search and instance, measured in work done rather than wall time. Agents and
            one-pass heuristics have none.
        out: the output folder for results.json, rows.csv, table.md and pictures, with a subfolder for each of several
            settings. A folder that holds an evaluation is refused. On a built-in problem, an interrupted one resumes.
        limit: the number of instances to use. A generated set draws more if needed, and keeps its first ones.
            Without a search, a generated `test` has at least 100 on a built-in problem, and up to 400 on yours.
        reference: the baseline for paired differences: one of the methods, `"naive"`, `"pretrained"`, or by default
            `"heuristic"`, the best of them.
        seed: the first seed for randomised solvers.
        seeds: the number of seeds to run each method with on each instance.
        sampled: whether each two-stage agent also gets a row `NAME_sampled`, its best of many episodes in `seconds`.
        beam: whether each two-stage agent with a critic also gets a row `NAME_beam`, a beam search of `seconds`.
        samples: gives the row `NAME_sampled` with this many episodes, in place of a time limit. The first is greedy.
        beam_width: gives the row `NAME_beam` with this width, in place of a time limit.
        save: whether the results of runs go into `~evaluations` in their problem's folder, if there is no `out`.
        show: whether to print the table, even if its files cannot be written.
        details: whether to print it with the scores, the times, the problem's own columns and all notes.
        progress: whether to show a progress bar.
        processes: the number of parallel processes on this machine (default: 1). Workers get the classes and functions
            of your script or notebook, but not what it has changed in imported modules.
        engine: `"local"` or `"ray"`.
        address: the Ray cluster's address; by default one is started on this machine.
        params: problem parameters. They override a run that is given as `problem`. The `agents` have no
            influence on them, so all agents get the same instances.
        more_params: further problem parameters as keyword arguments, such as `n_pms=10`.

    Returns:
        The `Results`, if everything has one setting. Otherwise a `ResultsByProblem`, with a table for each setting.

    Raises:
        UserError: an argument is invalid or would have no effect on one of the settings, or an agent does not fit the
            environment. Nothing has been run or written then.
    """
    validate_seconds(seconds)
    _validate_counts(limit=limit, seeds=seeds, processes=processes, samples=samples, beam_width=beam_width)
    engine_options = EngineOptions(engine, address, processes)

    given_options = {
        "instances": instances,
        "against": against,
        "limit": limit,
        "reference": reference,
        "seconds": None if seconds == 1 else seconds,
        "seed": seed or None,
        "seeds": None if seeds == 1 else seeds,
        "sampled": sampled,
        "beam": beam,
        "samples": samples,
        "beam_width": beam_width,
    }
    given_params = _all_params(params, more_params)

    instances = _instances_or_test(instances)
    agent_groups = _agent_groups(agents)
    subjects = find_subjects(all_runs(problem), given_params, instances)

    requests = ((SAMPLED, sampled, samples), (BEAM, beam, beam_width))
    searches = {search: size for search, is_asked, size in requests if is_asked or size}
    asks_for_verdicts = agent_groups or subjects[0].runs or len(subjects) > 1
    baselines, users_heuristics = parse_against(
        MAIN if against is None else against, beside_agents=bool(asks_for_verdicts)
    )
    if against is None and asks_for_verdicts and not searches:
        baselines = FOR_VERDICT

    heuristic_groups = {}
    if users_heuristics:
        from allocenv.evaluation.inputs.grouping import load_agent_groups

        heuristic_groups = load_agent_groups(users_heuristics)

    def make_job(subject: Subject) -> EvaluationJob:
        groups = subject.agent_groups(agent_groups)
        if duplicates := heuristic_groups.keys() & groups.keys():
            raise ArgumentError(f"`against`: an agent is called {min(duplicates)} too; give it another name.")

        setting_with = partial(
            choose_setting,
            subject.problem,
            subject.params,
            instances,
            agent_groups=groups,
            params_for_files=partial(_params_for_files, subject),
            command=evaluate_command(subject, groups, given_params, given_options),
        )
        job = EvaluationJob(
            setting=setting_with(limit),
            agents=groups | subject.on_variants(heuristic_groups),
            against=baselines,
            seconds=seconds,
            seed=seed,
            seeds=seeds,
            searches=searches,
            users_heuristics=tuple(heuristic_groups),
            pretrained_starts=pretrained_starts(groups),
            progress=progress,
        )
        if job.setting.n_for_verdict > len(job.setting.instances) and not job.has_searches:
            return replace(job, setting=setting_with(job.setting.n_for_verdict))
        return job

    for subject in subjects:
        expect_job(f"step {subject.problem_name}")

    with limiting_compilers(processes):
        jobs = plan_jobs(subjects, make_job, reference)
        folders: Sequence[Path | None] = [None] * len(jobs)
        if out is not None:
            folders = folders_in(jobs, _expanded(out))
        elif save:
            folders = list(map(folder_beside_runs, subjects, jobs, strict=True))
        return run_jobs(jobs, engine_options, reference, folders, show or details, details)


def compare(
    sources: PathLike | Results | Sequence[PathLike | Results],
    *,
    by: str | None = None,
    metrics: str | Sequence[str] = (),
    reference: str | None = None,
    show: str | Sequence[str] = (),
    details: bool = False,
    html: PathLike | None = None,
    markdown: PathLike | None = None,
    latex: PathLike | None = None,
) -> "Comparison":
    """Join finished evaluations and runs into tables, figures and a report. Nothing is evaluated or printed.

    Args:
        sources: the results of `evaluate`, an output folder of `evaluate`, `train` or `tune`, or a parent folder of
            those. Or a list of any of these.
        by: a parameter in which the evaluations differ, such as `"n_pms"`, or `"instances"`. They then share one table
            with a column for each value, and one figure. They must agree in their rules, instance set, time limit and
            other parameters. To let others vary along with it, add their names, as in `"n_pms,max_moves"`.
        metrics: the keys of the problem's `metrics` to show, as a list or a comma-separated string. `"objective"` is
            one of them. Each mean comes with its paired difference to the reference. With `by`, two metrics are also
            drawn against each other.
        reference: the baseline for paired differences, as for `evaluate`.
        show: the rows and curves to show, in order, each as `"NAME"` or `"LABEL=NAME"`; by default all.
        details: whether to add all metrics, and to print the runs' validation and each evaluation's full table.
        html: a path for the report. The figures go beside it, as PDF and CSV.
        markdown: a path for the tables as Markdown.
        latex: a path for the tables as LaTeX, which need the package booktabs.

    Raises:
        UserError: no folder can be read, or an argument names something that the evaluations do not have.
    """
    from allocenv.evaluation.report.compare import read_comparison

    given = all_runs(list(sources) if isinstance(sources, list | tuple) else [sources])
    given = [
        each
        for entry in given
        for each in (entry.problems.values() if isinstance(entry, ResultsByProblem) else [entry])
    ]
    if not given or not all(isinstance(entry, str | os.PathLike | Results) for entry in given):
        raise ArgumentError(f"`sources`: expected folders or the results of `evaluate`, got {one_line(repr(sources))}.")

    names = metrics.split(",") if isinstance(metrics, str) else metrics
    comparison = read_comparison(
        [entry if isinstance(entry, Results) else _expanded(entry) for entry in given],
        reference=reference,
        show=[show] if isinstance(show, str) else show,
        by=[name.strip().removeprefix(PARAMS_PREFIX) for name in by.split(",")] if by else [],
        metrics=list(dict.fromkeys(name.strip() for name in names)),
        details=details,
    )
    return comparison.saved(*(None if path is None else _expanded(path) for path in (html, markdown, latex)))


def watch(
    problem: PathLike | Problem,
    agent: object = None,
    *,
    instances: Instances | None = None,
    frames: int = 21,
    progress: bool = True,
    params: Mapping[str, Any] | None = None,
    **more_params: Any,
) -> Animation:
    """Animate an agent's episode, beside a chart of its objective, the best heuristic's and the naive baseline's.

    All three play up to 20 instances, and the animation shows the one whose differences are nearest to the means.
    A notebook shows the result; elsewhere, call its `save`.

    Args:
        problem: a run, or a folder of runs with one setting, whose best agent is shown. Or a problem, as for
            `evaluate`: without an `agent`, its pretrained agent is shown, or else its best heuristic.
        agent: anything that `load` accepts, or the name of one of the problem's baselines, such as `page_value`.
        instances: as for `evaluate`; by default the test set.
        frames: the most frames. A longer episode skips decisions.
        progress: whether to show a progress bar.
        params: problem parameters. They override a run's own.
        more_params: further problem parameters as keyword arguments, such as `n_pms=10`.

    Raises:
        UserError: an argument is invalid, the runs have several settings, or the agent finishes no episode.
    """
    if frames < 2:
        raise ArgumentError(f"`frames`: expected at least 2, got {frames}.")

    instances = _instances_or_test(instances)
    subject, *others = find_subjects(all_runs(problem), _all_params(params, more_params), instances)
    if others:
        example = f", such as {next(iter(subject.runs))}" if subject.runs else ""
        raise UserError(f"These are {1 + len(others)} problems or settings. Name one run or problem{example}.")
    if subject.runs and agent is not None:
        raise UserError(f"Name either a run or an agent. For this agent, name the problem, {subject.problem_name}.")

    is_name = isinstance(agent, str) and not os.path.exists(agent)
    baseline = str(agent) if is_name and is_baseline_name(subject.problem_class, str(agent)) else None
    groups = subject.agent_groups({} if baseline else _agent_groups(agent))
    for record in filter(None, (each.training_record for runs in groups.values() for each in runs)):
        record.validate_rules(subject.problem_class, f"`watch {subject.problem_name}`")

    params_for_files = partial(_params_for_files, subject)
    setting = choose_setting(subject.problem, subject.params, instances, N_CANDIDATES, groups, params_for_files)
    job = EvaluationJob(setting, groups, Against((NAIVE,)), seconds=1.0, seed=0, seeds=1)
    (job,) = plan_jobs([subject], lambda _: job, reference=None)

    with progress_bar(report_console(force_jupyter=False, quiet=not progress)) as show_progress:
        return animate(job, baseline, frames, show_progress)


def benchmark(
    algorithms: object = None,
    *,
    agents: object = None,
    tasks: str | Sequence[str] = "all",
    seeds: int = 3,
    seed: int = 0,
    overrides: Mapping[str, Any] | None = None,
    real: bool = False,
    validation: bool = False,
    quick: bool = False,
    budget: int = 1,
    leaderboard: bool = False,
    reference: str | None = None,
    out: PathLike = "benchmark",
    resume: bool = True,
    processes: int | None = None,
    engine: str = "local",
    address: str | None = None,
) -> BenchmarkResults:
    """Train algorithms on every task of the benchmark, and score them: 0 is the naive method, and 1 the best heuristic.

    Each finished run is stored in `out`, and is not repeated by a later call. The results cover all algorithms in that
    folder, so they can be added one at a time. A run that fails is reported, and the others go on.

    Args:
        algorithms: one algorithm, a list, or a mapping from names to algorithms. An algorithm is one of:

            - an agent of `train`, such as `"two_stage"` or an SB3 class, which uses its own config for each task;
            - a config, whose `agent`, `[train]` and `[agent_params]` are used for all tasks;
            - a function `train(task, seed)`, or its `"module:name"`. It gets a `TrainingTask`, and returns anything
              that `load` accepts;
            - `"linear_policy"`, which is `"two_stage"` without hidden layers, or `"random"`.
        agents: trained agents, in the same three forms, each as `load` accepts it. In a name or path, `{task}`,
            `{problem}` and `{seed}` are replaced.
        tasks: names of tasks or of problems, as a list or a comma-separated string.
        seeds: the number of training runs on each task.
        seed: the first seed.
        overrides: changes to the configs, such as `{"train.learning_rate": 1e-3}`.
        real: whether to test the agents on public data too, which `allocenv data get` downloads.
        validation: whether to score on validation instances instead of the test sets, in `OUT/validation`. Tune on
            these scores.
        quick: whether to run a smoke test instead: one seed and a fiftieth of each budget, in `OUT/quick`.
        budget: a factor on every task's decisions. Such runs are ranked apart, as in `OUT/budget4`.
        leaderboard: whether to show the published scores beside these. Some tasks also have them for a `budget` of 8.
        reference: the algorithm for the probability of improvement; by default the best.
        out: the folder for the runs, the tables, the plots, and `scores.npz` for rliable.
        resume: whether to keep the finished runs of these algorithms. If False, they are run again.
        processes: the number of parallel runs on this machine (default: 1). It does not change the scores.
        engine: `"local"` or `"ray"`.
        address: the Ray cluster's address; by default one is started on this machine.

    Raises:
        UserError: an argument is invalid, public data is missing, or `out` holds results of the same name from other
            code or settings.

    Source: Agarwal et al., "Deep reinforcement learning at the edge of the statistical precipice", NeurIPS 2021.
    """
    from allocenv.evaluation.suite.files import (
        BENCHMARK_FILES,
        collect_results,
        leaderboard_records,
        results_folder,
        validate_same_kind,
        write_results,
    )
    from allocenv.evaluation.suite.records import record_files
    from allocenv.evaluation.suite.task import REAL, SYNTHETIC
    from allocenv.evaluation.suite.tasks import choose_tasks

    _validate_counts(seeds=seeds, processes=processes, budget=budget)
    if not 0 <= seed <= MAX_SEED + 1 - seeds:
        raise ArgumentError(f"`seed`: expected seeds from 0 to {MAX_SEED}, got {seed} to {seed + seeds - 1}.")
    if quick and leaderboard:
        raise ArgumentError("`leaderboard`: cannot be combined with `quick`, whose budgets are smaller.")
    if budget > 1 and quick:
        raise ArgumentError("`budget`: cannot be combined with `quick`, which has its own.")
    if validation and (real or leaderboard):
        raise ArgumentError("`validation`: cannot be combined with `real` or `leaderboard`, which show test scores.")

    engine_options = EngineOptions(engine, address, processes)
    chosen_tasks = choose_tasks(tasks, quick, validation, budget)
    folder = results_folder(_expanded(out), quick, validation, budget)
    if leaderboard and budget > 1:
        published = {record.task for record in leaderboard_records(chosen_tasks)}
        if not published:
            raise ArgumentError(
                f"`leaderboard`: no scores of these tasks are published for a `budget` of {budget}. Drop either option."
            )
        if tasks == "all" and not (algorithms or agents or record_files(folder)):  # the others would have no score
            chosen_tasks = [task for task in chosen_tasks if task.name in published]

    BENCHMARK_FILES.validate_folder(folder)
    validate_same_kind(folder, quick, validation, budget)

    if algorithms or agents:
        from allocenv.evaluation.suite.job import SuiteJob  # imports torch
        from allocenv.evaluation.suite.run import name_algorithms, run_suite

        job = SuiteJob(
            algorithms=name_algorithms(algorithms, runs_apart(agents), read_overrides(overrides), chosen_tasks),
            tasks={task.name: task for task in chosen_tasks},
            tracks=(SYNTHETIC, REAL) if real else (SYNTHETIC,),
            out=folder.resolve(),
            has_curves=not quick,
        )
        if reference and not (leaderboard or reference in job.algorithms or (folder / reference).is_dir()):
            raise ArgumentError(f"`reference`: expected one of these algorithms or of {folder}; got {reference!r}.")

        run_seeds = range(seed, seed + (1 if quick else seeds))
        with limiting_compilers(processes):
            run_suite(job, run_seeds, engine_options, resume, choose_tasks("all", quick, validation, budget))

    results = collect_results(folder, chosen_tasks, quick, leaderboard, real, reference)
    write_results(results, folder)
    return results


def plan(
    problem: str, input: PathLike, *, seconds: float | None = None, out: PathLike | None = None, **options: Any
) -> Any:
    """Make a plan from a file, as `allocenv plan PROBLEM --input FILE` does. Nothing is printed.

    To run solvers on an instance in memory, of any problem, call `allocenv.planner.run_portfolio` instead.

    Args:
        problem: `"vm"`, `"storage"`, `"missions"` or `"budget"`.
        input: a cluster snapshot, a block trace, a mission or a rollout history.
        seconds: the wall-time limit for `vm` and `missions` (default: 5). The other two have none.
        out: the folder for the plan's files. Without it, nothing is written.
        options: the other options of `allocenv plan PROBLEM --help`, such as `max_moves=20` for `--max-moves 20`. A
            repeatable option takes a list.

    Returns:
        A `VMPlan`, `StoragePlan`, `MissionPlan` or `BudgetPlan`. Its `str()` is the report that the command prints.

    Raises:
        UserError: the problem cannot plan, an option is unknown or invalid, or the file is missing or invalid.
    """
    if seconds is not None:
        options["seconds"] = seconds

    planner = find_planner(problem, options)
    return planner(os.path.expanduser(input), out=None if out is None else _expanded(out), **options)


def _expanded(path: PathLike) -> Path:
    return Path(os.path.expanduser(path))


def _instances_or_test(instances: Instances | None) -> Instances:
    """Return the instances that an argument stands for. An existing path wins over a set of the same name."""
    if instances is None:
        return TEST
    return Path(instances) if isinstance(instances, str) and os.path.exists(instances) else instances


def _agent_groups(agents: object) -> dict[str, list[Agent]]:
    if agents is None:
        return {}

    from allocenv.evaluation.inputs.grouping import load_agent_groups

    return load_agent_groups(all_runs(agents))


def _all_params(params: Mapping[str, Any] | None, more_params: Mapping[str, Any]) -> dict[str, Any]:
    settings = distinct_settings([*(params or {}).items(), *more_params.items()])
    return {key.removeprefix(PARAMS_PREFIX): value for key, value in settings.items()}


def _params_for_files(subject: Subject, problem: Any, given: Collection[str]) -> dict[str, Any]:
    """Return the parameters that `plan` would choose. Runs keep all of theirs, which are then only checked."""
    if subject.runs:
        given = [field.name for field in fields(problem)]
    return planners_params(built_in(type(problem)) or "", problem, given)


def _validate_counts(**counts: int | None) -> None:
    """Raise UserError if a count is neither None nor positive."""
    for name, count in counts.items():
        if count is not None and not isinstance(count, SupportsInt):
            raise ArgumentError(f"`{name}`: expected how many, as one number, got {count!r}.")
        if count is not None and count < 1:
            raise ArgumentError(f"`{name}`: expected at least 1, got {count}.")
