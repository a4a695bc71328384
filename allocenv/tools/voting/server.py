"""A sampler for any OpenAI-compatible server. It needs the official client, which the extra `openai` installs."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

import openai
from openai.types.chat import ChatCompletionMessageParam

from allocenv.tools.voting.answers import extract_answer
from allocenv.tools.voting.responses import CONTEXT_IS_FULL, Outcome, Response, classify
from allocenv.tools.voting.sampling import OverloadError, Sample
from allocenv.utils.errors import UserError

NO_KEY = "none"  # the client insists on a key, even for servers that have none
MIN_SECRET_LENGTH = 8  # a shorter key is a placeholder, and hiding it would garble ordinary words
HIDDEN_KEY = "[API key]"

# OpenAI's reasoning models accept only the new name of the token limit, which some other servers silently ignore.
OLD_LIMIT_FIELD = "max_tokens"
NEW_LIMIT_FIELD = "max_completion_tokens"
OPENAI_HOSTS = ("api.openai.com", ".openai.azure.com")

_ERRORS = {Outcome.OVERLOADED: OverloadError, Outcome.REJECTED: UserError, Outcome.FAILED: ConnectionError}


@dataclass(frozen=True)
class ChatSettings:
    """Everything that determines the distribution of a question's samples."""

    model: str
    system_prompt: str | None = None
    temperature: float | None = None  # None: the server's default
    answer_pattern: re.Pattern[str] | None = None  # see `extract_answer`
    extra_body: Mapping[str, object] = field(default_factory=dict)  # further fields of each request

    def describe(self) -> str:
        """Return a text that is equal for equal settings."""
        pattern = None if self.answer_pattern is None else self.answer_pattern.pattern
        return json.dumps([self.system_prompt, self.temperature, pattern, self.extra_body], sort_keys=True)


class ServerSampler:
    """A `Sampler` that requests chat completions.

    The client retries time-outs, lost connections, rate limits and server errors, and respects `Retry-After`.

    Args:
        url: the base URL, such as `http://localhost:8000/v1`.
        api_key: the key, or an empty string. It is removed from all responses and error messages.
        settings: the model and its sampling settings.
        timeout: the time limit of one attempt, in seconds.
        retries: the number of further attempts.
    """

    def __init__(self, url: str, api_key: str, settings: ChatSettings, timeout: float, retries: int) -> None:
        self.settings = settings
        self._api_key = api_key
        self._client = openai.OpenAI(
            base_url=url,
            api_key=api_key or NO_KEY,
            timeout=timeout,
            max_retries=retries,
            http_client=openai.DefaultHttpxClient(event_hooks={"response": [_skip_retries_of_full_context]}),
        )

        self._host = urlsplit(url).hostname or ""
        self._limit_field = NEW_LIMIT_FIELD if self._host.endswith(OPENAI_HOSTS) else OLD_LIMIT_FIELD

    def __call__(self, text: str, max_tokens: int) -> Sample:
        """Return one sample.

        Raises:
            UserError: the server has rejected this request.
            OverloadError: the server has too many requests.
            ConnectionError: the server has failed every attempt, or its response is not a usable chat completion.
        """
        response = self._request_in_dialect(text, max_tokens)
        if response.outcome in _ERRORS:
            raise _ERRORS[response.outcome](self._hide_key(f"{self._host} {response.text}"))

        sample_text = self._hide_key(response.text)
        answer = extract_answer(sample_text, self.settings.answer_pattern)
        return Sample(answer, response.tokens, sample_text, cut=response.outcome is Outcome.CUT_OFF)

    def close(self) -> None:
        """Close the connections."""
        self._client.close()

    def _request_in_dialect(self, text: str, max_tokens: int) -> Response:
        """Send a request. If the server objects to the name of the token limit, use the other name from now on."""
        limit_field = self._limit_field
        response = self._request(text, limit_field, max_tokens)
        if response.outcome is not Outcome.REJECTED or NEW_LIMIT_FIELD not in response.text:
            return response  # a server that does not know the other name might ignore the limit

        other_field = NEW_LIMIT_FIELD if limit_field == OLD_LIMIT_FIELD else OLD_LIMIT_FIELD
        response = self._request(text, other_field, max_tokens)
        if response.outcome not in _ERRORS:
            self._limit_field = other_field
        return response

    def _request(self, text: str, limit_field: str, max_tokens: int) -> Response:
        settings = self.settings
        messages: list[ChatCompletionMessageParam] = [{"role": "user", "content": text}]
        if settings.system_prompt is not None:
            messages.insert(0, {"role": "system", "content": settings.system_prompt})

        body = {**settings.extra_body, limit_field: max_tokens}
        if settings.temperature is not None:
            body["temperature"] = settings.temperature

        try:
            completion = self._client.chat.completions.create(model=settings.model, messages=messages, extra_body=body)
        except openai.APIStatusError as error:
            return classify(error, max_tokens)
        except (openai.OpenAIError, json.JSONDecodeError) as error:
            # It is not chained, because a traceback would show its message with the key.
            raise ConnectionError(self._hide_key(f"{self._host}: {error}")) from None
        return classify(completion, max_tokens)

    def _hide_key(self, text: str) -> str:
        return text.replace(self._api_key, HIDDEN_KEY) if len(self._api_key) >= MIN_SECRET_LENGTH else text


def _skip_retries_of_full_context(response: Any) -> None:
    """Keep the client from repeating a request at the same concurrency, which would waste its tokens again."""
    if response.is_server_error and CONTEXT_IS_FULL.encode() in response.read():
        response.headers["x-should-retry"] = "false"
