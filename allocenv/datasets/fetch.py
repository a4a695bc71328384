"""Fetch a URL, retrying after transient errors.

We do not use pooch: it cannot read `file://` mirrors, ignores `Retry-After`, and retries even a 404.
"""

import time
import urllib.request
from collections.abc import Callable
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from http.client import HTTPException
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit

from allocenv.utils.errors import UserError
from allocenv.utils.limits import FILE_BYTES

MAX_ATTEMPTS = 3
TIMEOUT_SECONDS = 30.0
BLOCK_BYTES = 1 << 16

RECONNECT_WAIT_SECONDS = 1.0
DEFAULT_RETRY_AFTER_SECONDS = 10.0  # if a busy host does not say how long to wait
MAX_WAIT_SECONDS = 90.0  # if it asks for more, the user is told to come back later
TEMPORARY_STATUSES = (429, 500, 502, 503, 504)

#: Called with the number of bytes just received and the length of any upcoming wait, in seconds.
type ProgressCallback = Callable[[int, float], None]


class DownloadError(UserError):
    """One data set could not be downloaded. Others may still succeed."""


class HostError(DownloadError):
    """The host cannot be reached, or is rate-limiting requests. Other data sets would fail too."""


def fetch_url(url: str, on_progress: ProgressCallback) -> bytes:
    """Return the content at a URL.

    Raises:
        DownloadError: the file is not available, or the connection broke every time.
        HostError: the host cannot be reached, or is rate-limiting requests.
    """
    attempt = 1
    while True:  # `_retry_delay` raises an error after the last attempt
        try:
            return _fetch_once(url, on_progress)
        except (OSError, HTTPException) as error:
            wait_seconds = _retry_delay(url, error, is_last_attempt=attempt == MAX_ATTEMPTS)

        on_progress(0, wait_seconds)
        time.sleep(wait_seconds)
        attempt += 1


def _fetch_once(url: str, on_progress: ProgressCallback) -> bytes:
    request = urllib.request.Request(url, headers={"User-Agent": "allocenv"})
    opener = urllib.request.build_opener()  # `urlopen` would read the proxy variables only once per process

    content = bytearray()
    with opener.open(request, timeout=TIMEOUT_SECONDS) as response:
        expected_length = response.headers.get("Content-Length")
        while block := response.read(BLOCK_BYTES):
            content += block
            on_progress(len(block), 0.0)
            if len(content) > FILE_BYTES.maximum:
                raise DownloadError(f"{url}: more than {FILE_BYTES.maximum} bytes")

    if expected_length is not None and len(content) != int(expected_length):
        raise ConnectionError(f"the connection broke after {len(content)} of {expected_length} bytes")
    return bytes(content)


def _retry_delay(url: str, error: Exception, is_last_attempt: bool) -> float:
    """Return the seconds to wait before the next attempt. Raise DownloadError if there should be none."""
    host = urlsplit(url).netloc or "this machine"
    wait_seconds = RECONNECT_WAIT_SECONDS
    reason = str(error) or type(error).__name__

    if isinstance(error, HTTPError):
        reason = f"{error.code} {error.reason}"
        if error.code not in TEMPORARY_STATUSES:
            raise DownloadError(f"{url}: {reason}") from None

        wait_seconds = _retry_after(error)
        is_rate_limited = error.code == HTTPStatus.TOO_MANY_REQUESTS
        if wait_seconds > MAX_WAIT_SECONDS or (is_rate_limited and is_last_attempt):
            minutes = max(1, round(wait_seconds / 60))
            raise HostError(
                f"{host} is rate-limiting requests. Run the same command again in {minutes} min; "
                "it resumes where it stopped."
            ) from None

    elif isinstance(error, URLError):
        if url.startswith("file:"):
            raise DownloadError(f"{url}: {error.reason}") from None
        if is_last_attempt:
            raise HostError(
                f"{host} cannot be reached ({error.reason}). Specify a mirror with --base, or copy the data folder "
                "from another machine."
            ) from None

    if is_last_attempt:
        raise DownloadError(f"{url}: {reason}. Run the same command again.") from None
    return wait_seconds


def _retry_after(error: HTTPError) -> float:
    """Return the response's Retry-After delay in seconds. The header holds either a number or a date."""
    header = error.headers.get("Retry-After") or ""
    if header.isdecimal():
        return float(header)

    try:
        return max(0.0, parsedate_to_datetime(header).timestamp() - time.time())
    except TypeError, ValueError:
        return DEFAULT_RETRY_AFTER_SECONDS
