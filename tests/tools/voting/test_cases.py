"""`allocenv vote` against the servers and answers that users of other tools have reported (tests/data/cases/voting)."""

import itertools
import json
from pathlib import Path

import pytest

from tests.support.chat_server import chat_server, completion
from tests.support.paths import DATA

pytest.importorskip("openai")
pytest.importorskip("math_verify")


def read_lines(path):
    return [json.loads(line) for line in Path(path).read_text().splitlines()]


@pytest.fixture
def vote(cli, monkeypatch):
    """Vote on a case's questions with its `replies`; return the answers' rows and the refused requests."""
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")

    def call(name, finish_reason="stop"):
        file = DATA / "cases" / "voting" / f"{name}.jsonl"
        cases = {case["question"]: case for case in read_lines(file)}
        replies = {question: itertools.cycle(case["replies"]) for question, case in cases.items()}
        refused_requests = []

        def respond(request, authorization):
            question = request["messages"][-1]["content"]
            if (field := cases[question].get("refuse")) in request:
                refused_requests.append(request)
                return 400, {"error": {"message": f"This model takes max_completion_tokens, not {field}."}}

            assert request.get("max_tokens", request.get("max_completion_tokens")) == 20
            reply = next(replies[question])
            status, body = completion(None, 10, finish_reason)
            body["choices"][0]["message"] |= reply if isinstance(reply, dict) else {"content": reply}
            return status, body

        with chat_server(respond) as url:
            options = "--model m --tokens 1000 --max-tokens 20 --max-samples 7 --rule self_consistency --out out"
            status, out, err = cli("vote", file, "--url", url, *options.split())

        assert status == 0, out + err
        return read_lines("out/answers.jsonl"), refused_requests

    return call


@pytest.mark.slow
def test_spellings_of_one_value_vote_together(vote):
    rows, _ = vote("equal_fractions")

    assert [(row["answer"], row["votes"], row["correct"]) for row in rows] == [
        ("\\frac{3}{4}", 4, True),
        ("1200", 4, True),
    ]
    assert sum(sample["correct"] for sample in read_lines("out/samples.jsonl")) == 8


def test_an_answer_is_found_in_the_reasoning(vote):
    rows, _ = vote("answer_in_reasoning")

    assert [row["answer"] for row in rows] == ["144", "169"]
    assert all(sample["text"].startswith("Try") for sample in read_lines("out/samples.jsonl"))


def test_reasoning_that_was_cut_off_gives_no_answer(vote):
    rows, _ = vote("answer_in_reasoning", finish_reason="length")

    assert [row["answer"] for row in rows] == [None, None]


def test_the_token_limit_gets_the_name_that_the_server_asks_for(vote):
    rows, refused_requests = vote("no_max_tokens")

    assert [row["answer"] for row in rows] == ["63"]
    assert len(refused_requests) == 1
