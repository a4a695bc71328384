"""`allocenv.vote` with scripted models: the allocation, the budget, the log, failures and warnings."""

import itertools
import json
import re
import subprocess
import sys
import threading
from collections import Counter

import numpy as np
import pytest

import allocenv
from allocenv import Question, Sample
from allocenv.core.solving.rollout import rollout
from allocenv.problems.voting.instances.samples import NO_ANSWER
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.solvers.registry import policies_for
from allocenv.tools.voting.answers import extract_answer
from allocenv.tools.voting.log import SampleLog
from tests.support.paths import DOCS

QUESTIONS = [f"question {number}" for number in range(12)]


class Model:
    """A model that gives one of two answers at random, and records its requests."""

    def __init__(self):
        self.rng = np.random.default_rng(0)
        self.lock = threading.Lock()
        self.requests = []
        self.generated = 0

    def __call__(self, text, max_tokens):
        with self.lock:
            length = int(self.rng.integers(5, 40))
            self.requests.append(text)
            self.generated += min(length, max_tokens)
            answer = self.rng.choice(["yes", "yes", "no"])
            return Sample(answer, min(length, max_tokens), f"text {len(self.requests)}", cut=length > max_tokens)


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr("allocenv.tools.voting.sampling.FIRST_RETRY_SECONDS", 0.0)


@pytest.fixture
def log(tmp_path):
    return tmp_path / "samples.jsonl"


@pytest.mark.filterwarnings("ignore:.* had no answer")
@pytest.mark.parametrize("rule", ["index", "self_consistency", "adaptive_consistency", "esc", "ttspm"])
def test_vote_allocates_and_answers_as_the_environment_does(rule):
    problem = Voting(questions=12, budget=5.0, price=0.0)
    instance = problem.sample_instance(np.random.default_rng(1))
    samples = instance.samples
    order = []

    def replay_sample(text, max_tokens):
        question = QUESTIONS.index(text)
        position = question, order.count(question)
        order.append(question)
        if samples.tokens[position] > max_tokens:
            return Sample(None, max_tokens, cut=True)
        return None if samples.answers[position] == NO_ANSWER else samples.answers[position], samples.tokens[position]

    result = allocenv.vote(QUESTIONS, replay_sample, instance.budget, rule=rule)
    (episode,) = rollout(problem, [instance], policies_for(problem)["index_vote" if rule == "index" else rule])
    correct_answers = [set(map(str, row[mask])) for row, mask in zip(samples.answers, samples.correct, strict=True)]
    is_solved = [answer in correct for answer, correct in zip(result.answers, correct_answers, strict=True)]

    assert order == [question for question in episode.actions[:, 1] if question < 12]
    assert np.mean(is_solved) == pytest.approx(episode.metrics["accuracy"])


def test_concurrent_requests_overlap_and_keep_the_budget():
    model = Model()
    all_started = threading.Barrier(4, timeout=60)

    def sample(text, max_tokens):
        if text in QUESTIONS[:4] and text not in model.requests:
            all_started.wait()
        return model(text, max_tokens)

    result = allocenv.vote(QUESTIONS, sample, 1500, max_tokens=50, concurrency=4, retries=0)
    assert result.tokens == model.generated == 1500


@pytest.mark.filterwarnings("ignore:.* questions (got no|had all)")
@pytest.mark.parametrize("budget", [1, 49, 50, 51, 777])
def test_the_budget_holds_if_every_sample_reaches_its_limit(budget):
    limits = []

    def sample(text, max_tokens):
        limits.append(max_tokens)
        return Sample(None, max_tokens, f"text {len(limits)}", cut=True)

    allocenv.vote(QUESTIONS, sample, budget, max_tokens=50, concurrency=8)
    assert sum(limits) == budget


@pytest.mark.parametrize("ending", ['{"question": "unfinis', "without a line break"])
def test_a_killed_run_resumes_without_requesting_a_logged_sample(log, ending):
    first = allocenv.vote(QUESTIONS, Model(), 600, log)
    complete_log = log.read_text()
    log.write_text(complete_log + ending if ending.startswith("{") else complete_log.rstrip())

    model = Model()
    assert allocenv.vote(QUESTIONS, model, 600, log) == first
    assert model.requests == []

    extended = allocenv.vote(QUESTIONS[::-1], model, 1000, log)
    assert model.generated == 400
    assert extended.tokens == 1000
    assert log.read_text().startswith(complete_log)
    assert sum(json.loads(line)["tokens"] for line in log.read_text().splitlines()) == 1000


def test_an_interrupt_keeps_the_samples_of_open_requests(log):
    model = Model()

    def interrupt(description, fraction):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        allocenv.vote(QUESTIONS, model, 1000, log, max_tokens=50, concurrency=4, on_progress=interrupt)
    assert len(log.read_text().splitlines()) == len(model.requests) == 4


def test_the_log_of_another_run_is_refused_and_left_unchanged(log):
    question = Question("old text", id="q")
    allocenv.vote([question], Model(), 100, log, model="small", settings="hot")
    content = log.read_bytes()

    with pytest.raises(ValueError, match="line 1, model: found 'small', expected 'large'"):
        allocenv.vote([question], Model(), 200, log, model="large", settings="hot")
    with pytest.raises(ValueError, match="the same text and settings for question q"):
        allocenv.vote([question], Model(), 200, log, model="small", settings="cold")
    with pytest.raises(ValueError, match="the same text and settings for question q"):
        allocenv.vote([question._replace(text="new text")], Model(), 200, log, model="small", settings="hot")

    with SampleLog(log, "", "").locked(), pytest.raises(ValueError, match="another run is writing"):
        allocenv.vote([question], Model(), 200, log, model="small", settings="hot")
    assert log.read_bytes() == content

    log.write_text("my notes")
    with pytest.raises(ValueError, match="one JSON object per line"):
        allocenv.vote([question], Model(), 200, log)
    assert log.read_text() == "my notes"


