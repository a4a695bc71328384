"""Training: from a config to a trained agent in a run folder, resumable after a kill at any moment.

    runs/<problem>/<agent>/<name>/
        config.toml      complete config           run.json      commit, versions, every start
        checkpoints/     last, best, latest few    tensorboard/  curves
        results.json     every evaluation
    runs/<problem>/baselines-<hash>/                         reference lines, shared by runs with the same validation

After a resume, weights are bit-identical to those of an uninterrupted run (same machine and versions). On a cluster, a
resumed run keeps its weights, optimiser state and step counts but starts fresh episodes.

The agent is judged on validation instances; reference lines show what the best solvers reach there. These are chosen by
their role in the portfolio (`core/rollout.py`), so every problem has such lines. They run under the counted clock: the
lines are the same in every run, on any machine and under any load.
"""

import math
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch

from allocenv.agents.base import Build, Phase, current_phase, total_count
from allocenv.agents.checkpoint import (
    INVALID,
    NO_PLAN,
    SCORE,
    Checkpoints,
    Header,
    check_header,
    check_shapes,
    expect_same_run,
    find_checkpoint,
    has_no_progress,
    random_state,
    read_header,
    remove_run,
    score,
    set_random_state,
    undisturbed,
    write_json,
    write_run_files,
)
from allocenv.agents.config import RunConfig
from allocenv.agents.curves import Curves, evaluation_tag
from allocenv.agents.preflight import check_run
from allocenv.agents.progress import TrainingProgress
from allocenv.agents.registry import build_agent
from allocenv.core import Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import counted
from allocenv.core.instance_sets import INSTANCE_SEEDS
from allocenv.core.rollout import Policy, PolicySolver, rollout
from allocenv.core.solver import ORACLE, Solution, SolverOptions, SolverSpec
from allocenv.problems.registry import solvers_of
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.hashing import fingerprint
from allocenv.utils.locks import hold_lock
from allocenv.utils.process import Background
from allocenv.utils.provenance import code_fingerprint

Evaluate = Callable[[Policy], Mapping[str, float]]
Report = Callable[[int, float], None]  # step, lowest `score` so far
LOCK = "train.lock"
_FIGURE_SEED = 2**31 - 1
SECONDS = {"rule": np.inf, "learned": np.inf, "search": 0.1, "exact": 1.0}  # role -> time limit per instance
NOTHING, BOUND = "nothing", "bound"  # lines that do not belong to a solver
PATIENCE = 0.01  # seconds that a caller waits for the lines before it goes on without them

Lines = Mapping[str, Mapping[str, float]]  # name -> metrics, as `Validation` returns them


@dataclass(frozen=True)
class RunResult:
    """Result of a training."""

    folder: Path
    step: int
    finished: bool  # False: interrupted; the same call resumes
    seconds: float  # of this session
    last: Path  # last checkpoint
    best: Path | None  # checkpoint with the best evaluation; None without `evaluate`
    metrics: dict[str, float]  # of the last evaluation


