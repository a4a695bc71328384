"""`allocenv vote` with the official client against a scripted server: requests, failures and the API key."""

import itertools
import json
import threading

import pytest

from tests.support.chat_server import chat_server, completion

pytest.importorskip("openai")

API_KEY = "sk-a-secret-for-this-test"
SERIAL_NUMBERS = itertools.count()


@pytest.fixture(autouse=True)
def _setting(tmp_path, monkeypatch):
    monkeypatch.setenv("OPENAI_API_KEY", API_KEY)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    lines = [json.dumps({"id": number, "question": f"{number} + 1?", "answer": number + 1}) for number in range(4)]
    (tmp_path / "questions.jsonl").write_text("\n".join(lines))


def command(url, *options):
    return ["vote", "questions.jsonl", "--url", url, "--model", "m", "--tokens", 95, "--max-tokens", 20, *options]


def solve(request):
    """Answer correctly in 10 tokens, with a text that differs each time."""
    if request["max_tokens"] < 10:
        return completion("\\boxed{0}", request["max_tokens"], "length")
    number = int(request["messages"][-1]["content"].split()[0])
    return completion(f"Attempt {next(SERIAL_NUMBERS)}: \\boxed{{{number + 1}}}", 10)


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


@pytest.mark.slow
def test_the_command_sends_the_settings_and_writes_the_answers(cli, tmp_path):
    requests = []

    def respond(request, authorization):
        requests.append(request | {"authorization": authorization})
        return solve(request)

    with chat_server(respond) as url:
        status, out, _ = cli(*command(url, "--system", "Box it.", "--temperature", 0, "--extra-body", '{"top_k": 5}'))

    assert status == 0
    assert "Answered 4 of 4 questions with 95 of 95 tokens" in out
    assert "Equal to the reference answer: 4 (100.0%)" in out
    assert "Warning" not in out

    expected = {"model": "m", "temperature": 0, "top_k": 5, "max_tokens": 20, "authorization": f"Bearer {API_KEY}"}
    assert expected.items() <= requests[0].items()
    assert requests[0]["messages"][0] == {"role": "system", "content": "Box it."}

    answers = read_lines(tmp_path / "out/vote/answers.jsonl")
    assert [(row["id"], row["answer"]) for row in answers] == [("0", "1"), ("1", "2"), ("2", "3"), ("3", "4")]
    assert sum(row["votes"] for row in answers) == 9  # the tenth sample is cut off


@pytest.mark.slow
def test_time_outs_and_server_errors_are_retried(cli):
    calls = itertools.count()
    finished = threading.Event()

    def respond(request, authorization):
        call = next(calls)
        if call == 0:
            finished.wait()
        return ((429, {}), (500, {}), (503, {}))[call] if call < 3 else solve(request)

    with chat_server(respond) as url:
        status, out, _ = cli(*command(url, "--timeout", 1, "--concurrency", 1, "--retries", 5))
        finished.set()

    assert status == 0
    assert "Answered 4 of 4" in out


@pytest.mark.slow
def test_a_failing_question_is_reported_and_the_key_is_never_written(cli, tmp_path):
    failed_attempts = []

    def respond(request, authorization):
        if request["messages"][-1]["content"].startswith("0"):
            failed_attempts.append(request)
            return 500, {"error": {"message": f"crashed for {authorization}"}}
        return completion(f"{next(SERIAL_NUMBERS)} \\boxed{{{authorization}}}", min(10, request["max_tokens"]))

    with chat_server(respond) as url:
        status, out, err = cli(*command(url, "--retries", 2))

    assert status == 1
    assert len(failed_attempts) == 3
    assert "answered 500" in out
    assert "crashed for Bearer [API key]" in read_lines(tmp_path / "out/vote/answers.jsonl")[0]["error"]

    written = [path.read_text() for path in tmp_path.rglob("*") if path.is_file()]
    assert API_KEY not in "".join([out, err, *written])


@pytest.mark.parametrize(
    ("response", "message"),
    [
        ((401, {"error": {"message": f"wrong key {API_KEY}"}}), "answered 401"),
        ((400, {"error": {"message": "max_tokens is too large"}}), "max_tokens is too large"),
        ((200, {"choices": []}), "no chat completion with `usage.completion_tokens`"),
        ((200, "a web page"), "no chat completion"),
    ],
)
def test_an_unusable_server_gives_one_line(cli, response, message):
    with chat_server(lambda request, authorization: response) as url:
        status, _, err = cli(*command(url))

    assert status == 2
    assert err.count("\n") == 1
    assert message in err
    assert API_KEY not in err


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--url", "localhost:8000"], "--url: expected an address"),
        (["--url", "http://[::1/v1"], "--url: expected an address"),
        (["--compare", "words"], "--compare: expected math or text"),
        (["--pattern", "("], "--pattern: expected a regular expression"),
        (["--extra-body", "top_k=5"], "--extra-body: expected a JSON object"),
        (["--extra-body", '{"n": 8}'], "`n` cannot be set"),
        (["--rule", "best"], "--rule: expected one of index"),
    ],
)
def test_invalid_options(fails, options, message):
    url, *others = options[1:] if options[0] == "--url" else ["http://127.0.0.1:9/v1", *options]

    assert message in fails(*command(url, *others))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "questions: found 0"),
        ('{"text": "1 + 1?"}', "one of the fields question, problem, prompt"),
        ('{"question": "a"}\n{"question": "b', "line 2"),
        ('{"question": "a", "answer": 0}\n{"question": "b"}', "for all questions or for none"),
        ('{"question": "a", "id": 1}\n{"question": "b", "id": 1}', "'1' twice"),
    ],
)
def test_invalid_questions(fails, tmp_path, text, message):
    (tmp_path / "questions.jsonl").write_text(text)
    assert message in fails(*command("http://127.0.0.1:9/v1"))
