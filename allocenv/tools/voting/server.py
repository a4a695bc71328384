"""A sampler for any OpenAI-compatible server. It needs the official client, which the extra `openai` installs."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from urllib.parse import urlsplit

import openai
from openai.types.chat import ChatCompletion, ChatCompletionMessage, ChatCompletionMessageParam

from allocenv.tools.voting.answers import extract_answer
from allocenv.tools.voting.sampling import Sample
from allocenv.utils.errors import UserError

NO_KEY = "none"  # the client insists on a key, even for servers that have none
MIN_SECRET_LENGTH = 8  # a shorter key is a placeholder, and hiding it would garble ordinary words
HIDDEN_KEY = "[API key]"

# OpenAI's reasoning models accept only the new name of the token limit, which some other servers silently ignore.
OLD_LIMIT_FIELD = "max_tokens"
NEW_LIMIT_FIELD = "max_completion_tokens"
OPENAI_HOSTS = ("api.openai.com", ".openai.azure.com")

#: The fields into which the reasoning parsers of vLLM, SGLang and others move text.
REASONING_FIELDS = ("reasoning_content", "reasoning")
#: The reasons for which a server ends a response before the model has.
CUT_REASONS = ("length", "max_tokens", "content_filter", "abort")
#: These statuses concern one request. Any other error would probably occur for the next question too.
REJECTED_STATUSES = (HTTPStatus.BAD_REQUEST, HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.UNPROCESSABLE_ENTITY)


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
        self._client = openai.OpenAI(base_url=url, api_key=api_key or NO_KEY, timeout=timeout, max_retries=retries)

        self._host = urlsplit(url).hostname or ""
        self._limit_field = NEW_LIMIT_FIELD if self._host.endswith(OPENAI_HOSTS) else OLD_LIMIT_FIELD

    def __call__(self, text: str, max_tokens: int) -> Sample:
        """Return one sample.

        Raises:
            UserError: the server has rejected this request.
            ConnectionError: the server has failed every attempt, or its response is not a usable chat completion.
        """
        completion = self._request_in_dialect(text, max_tokens)

        # The client does not validate responses.
        tokens = getattr(getattr(completion, "usage", None), "completion_tokens", None)
        if not isinstance(tokens, int) or not completion.choices or completion.choices[0].message is None:
            raise ConnectionError(f"{self._host} sent no chat completion with `usage.completion_tokens`")

        choice = completion.choices[0]
        response = self._hide_key(_text_of(choice.message))
        answer = extract_answer(response, self.settings.answer_pattern)

        # Some gateways report `stop` for every response, and some have a lower token limit of their own.
        is_still_thinking = response.rfind("<think>") > response.rfind("</think>")
        is_cut = choice.finish_reason in CUT_REASONS or tokens >= max_tokens or is_still_thinking
        return Sample(answer, tokens, response, cut=is_cut)

    def close(self) -> None:
        """Close the connections."""
        self._client.close()

    def _request_in_dialect(self, text: str, max_tokens: int) -> ChatCompletion:
        """Send a request. If the server objects to the name of the token limit, use the other name from now on."""
        limit_field = self._limit_field
        try:
            return self._request(text, {limit_field: max_tokens})
        except UserError as error:
            if NEW_LIMIT_FIELD not in str(error):  # a server that does not know this name might ignore the limit
                raise

        other_field = NEW_LIMIT_FIELD if limit_field == OLD_LIMIT_FIELD else OLD_LIMIT_FIELD
        completion = self._request(text, {other_field: max_tokens})
        self._limit_field = other_field
        return completion

    def _request(self, text: str, token_limit: Mapping[str, int]) -> ChatCompletion:
        settings = self.settings
        messages: list[ChatCompletionMessageParam] = [{"role": "user", "content": text}]
        if settings.system_prompt is not None:
            messages.insert(0, {"role": "system", "content": settings.system_prompt})

        body = {**settings.extra_body, **token_limit}
        if settings.temperature is not None:
            body["temperature"] = settings.temperature

        # The original errors are not chained, because a traceback would show their messages with the key.
        try:
            return self._client.chat.completions.create(model=settings.model, messages=messages, extra_body=body)
        except openai.APIStatusError as error:
            error_class = UserError if error.status_code in REJECTED_STATUSES else ConnectionError
            raise error_class(self._hide_key(f"{self._host} answered {error.status_code}: {error.body}")) from None
        except (openai.OpenAIError, json.JSONDecodeError) as error:
            raise ConnectionError(self._hide_key(f"{self._host}: {error}")) from None

    def _hide_key(self, text: str) -> str:
        return text.replace(self._api_key, HIDDEN_KEY) if len(self._api_key) >= MIN_SECRET_LENGTH else text


def _text_of(message: ChatCompletionMessage) -> str:
    """Return a message's content, or its reasoning if the server has taken the whole response for that."""
    content: object = message.content
    if isinstance(content, list):  # parts, as in requests
        content = "".join(str(part.get("text", "")) for part in content if isinstance(part, dict))

    candidates = [content, *(getattr(message, name, None) for name in REASONING_FIELDS)]
    return next((text for text in candidates if isinstance(text, str) and text.strip()), "")