def train(
    config: RunConfig,
    run_folder: str | Path | None = None,
    progress: bool = True,
    resume: bool = True,
    evaluate: Evaluate | None = None,
    baselines: Lines | Callable[[], Iterator[Lines]] | None = None,
    build: Build = build_agent,
    report: Report | None = None,
    baselines_folder: Path | None = None,
) -> RunResult:
    """Train the config's agent, or resume its training.

    Args:
        run_folder: where to write; `config.folder()` if not given.
        resume: continue from the newest complete checkpoint in the folder. False removes the files of an earlier run.
        evaluate: evaluates a policy on validation instances; returns `objective` (lower is better) and other metrics.
        baselines: name -> metrics as `evaluate` returns them, drawn as lines in the same charts. If they take time to
            compute, a function that starts an iterator, advanced after each unit of training (`reference_lines`).
        build: builds the agent here or on a cluster (`engines.ray_builder`); a run can switch between them.
        report: called after every evaluation; an exception that it raises ends the training.
        baselines_folder: where to draw the lines of `baselines`; by default in the run folder.

    One Ctrl-C (or SIGTERM) finishes the unit, writes a checkpoint and returns; a second one stops at once.

    Raises:
        ConfigError: the folder holds a run of another config.
        CheckpointError: no checkpoint is complete.
        InputError: another process trains in the folder.
    """
    folder = Path(run_folder) if run_folder is not None else config.folder()
    torch.set_num_threads(config.train.num_threads)
    problem = config.make_problem()
    initial_weights = check_run(config, problem, folder, resume)

    folder.mkdir(parents=True, exist_ok=True)
    lock = hold_lock(folder / LOCK)
    if lock is None:
        raise InputError(str(folder), "run folder", "another training at work in it", "one at a time; wait or stop it")
    with lock:
        if not resume or has_no_progress(folder):
            remove_run(folder)
        expect_same_run(folder, config)
        lines = baselines() if callable(baselines) else iter([baselines or {}])
        run = _Run(config, problem, folder, evaluate, lines, progress, build, report, baselines_folder)
        try:
            if initial_weights is not None:
                run.agent.load_weights(initial_weights)
            with _interruption() as asked:
                return run.to_the_end(asked)
        finally:
            run.close()


