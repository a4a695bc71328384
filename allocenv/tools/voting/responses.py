"""What the response of an OpenAI-compatible server means, and how many tokens it has cost."""

from enum import Enum, auto
from http import HTTPStatus
from typing import NamedTuple

from openai import APIStatusError
from openai.types.chat import ChatCompletion, ChatCompletionMessage

#: The fields into which the reasoning parsers of vLLM, SGLang and others move text.
REASONING_FIELDS = ("reasoning_content", "reasoning")
#: The reasons for which a server ends a response before the model has.
CUT_REASONS = (
    *("length", "content_filter", "max_tokens"),  # OpenAI, and gateways to other models
    *("abort", "error", "repetition"),  # vLLM
    *("aborted", "insufficient_system_resource"),  # DeepSeek
    "model_length",  # Mistral
)

#: These statuses concern one request. Any other error would probably occur for the next question too.
REJECTED_STATUSES = (HTTPStatus.BAD_REQUEST, HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.UNPROCESSABLE_ENTITY)
OVERLOADED_STATUSES = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)

#: llama.cpp fails all running requests with this message when together they fill the context that its slots share.
CONTEXT_IS_FULL = "Context size has been exceeded"
#: OpenAI's reasoning models send this with the status 400 if they use up the token limit before they answer.
LIMIT_IS_REACHED = "Could not finish the message because max_tokens"


class Outcome(Enum):
    """The kinds of response."""

    FINISHED = auto()
    CUT_OFF = auto()  # a sample that costs tokens, but does not vote
    OVERLOADED = auto()  # fewer requests at a time may succeed
    REJECTED = auto()  # this request is at fault
    FAILED = auto()  # the server is at fault


class Response(NamedTuple):
    """The meaning of one response."""

    outcome: Outcome
    text: str  # the model's text, or else what has gone wrong, worded to follow the server's name
    tokens: int = 0  # generated ones, including reasoning; 0 if the server does not report them


def classify(response: ChatCompletion | APIStatusError, max_tokens: int) -> Response:
    """Return the meaning of the response to a request with this token limit."""
    if isinstance(response, APIStatusError):
        return _classify_error(response, max_tokens)

    # The client does not validate responses.
    usage = getattr(response, "usage", None)
    visible, total, prompt = (getattr(usage, f"{kind}_tokens", None) for kind in ("completion", "total", "prompt"))
    if not isinstance(visible, int) or not response.choices or response.choices[0].message is None:
        return Response(Outcome.FAILED, "sent no chat completion with `usage.completion_tokens`")

    # xAI and some gateways count reasoning only in the total.
    tokens = max(visible, total - prompt) if isinstance(total, int) and isinstance(prompt, int) else visible
    choice = response.choices[0]
    text = _text_of(choice.message)

    # Some gateways report `stop` for every response, and some have a lower token limit of their own. More `tokens`
    # than the limit are no sign of a cut, since they show that it does not apply to the reasoning.
    has_used_limit = visible >= max_tokens or tokens == max_tokens
    is_still_thinking = text.rfind("<think>") > text.rfind("</think>")
    is_cut = str(choice.finish_reason).lower() in CUT_REASONS or has_used_limit or is_still_thinking
    return Response(Outcome.CUT_OFF if is_cut else Outcome.FINISHED, text, tokens)


def _classify_error(error: APIStatusError, max_tokens: int) -> Response:
    text = f"answered {error.status_code}: {error.body}"
    if LIMIT_IS_REACHED in text:
        return Response(Outcome.CUT_OFF, "", max_tokens)
    if CONTEXT_IS_FULL in text or error.status_code in OVERLOADED_STATUSES:
        return Response(Outcome.OVERLOADED, text)
    return Response(Outcome.REJECTED if error.status_code in REJECTED_STATUSES else Outcome.FAILED, text)


def _text_of(message: ChatCompletionMessage) -> str:
    """Return a message's content, or its reasoning if the server has taken the whole response for that."""
    content: object = message.content
    if isinstance(content, list):  # parts, as in requests
        content = "".join(str(part.get("text", "")) for part in content if isinstance(part, dict))

    candidates = [content, *(getattr(message, name, None) for name in REASONING_FIELDS)]
    return next((text for text in candidates if isinstance(text, str) and text.strip()), "")
