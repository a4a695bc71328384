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

    def call(name, finish_reason="stop", tokens=10, cut_tokens=20):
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
            is_cut = isinstance(reply, dict) and "cut" in reply
            reply = reply["cut"] if is_cut else reply
            status, body = completion(None, cut_tokens if is_cut else tokens, finish_reason)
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


@pytest.mark.parametrize("cut_tokens", [20, 15], ids=["our limit", "a lower limit of the gateway"])
def test_a_cut_sample_does_not_vote_even_if_the_gateway_reports_stop(vote, cut_tokens):
    rows, _ = vote("cut_but_stop", cut_tokens=cut_tokens)

    assert [(row["answer"], row["votes"]) for row in rows] == [("14", 2)]
    assert sum(sample["cut"] for sample in read_lines("out/samples.jsonl")) == 5


def test_a_sample_that_used_its_whole_limit_is_cut_whatever_its_text(vote):
    rows, _ = vote("answer_in_reasoning", tokens=20)

    assert [row["answer"] for row in rows] == [None, None]


@pytest.mark.slow
def test_tiny_numbers_are_different_answers(vote):
    rows, _ = vote("tiny_numbers")

    assert [(row["answer"], row["votes"], row["correct"]) for row in rows] == [
        ("\\frac{1}{2^{70}}", 5, True),
        ("1.6 \\times 10^{-19}", 5, True),
    ]


def test_the_token_limit_gets_the_name_that_the_server_asks_for(vote):
    rows, refused_requests = vote("no_max_tokens")

    assert [row["answer"] for row in rows] == ["63"]
    assert len(refused_requests) == 1