class _Run:
    """Training in progress."""

    def __init__(
        self,
        config: RunConfig,
        problem: Problem,
        folder: Path,
        evaluate: Evaluate | None,
        lines: Iterator[Lines],
        progress: bool,
        build: Build,
        report: Report | None,
        baselines_folder: Path | None,
    ) -> None:
        self.baselines_folder = baselines_folder or folder / "baselines"
        self.config, self.problem, self.folder = config, problem, folder
        self.evaluate, self.report = evaluate, report
        self.baselines: Lines = {}
        self.lines: Iterator[Lines] | None = lines  # None once they are complete
        self.history: list[dict[str, float]] = []  # one entry per evaluation: its step and metrics
        self.best: float | None = None  # lowest `score` so far
        self.checkpoints = Checkpoints(folder / "checkpoints", config.train.keep_checkpoints)
        start, tree, damages = self.checkpoints.newest_whole()
        self.saved = read_header(start).step if start else None
        if start:
            check_header(start, read_header(start), self._header(0, ""))
        write_run_files(folder, config, start)
        self.curves = Curves(folder / "tensorboard", config.problem, self.saved)
        self.agent = build(config, self.problem, self.curves.logger)
        if start:
            self._load(start, tree)
        self.phases = self.agent.phases
        self.total = sum(phase.total for phase in self.phases)
        self.display = TrainingProgress(progress, folder, self.total, self.step, self.baselines_folder.parent)
        for damage in damages:
            self.display.say(f"Passed over a damaged checkpoint: {damage}")

    @property
    def step(self) -> int:
        return total_count(self.phases)

    def to_the_end(self, asked: threading.Event) -> RunResult:
        """Run unit by unit until every phase has ended or a stop is requested."""
        began = time.perf_counter()
        with self.display:
            self._seek_lines()
            if self.saved is None:
                self.curves.text("config", self.config.to_toml())
                better = self._judge()
                self._name_hparams([evaluation_tag(name) for name in self._last_figures()])
                self.curves.flush(self.step)
                self._save("", better)
            worked = False
            while (phase := current_phase(self.phases)) is not None and not asked.is_set():
                self._work(phase)
                worked = True
                self._seek_lines()
            if self.saved != self.step:
                self._save(phase.name if phase else "", False)
            while phase is None and self.lines is not None and not asked.is_set():
                self.display.show("reference lines", self.step, 0.0, {})
                self._seek_lines()
            if phase is None and worked:
                self._finish()
        if phase is not None:
            self.display.say(f"Stopped at step {self.step:,}. To go on: allocenv train {self.folder / 'config.toml'}")
        return self._result(phase is None, time.perf_counter() - began)

    def close(self) -> None:
        self.agent.close()
        self.curves.close()

    def _seek_lines(self) -> None:
        """Draw the reference lines once they are known."""
        if self.lines is None:
            return
        try:
            with undisturbed():
                lines = next(self.lines, None)
        except Exception as error:  # a failing solver must not end the training
            self.display.say(f"No reference lines: {type(error).__name__}: {one_line(str(error))}")
            lines = None
        if lines is None:
            self.lines = None
        elif lines:
            self.baselines = lines
            self.curves.draw_lines(self.baselines_folder, lines, self.total)
            found = ", ".join(f"{name} {line[SCORE]:.5g}" for name, line in lines.items())
            self.display.say(f"For comparison, on the same instances: {found}.")
            if self.history:
                self._write_results()

    def _work(self, phase: Phase) -> None:
        """Run one unit, record its curves, and evaluate or save if due."""
        before, began = self.step, time.perf_counter()
        phase.unit()
        rate = (self.step - before) / (time.perf_counter() - began)
        self.curves.record("time", {"steps_per_second": rate})
        self.display.show(phase.name, self.step, rate, self.agent.metrics())
        train = self.config.train
        over = current_phase(self.phases) is None
        better = (over or is_due(before, self.step, train.eval_every)) and self._judge()
        self.curves.flush(self.step)
        if better or phase.ended or is_due(before, self.step, train.checkpoint_every):
            self._save(phase.name, better)

    def _judge(self) -> bool:
        """Evaluate the current agent without affecting its training; return whether it is the best so far."""
        if self.evaluate is None:
            return False
        with undisturbed():
            policy = self.agent.policy()
            figures = {name: float(value) for name, value in self.evaluate(policy).items()}
            if self.config.train.figures:
                self.curves.figure("solved/instance", solved_figure(self.problem, policy))
        self.curves.record_evaluation(figures)
        self.history.append({"step": self.step, **figures})
        better = self.best is None or score(figures) < self.best or getattr(self.agent, "latest_is_best", False)
        if better:
            self.best = score(figures)
        found = f"{self.problem.minimises} {figures[SCORE]:.5g}{' (best)' if better else ''}"
        if figures.get(INVALID):
            found += f", but {figures[INVALID]:.0%} of the episodes are unfinished or have an illegal action"
        self.display.say(f"step {self.step:,}: {found}")
        self._write_results()
        if self.report is not None and self.best is not None:
            self.report(self.step, self.best)
        return better

    def _finish(self) -> None:
        if not self.history:  # never evaluated: use the metrics of its training episodes
            figures = self.agent.metrics()
            self.curves.record("final", figures)
            self._name_hparams([f"final/{name}" for name in figures])
        self.curves.flush(self.step)
        if self.best is not None and self.best >= NO_PLAN:
            self.display.say(
                "No checkpoint acts legally to the end of every episode: the best is that with fewest faults."
            )
        elif self.best is not None and self.baselines:
            told = f"{self.best:.5g}, {verdict(self.best, self.baselines)}"
            self.display.say(f"Best validation {self.problem.minimises}: {told}.")
        self.display.say(f"Finished at step {self.step:,}: {self.folder}")

    def _name_hparams(self, tags: Sequence[str]) -> None:
        """Add the run to the table of hyperparameters, which shows the last values even of a run that is aborted."""
        if tags:
            self.curves.hparams(self.config.to_dict(), tags)

    def _save(self, phase: str, best: bool) -> None:
        state = self.agent.state_dict()
        tree = {
            "weights": state.pop("weights"),
            "agent": state,
            "random": random_state(),
            "history": self.history,
            "best": self.best,
        }
        self.checkpoints.save(self._header(self.step, phase), tree, best)
        self.saved = self.step

    def _load(self, checkpoint: Path, tree: Any) -> None:
        check_shapes(checkpoint, tree["weights"], self.agent.weights())
        self.agent.load_state_dict({"weights": tree["weights"], **tree["agent"]})
        set_random_state(tree["random"])
        self.history, self.best = tree["history"], tree["best"]

    def _header(self, step: int, phase: str) -> Header:
        return Header(self.config.problem, self.config.agent, self.problem.sizes, step, phase)

    def _last_figures(self) -> dict[str, float]:
        return {name: value for name, value in self.history[-1].items() if name != "step"} if self.history else {}

    def _write_results(self) -> None:
        baselines = {name: dict(line) for name, line in self.baselines.items()}
        write_json(self.folder / "results.json", {"evaluations": self.history, "baselines": baselines})

    def _result(self, finished: bool, seconds: float) -> RunResult:
        last = find_checkpoint(self.folder, "last")
        return RunResult(
            self.folder, self.step, finished, seconds, last, self.checkpoints.find("best"), self._last_figures()
        )


