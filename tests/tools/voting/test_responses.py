"""What `allocenv vote` makes of the responses of real kinds of server."""

import itertools
import json
import threading
from contextlib import closing, suppress

import pytest

import allocenv
from allocenv.tools.voting.sampling import OverloadError
from tests.support.chat_server import chat_server, completion

pytest.importorskip("openai")
pytestmark = pytest.mark.slow

# llama.cpp's server, when its slots have filled the context that they share.
FULL_CONTEXT = 500, {"error": {"code": 500, "message": "Context size has been exceeded.", "type": "server_error"}}
# OpenAI, when the reasoning has used up the limit.
LIMIT_MESSAGE = "Could not finish the message because max_tokens or model output limit was reached."
LIMIT_REACHED = 400, {"error": {"message": LIMIT_MESSAGE, "type": "invalid_request_error", "param": None, "code": None}}


@pytest.fixture(autouse=True)
def _no_proxy(monkeypatch):
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")


@pytest.fixture
def vote(cli, tmp_path):
    """Run the command on 12 questions. Return its exit status, its output and its answers."""

    def run(respond, *options):
        (tmp_path / "questions.txt").write_text("".join(f"Question {number}?\n" for number in range(12)))
        with chat_server(lambda request, _: respond(request["max_tokens"])) as url:
            status, out, _ = cli("vote", "questions.txt", "--url", url, "--model", "m", "--compare", "text", *options)
        lines = (tmp_path / "out/vote/answers.jsonl").read_text().splitlines()
        return status, out, [json.loads(line)["answer"] for line in lines]

    return run


def sample_of(response, max_tokens=1000):
    from allocenv.tools.voting.server import ChatSettings, ServerSampler

    with chat_server(lambda *_: response) as url, closing(ServerSampler(url, "", ChatSettings("m"), 10, 0)) as sampler:
        return sampler("1 + 1?", max_tokens)


@pytest.mark.parametrize(("reason", "is_cut"), [("stop", False), (None, False), ("repetition", True), ("error", True)])
def test_a_sample_that_the_server_has_ended_is_cut_off(reason, is_cut):
    """`FINISH_REASON_STRINGS` in vllm/v1/engine/__init__.py."""
    assert sample_of(completion(r"\boxed{2}", 10, reason)).cut == is_cut


@pytest.mark.parametrize(("reasoning", "is_cut"), [(400, False), (900, True), (5000, False)])
def test_reasoning_counts_if_only_the_total_has_it(reasoning, is_cut):
    """xAI's `total_tokens` is the sum of the prompt, the completion and the reasoning."""
    status, body = completion(r"\boxed{2}", 100)
    body["usage"] |= {"prompt_tokens": 20, "total_tokens": 120 + reasoning}

    sample = sample_of((status, body))

    assert (sample.tokens, sample.cut) == (100 + reasoning, is_cut)


def test_an_error_for_an_exhausted_limit_is_a_sample_that_costs_the_limit(vote):
    generated = []

    def respond(limit):
        generated.append(min(limit, 100))
        return LIMIT_REACHED if limit < 100 else completion(rf"\boxed{{{len(generated)}}}", 100)

    status, _, answers = vote(respond, "--tokens", 2090, "--max-tokens", 200)

    assert (status, sum(generated)) == (0, 2090)
    assert None not in answers


@pytest.mark.parametrize(("overload", "n_attempts"), [(FULL_CONTEXT, 1), ((429, {}), 4), ((503, {}), 4)])
def test_an_overload_lowers_the_concurrency_and_is_no_failure(vote, overload, n_attempts):
    """The client's own retries help with a rate limit, but would only fill a context again."""
    calls = itertools.count()
    all_sent = threading.Barrier(8, timeout=10)

    def respond(limit):
        if next(calls) >= 8 * n_attempts:
            return completion(r"\boxed{7}", 10)
        with suppress(threading.BrokenBarrierError):
            all_sent.wait()
        return overload

    status, out, answers = vote(respond, "--tokens", 10**6, "--max-samples", 1)

    assert (status, answers) == (0, 12 * ["7"])
    assert "lowered to 4" in out
    assert "8 request(s) failed" in out


def test_an_overload_of_a_single_request_is_a_failure():
    calls = itertools.count()

    def sample(text, max_tokens):
        next(calls)
        raise OverloadError("full")

    with pytest.raises(ConnectionError, match="3 requests failed"):
        allocenv.vote(list("abcdefghijkl"), sample, 1000, max_tokens=10, concurrency=8, compare="text")
    assert next(calls) <= 8 + 4 + 2 + 3 + 3


@pytest.mark.parametrize("status", [400, 500])
def test_a_run_that_ends_early_writes_its_answers(vote, status):
    calls = itertools.count()

    def respond(limit):
        return completion(r"\boxed{7}", 10) if next(calls) < 5 else (status, {"error": {"message": "no"}})

    exit_status, _, answers = vote(respond, "--tokens", 10**6, "--concurrency", 1)

    assert exit_status == 2
    assert answers == 5 * ["7"] + 7 * [None]