@pytest.mark.slow
def test_the_log_is_an_instance_for_training_and_evaluation(log, tmp_path):
    allocenv.vote([Question(text, reference="yes") for text in QUESTIONS], Model(), 3000, log, rule="self_consistency")

    config = {
        "problem": "voting",
        "agent": "maskable_ppo",
        "params": {"source": str(log)},
        "train": {"total_steps": 32, "n_envs": 2, "n_eval_episodes": 2, "figures": False},
        "agent_params": {"n_steps": 8, "batch_size": 16},
    }
    run = allocenv.train(config, out=tmp_path / "runs")
    results = allocenv.evaluate("voting", {"mine": run}, against="index", instances=log, limit=2)

    assert results.to_pandas().valid.all()
    assert results.objective.startswith("error rate")


def test_errors_are_retried_and_then_reported():
    model = Model()
    attempts = Counter()

    def sample(text, max_tokens):
        attempts[text] += 1
        if text == QUESTIONS[0] or (text == QUESTIONS[1] and attempts[text] <= 2):
            raise TimeoutError("too slow")
        if text in QUESTIONS[2:6]:
            raise ValueError("too long")
        return model(text, max_tokens)

    with pytest.warns(UserWarning, match=r"failed for 5 question.*TimeoutError: too slow|5 of 12 questions got no"):
        result = allocenv.vote(QUESTIONS, sample, 600, retries=2)

    assert [attempts[text] for text in (QUESTIONS[0], QUESTIONS[2])] == [3, 1]
    assert [answer is not None for answer in result.answers[:3]] == [False, True, False]
    assert len(result.failures) == 5
    assert result.tokens == 600


def test_a_model_that_stays_down_ends_the_run(log):
    model = Model()

    def sample(text, max_tokens):
        if len(model.requests) == 5:
            raise ConnectionError("refused")
        return model(text, max_tokens)

    with pytest.raises(ConnectionError, match=r"3 requests failed: ConnectionError: refused\. Run again to resume"):
        allocenv.vote(QUESTIONS, sample, 600, log)
    assert len(log.read_text().splitlines()) == 5


def test_identical_samples_are_reported_before_the_budget_is_spent():
    calls = itertools.count()

    def greedy(text, max_tokens):
        next(calls)
        return "42", 10

    with pytest.raises(UserWarning, match="identical"):  # warnings are errors in our tests
        allocenv.vote(QUESTIONS, greedy, 4000)
    assert next(calls) < 30


def test_equal_answers_with_different_texts_are_not_identical():
    calls = itertools.count()
    result = allocenv.vote(QUESTIONS, lambda text, limit: Sample("42", 10, f"text {next(calls)}"), 400)
    assert result.answers == ["42"] * 12


@pytest.mark.parametrize(
    ("sample", "message"),
    [
        (Sample("42", 10, cut=True), "1 of 1 questions had all samples cut off"),
        (Sample(None, 10), "1 of 1 questions had no answer in any sample"),
        (Sample("42", 11), "exceeded the token limit"),
    ],
)
def test_other_warnings(sample, message):
    with pytest.warns(UserWarning, match=message):
        allocenv.vote(["question"], lambda text, limit: sample, 10)


@pytest.mark.parametrize(
    "arguments",
    [
        {"questions": []},
        {"questions": "a single string"},
        {"questions": ["twice", "twice"]},
        {"tokens": 1e3},
        {"concurrency": 2},
        {"max_samples": 0},
        {"rule": "best"},
    ],
)
def test_an_invalid_argument_is_named(arguments):
    with pytest.raises(ValueError, match=f"`{next(iter(arguments))}`"):
        allocenv.vote(**{"questions": QUESTIONS, "sample": Model(), "tokens": 100, **arguments})


@pytest.mark.parametrize("output", ["42", ("42",), ("42", -1), ("42", 1.5)])
def test_a_sampler_must_return_an_answer_and_its_tokens(output):
    with pytest.raises(TypeError, match=r"expected it to return \(answer, tokens\)"):
        allocenv.vote(QUESTIONS, lambda text, limit: output, 100)


@pytest.mark.parametrize(
    ("response", "pattern", "answer"),
    [
        (r"\boxed{1}, no: \boxed{ \frac{1}{2} }.", None, r"\frac{1}{2}"),
        (r"\boxed{\left\{ x \right.}", None, r"\left\{ x \right."),
        (r"\boxed{1}, no: \boxed{2", None, None),
        ("no box}", None, None),
        ("Answer: A. Answer: C", r"Answer: (\w)", "C"),
        ("3 + 4 = 7", r"\d+", "7"),
        ("none", r"\d+", None),
    ],
)
def test_extracting_answers(response, pattern, answer):
    assert extract_answer(response, pattern and re.compile(pattern)) == answer


@pytest.mark.slow
def test_the_example_of_the_page_runs_in_the_light_installation(tmp_path):
    page = (DOCS / "tools" / "vote.md").read_text("utf-8")
    (example,) = re.findall(r"```python\n(.*?)```", page, re.S)
    absent = ["torch", "gymnasium", "scipy", "pandas", "rich", "typer", "matplotlib", "msgspec", "openai"]

    code = f"import sys; sys.modules.update(dict.fromkeys({absent}))\n{example}"
    process = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=True)

    assert process.stdout.startswith("['4', '3")