def solved_figure(problem: Problem, policy: Policy) -> Any:
    """Return a matplotlib Figure of a fixed instance after the policy has acted on it."""
    batch = Batch(problem, 1, _FIGURE_SEED)
    batch.reset()
    for _ in range(problem.max_steps):
        outcome = batch.step(policy(batch))
        if outcome.terminated[0] or outcome.truncated[0]:
            break
    return problem.render_figure(batch.state, 0)


def is_due(before: int, now: int, every: int) -> bool:
    """Return whether a multiple of `every` has been reached."""
    return before // every < now // every


@contextmanager
def _interruption() -> Iterator[threading.Event]:
    """Yield an event that the first Ctrl-C (or SIGTERM) sets; the second one interrupts at once."""
    asked = threading.Event()
    if threading.current_thread() is not threading.main_thread():
        yield asked  # only the main thread receives signals
        return

    def ask(signum: int, frame: Any) -> None:
        if asked.is_set():
            raise KeyboardInterrupt
        asked.set()

    kept = {number: signal.signal(number, ask) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield asked
    finally:
        for number, handler in kept.items():
            signal.signal(number, handler)


class Validation:
    """Fixed set of `n` instances that training does not draw, but by which it chooses its best checkpoint.

    They begin the set `validation` of a problem without sets of its own; no result is reported on them.
    """

    def __init__(self, problem: Problem, n: int = 16) -> None:
        self.problem = problem
        self.instances = [
            problem.sample_instance(np.random.default_rng([INSTANCE_SEEDS["validation"], i])) for i in range(n)
        ]

    def __call__(self, policy: Policy) -> dict[str, float]:
        """Return the mean metrics at the end of the episodes, the mean return, and the share of invalid episodes."""
        episodes = rollout(self.problem, self.instances, policy)
        means = {name: float(np.mean([each.metrics[name] for each in episodes])) for name in episodes[0].metrics}
        earned = float(np.mean([each.rewards.sum(dtype=np.float64) for each in episodes]))
        return {**means, "return": earned, INVALID: float(np.mean([not each.valid for each in episodes]))}


def reference_lines(validation: Validation, folder: Path | None = None) -> Iterator[Lines]:
    """Start a process that computes the lines beside the training; yield {} until it has ended, then the lines.

    Args:
        folder: cache of finished work, which later calls reuse.

    Raises:
        Exception: whatever a solver raises; ChildProcessError if the process died.
    """
    return _awaited(Background(lambda: _compute(validation, folder)))


def _awaited(lines: Background[Lines]) -> Iterator[Lines]:
    with lines:  # it ends with the training
        while not lines.is_done(PATIENCE):
            yield {}
        found = lines.result()
    yield found


def _compute(validation: Validation, folder: Path | None) -> Lines:
    """Run all solvers on every instance; what the folder holds is not done again."""
    from allocenv.evaluation.cache import ResultCache, run_resumable
    from allocenv.evaluation.pool import local_pool

    work = _Work(validation)
    tasks = [str(i) for i in range(len(validation.instances))]
    key = fingerprint((sorted(SECONDS.items()), validation.instances, repr(validation.problem), code_fingerprint()))
    kept = None if folder is None else ResultCache(folder, key, lambda text: None)
    found: dict[str, dict[str, Any]] = {}
    with local_pool(work) as pool:
        for results in run_resumable(pool, tasks, kept):
            found |= results
    return work.lines([found[task] for task in tasks])


def verdict(objective: float, lines: Lines) -> str:
    """Return how an objective compares with each line, such as `4.0% better than greedy, 2.1% worse than exact`."""
    words = {NOTHING: "doing nothing", BOUND: "the bound"}
    phrases = []
    for name, line in lines.items():
        baseline = words.get(name, name)
        gain = line[SCORE] - objective
        # Only rounding counts as a tie: in some problems all that can be gained is 0.05 % of the objective.
        if math.isclose(line[SCORE], objective, rel_tol=1e-7):
            phrases.append(f"as good as {baseline}")
        else:
            direction = "better" if gain > 0 else "worse"
            phrases.append(f"{_share(gain, line[SCORE])} {direction} than {baseline}")
    return ", ".join(phrases)


def _share(gain: float, value: float) -> str:
    """Return the size of a gain as a percentage of the value that never reads 0.0%; of zero, as a number."""
    if not value:
        return f"{abs(gain):.4g}"
    percent = 100 * abs(gain / value)
    return f"{percent:.1f}%" if percent >= 0.1 else f"{percent:.2g}%"


class _Work:
    """Job that runs all solvers on one validation instance per task."""

    def __init__(self, validation: Validation) -> None:

        self.problem, self.instances = validation.problem, validation.instances
        solvers = dict(solvers_of(self.problem))
        if self.problem.may_stop:  # otherwise doing nothing is no plan
            nothing = np.array([self.problem.noop_action], np.int32)
            idle = PolicySolver(lambda *_: lambda batch: np.tile(nothing, (batch.n, 1)))
            solvers[NOTHING] = SolverSpec(idle, "quick")
        self.roles: dict[str, dict[str, SolverSpec]] = {role: {} for role in SECONDS}
        for name, entry in solvers.items():
            if entry.reference:
                self.roles["rule"][name] = entry
            elif entry.role != "none":
                role = {"quick": "learned" if entry.learned else "rule", "anytime": "search"}.get(entry.role, "exact")
                self.roles[role][name] = entry
        if not self.roles["search"] and not self.roles["exact"]:  # then oracles show the room for improvement
            self.roles["search"] = {name: entry for name, entry in solvers.items() if name.startswith(ORACLE)}

    def __call__(self, task: str) -> dict[str, Any]:
        """Return each solver's objective on the instance, those that did not improve their start, and the best bound.

        A search starts from the best plan of a rule, an exact solver from the best plan of all, so that neither ends
        worse than its start.
        """
        i, best, bound = int(task), None, -np.inf
        reached: dict[str, float] = {}
        idle: list[str] = []
        for role, solvers in self.roles.items():
            start: Solution | None = best if role in ("search", "exact") else None
            for name, entry in solvers.items():
                with counted():
                    rng = np.random.default_rng(i)
                    found = entry.solver(self.problem, self.instances[i], SolverOptions(SECONDS[role], rng, start))
                reached[name], bound = found.objective, max(bound, found.bound)
                if start is not None and not found.proven and np.array_equal(found.actions, start.actions):
                    idle.append(name)
                if found.objective < (np.inf if best is None else best.objective):  # an invalid plan reaches infinity
                    best = found
        return {"reached": reached, "idle": idle, "bound": bound if np.isfinite(bound) else None}

    def lines(self, found: list[dict[str, Any]]) -> Lines:
        """Return the mean of the best solver of each role with a plan everywhere, and the bound if below all."""
        means = {name: float(np.mean([each["reached"][name] for each in found])) for name in found[0]["reached"]}
        working = {
            name for name in means if np.isfinite(means[name]) and any(name not in each["idle"] for each in found)
        }
        candidates = [[name for name in solvers if name in working] for solvers in self.roles.values()]
        lines = {name: means[name] for name in (min(names, key=means.__getitem__) for names in candidates if names)}
        if all(each["bound"] is not None for each in found):
            bound = float(np.mean([each["bound"] for each in found]))
            if all(bound < value - 1e-9 for value in lines.values()):
                lines[BOUND] = bound
        return {name: {"objective": value} for name, value in lines.items()}
