"""`allocenv vote` against `transformers serve` with a real language model. `make server` installs what this needs."""

import json
import os
import socket
import subprocess
import sys
import time
import urllib.request
from importlib.util import find_spec

import pytest

from tests.support.follow_pages import with_options

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
PACKAGES = ("openai", "transformers", "fastapi", "uvicorn", "accelerate")
PATIENCE_SECONDS = 900  # the first start downloads 270 MB

#: The first two usually get short answers. The others get different texts each time, unless decoding is greedy.
QUESTIONS = ("What is the capital of France?", "What is the capital of Italy?", "Name an animal.", "Tell me a joke.")
MAX_TOKENS = 12
SAMPLING = ("--temperature", "1", "--extra-body", json.dumps({"generation_config": '{"do_sample": true}'}))

pytestmark = [
    pytest.mark.slow,
    pytest.mark.server,
    pytest.mark.xdist_group("transformers_serve"),
    pytest.mark.skipif(not all(map(find_spec, PACKAGES)), reason="needs the extra `serve`: make server"),
]


def wait_for(is_ready, process, describe):
    """Wait until a condition holds. Fail if the process ends first."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_ready():
        assert process.poll() is None, describe()
        assert time.monotonic() < deadline, describe()
        time.sleep(0.02)


def is_healthy(address):
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{address}/health", timeout=5).close()
    except OSError:
        time.sleep(0.2)
        return False
    return True


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        _, port = probe.getsockname()
    address = f"http://127.0.0.1:{port}"

    output = tmp_path_factory.mktemp("server") / "output.txt"
    options = ["--host", "127.0.0.1", "--port", str(port), "--device", "cpu", "--dtype", "float32"]

    with output.open("w") as file:
        server = subprocess.Popen(
            [sys.executable, "-m", "transformers.cli.transformers", "serve", MODEL, *options],
            stdout=file,
            stderr=subprocess.STDOUT,
            env=os.environ | {"OMP_NUM_THREADS": "1"},
        )

    try:
        wait_for(lambda: is_healthy(address), server, output.read_text)
        yield f"{address}/v1"
    finally:
        server.kill()
        server.wait()


@pytest.fixture
def command(url, tmp_path, monkeypatch):
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)
    (tmp_path / "questions.txt").write_text("\n".join(QUESTIONS))

    options = ["--url", url, "--model", MODEL, "--max-tokens", str(MAX_TOKENS), "--pattern", r"\w+", "--out", "."]
    return ["vote", "questions.txt", *options]


def logged_lines(folder):
    """Return the complete lines of the log."""
    log = folder / "samples.jsonl"
    return log.read_text().split("\n")[:-1] if log.exists() else []


def test_a_killed_run_loses_no_logged_sample_and_keeps_its_budget(command, cli, tmp_path):
    budget = 151
    arguments = [*command, *SAMPLING, "--tokens", str(budget), "--concurrency", "2"]

    with subprocess.Popen([sys.executable, "-m", "allocenv", *arguments], cwd=tmp_path) as first_run:
        try:
            wait_for(lambda: len(logged_lines(tmp_path)) >= 5, first_run, lambda: logged_lines(tmp_path))
        finally:
            first_run.kill()
    before = logged_lines(tmp_path)

    status, out, _ = cli(*arguments)
    after = logged_lines(tmp_path)
    samples = [json.loads(line) for line in after]

    assert status == 0
    assert len(after) > len(before)
    assert after[: len(before)] == before
    assert sum(sample["tokens"] for sample in samples) == budget
    assert max(sample["tokens"] for sample in samples) <= MAX_TOKENS
    assert "identical" not in out

    # With the budget spent, a further run needs no server.
    assert cli(*with_options(arguments, ["--url", "http://127.0.0.1:9/v1"]))[0] == 0
    assert logged_lines(tmp_path) == after
    assert cli("evaluate", "voting", "--instances", "samples.jsonl", "--against", "index", "--limit", 2)[0] == 0


def test_a_server_that_ignores_the_temperature_is_noticed(command, cli, tmp_path):
    status, out, _ = cli(*command, "--temperature", 1, "--tokens", 85)  # without `do_sample`, it decodes greedily

    assert status == 0
    assert "Warning: Repeated samples are identical" in out
    assert '"answer": "Rome"' in (tmp_path / "answers.jsonl").read_text()
