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

import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch

from allocenv.agents.base import AgentBuilder, Phase, build_agent, current_phase, is_due, total_steps_done
from allocenv.agents.config import RunConfig
from allocenv.agents.training.baselines import Baselines, compare_with_baselines
from allocenv.agents.training.checkpoint import Checkpoints, Header, check_header, check_shapes, read_header
from allocenv.agents.training.preflight import check_run
from allocenv.agents.training.progress import TrainingProgress
from allocenv.agents.training.random_state import get_rng_state, preserve_rng_state, set_rng_state
from allocenv.agents.training.run_dir import (
    expect_same_run,
    find_checkpoint,
    has_no_progress,
    remove_run,
    write_json,
    write_run_files,
)
from allocenv.agents.training.tensorboard import TensorBoardWriter, evaluation_tag
from allocenv.agents.training.validation import INVALID, INVALID_SCORE, OBJECTIVE, PolicyEvaluator, validation_score
from allocenv.core import Problem
from allocenv.core.batch import Batch
from allocenv.core.rollout import Policy
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.locks import hold_lock

Report = Callable[[int, float], None]  # step, lowest `validation_score` so far
LOCK = "train.lock"
_FIGURE_SEED = 2**31 - 1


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
    evaluate: PolicyEvaluator | None = None,
    baselines: Baselines | Callable[[], Iterator[Baselines]] | None = None,
    build: AgentBuilder = build_agent,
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
        evaluate: PolicyEvaluator | None,
        lines: Iterator[Baselines],
        progress: bool,
        build: AgentBuilder,
        report: Report | None,
        baselines_folder: Path | None,
    ) -> None:
        self.baselines_folder = baselines_folder or folder / "baselines"
        self.config, self.problem, self.folder = config, problem, folder
        self.evaluate, self.report = evaluate, report
        self.baselines: Baselines = {}
        self.lines: Iterator[Baselines] | None = lines  # None once they are complete
        self.history: list[dict[str, float]] = []  # one entry per evaluation: its step and metrics
        self.best: float | None = None  # lowest `validation_score` so far
        self.checkpoints = Checkpoints(folder / "checkpoints", config.train.keep_checkpoints)
        start, tree, damages = self.checkpoints.newest_whole()
        self.saved = read_header(start).step if start else None
        if start:
            check_header(start, read_header(start), self._header(0, ""))
        write_run_files(folder, config, start)
        self.curves = TensorBoardWriter(folder / "tensorboard", config.problem, self.saved)
        self.agent = build(config, self.problem, self.curves.logger)
        if start:
            self._load(start, tree)
        self.phases = self.agent.phases
        self.total = sum(phase.total_steps for phase in self.phases)
        self.display = TrainingProgress(progress, folder, self.total, self.step, self.baselines_folder.parent)
        for damage in damages:
            self.display.say(f"Passed over a damaged checkpoint: {damage}")

    @property
    def step(self) -> int:
        return total_steps_done(self.phases)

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
            with preserve_rng_state():
                lines = next(self.lines, None)
        except Exception as error:  # a failing solver must not end the training
            self.display.say(f"No reference lines: {type(error).__name__}: {one_line(str(error))}")
            lines = None
        if lines is None:
            self.lines = None
        elif lines:
            self.baselines = lines
            self.curves.draw_lines(self.baselines_folder, lines, self.total)
            found = ", ".join(f"{name} {line[OBJECTIVE]:.5g}" for name, line in lines.items())
            self.display.say(f"For comparison, on the same instances: {found}.")
            if self.history:
                self._write_results()

    def _work(self, phase: Phase) -> None:
        """Run one unit, record its curves, and evaluate or save if due."""
        before, began = self.step, time.perf_counter()
        phase.run_iteration()
        rate = (self.step - before) / (time.perf_counter() - began)
        self.curves.record("time", {"steps_per_second": rate})
        self.display.show(phase.name, self.step, rate, self.agent.metrics())
        train = self.config.train
        over = current_phase(self.phases) is None
        better = (over or is_due(before, self.step, train.eval_every)) and self._judge()
        self.curves.flush(self.step)
        if better or phase.is_finished or is_due(before, self.step, train.checkpoint_every):
            self._save(phase.name, better)

    def _judge(self) -> bool:
        """Evaluate the current agent without affecting its training; return whether it is the best so far."""
        if self.evaluate is None:
            return False
        with preserve_rng_state():
            policy = self.agent.policy()
            figures = {name: float(value) for name, value in self.evaluate(policy).items()}
            if self.config.train.figures:
                self.curves.figure("solved/instance", solved_figure(self.problem, policy))
        self.curves.record_evaluation(figures)
        self.history.append({"step": self.step, **figures})
        better = (
            self.best is None or validation_score(figures) < self.best or getattr(self.agent, "latest_is_best", False)
        )
        if better:
            self.best = validation_score(figures)
        found = f"{self.problem.minimises} {figures[OBJECTIVE]:.5g}{' (best)' if better else ''}"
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
        if self.best is not None and self.best >= INVALID_SCORE:
            self.display.say(
                "No checkpoint acts legally to the end of every episode: the best is that with fewest faults."
            )
        elif self.best is not None and self.baselines:
            told = f"{self.best:.5g}, {compare_with_baselines(self.best, self.baselines)}"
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
            "random": get_rng_state(),
            "history": self.history,
            "best": self.best,
        }
        self.checkpoints.save(self._header(self.step, phase), tree, best)
        self.saved = self.step

    def _load(self, checkpoint: Path, tree: Any) -> None:
        check_shapes(checkpoint, tree["weights"], self.agent.weights())
        self.agent.load_state_dict({"weights": tree["weights"], **tree["agent"]})
        set_rng_state(tree["random"])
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
