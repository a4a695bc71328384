"""`allocenv vote`: answer questions with an OpenAI-compatible server, within a token budget."""

import json
import os
import re
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

import typer

from allocenv.utils.code.imports import require
from allocenv.utils.errors import UserError
from allocenv.utils.files.ownership import validate_not_input

#: Request fields that would break the budget or the vote.
RESERVED_FIELDS = ("max_tokens", "max_completion_tokens", "n", "best_of", "stream", "model", "messages")


def vote_command(
    questions: Annotated[
        Path,
        typer.Argument(
            help="JSON Lines or .csv with `question`, and optionally `id` and `answer`; or .txt, one per line."
        ),
    ],
    url: Annotated[str, typer.Option(help="The server's base URL, such as http://localhost:8000/v1.")],
    model: Annotated[str, typer.Option(help="The model's name on the server.")],
    tokens: Annotated[int, typer.Option(min=1, help="Generated tokens for all questions, including logged ones.")],
    max_tokens: Annotated[int, typer.Option(min=1, help="Token limit of one sample.")] = 4096,
    max_samples: Annotated[int, typer.Option(min=1, max=1000, help="Maximum samples per question.")] = 40,
    pattern: Annotated[
        str | None,
        typer.Option(
            help=r"Regular expression whose last match (or its first group) is the answer; default: \boxed{}."
        ),
    ] = None,
    system: Annotated[str | None, typer.Option(help="A system prompt.")] = None,
    temperature: Annotated[float | None, typer.Option(min=0, help="Default: the server's.")] = None,
    extra_body: Annotated[str, typer.Option(help='Further request fields as JSON, such as {"top_p": 0.95}.')] = "{}",
    rule: Annotated[
        str, typer.Option(help="index, self_consistency (equally many samples), adaptive_consistency, esc or ttspm.")
    ] = "index",
    compare: Annotated[
        str, typer.Option(help="math: 3/4 and 0.75 are the same answer; text: only equal strings are.")
    ] = "math",
    concurrency: Annotated[int, typer.Option(min=1, max=1000, help="Requests at a time.")] = 8,
    timeout: Annotated[float, typer.Option(min=0.001, help="Time limit of one request, in seconds.")] = 600.0,
    retries: Annotated[int, typer.Option(min=0, help="Further attempts after a time-out or a server error.")] = 3,
    out: Annotated[Path, typer.Option(help="Folder for answers.jsonl and the log, samples.jsonl.")] = Path("out/vote"),
) -> None:
    """Answer questions by voting among samples from an OpenAI-compatible server, within a token budget.

    The API key is read from OPENAI_API_KEY, and never written. Repeat the command to resume a run, or with a larger
    --tokens to extend it. The exit status is 1 if the requests for some questions have failed.
    """
    require("openai", extra="openai", purpose="`allocenv vote`")
    if compare == "math":
        require("math_verify", extra="openai", purpose="`allocenv vote --compare math`")

    from allocenv.tools.voting.command import LOG_FILE, VOTE_FILES, run_vote
    from allocenv.tools.voting.question_file import read_questions
    from allocenv.tools.voting.server import ChatSettings, ServerSampler
    from allocenv.tools.voting.vote import vote

    VOTE_FILES.validate_folder(out, inputs=[questions])
    validate_not_input([out / LOG_FILE], [questions], "--out")
    _validate_url(url)
    settings = ChatSettings(model, system, temperature, _parse_pattern(pattern), _parse_extra_body(extra_body))
    question_list = read_questions(questions)

    api_key = os.environ.get("OPENAI_API_KEY", "").strip()
    with closing(ServerSampler(url, api_key, settings, timeout, retries)) as sampler:
        start = partial(
            vote,
            question_list,
            sampler,
            max_tokens=max_tokens,
            max_samples=max_samples,
            concurrency=concurrency,
            rule=rule,
            compare=compare,
            retries=0,  # the client retries, since it knows which errors are temporary
            model=model,
            settings=settings.describe(),
        )
        result = run_vote(start, tokens, out)

    if result.failures:
        raise typer.Exit(1)


def _validate_url(url: str) -> None:
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:  # a port that is no number, or an unclosed bracket
        is_valid = False

    if not is_valid or not url.isprintable():
        raise UserError(f"--url: expected an address such as http://localhost:8000/v1, got {url!r}.")


def _parse_pattern(pattern: str | None) -> re.Pattern[str] | None:
    try:
        return None if pattern is None else re.compile(pattern)
    except re.error as error:
        raise UserError(f"--pattern: expected a regular expression, got {pattern!r} ({error}).") from None


def _parse_extra_body(text: str) -> dict[str, object]:
    try:
        fields = json.loads(text)
    except ValueError as error:
        raise UserError(f"--extra-body: expected a JSON object ({error}).") from None

    if not isinstance(fields, dict):
        raise UserError(f"--extra-body: expected a JSON object, got a {type(fields).__name__}.")
    for name in RESERVED_FIELDS:
        if name in fields:
            raise UserError(f"--extra-body: `{name}` cannot be set, because the command controls it. Leave it out.")
    return fields
