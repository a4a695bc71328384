"""Whether two answers are spellings of one value, such as 3/4 and 0.75, by Math-Verify (Kydlíček, 2025).

A model's text is untrusted, and evaluating `9^{9^{9^9}}` never ends. Math-Verify's own time limit is a signal, which
only works in the main thread. So it runs in a process of its own, which is killed if it takes too long.
"""

import json
import re
import subprocess
import sys
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from threading import Lock, Timer

from allocenv.tools.voting.answers import choice_of, without_punctuation

COMPARISON_SECONDS = 5.0
MAX_ANSWER_LENGTH = 500  # longer answers are compared as text
PROBE = "0.5"  # an answer that cannot be compared with this in time is compared with nothing else

_WHOLE_NUMBER = re.compile(r"0|-?[1-9][0-9]*")
_WORD = re.compile(r"(?<![\\a-z])[a-z]{2,}")  # but no LaTeX command
# Times, dates and lists of numbers, which would be read as divisions, differences and sums.
_NOT_ARITHMETIC = re.compile(r"\d:\d|\d \d|\d([-/])\d+\1\d")


class AnswerComparer:
    """Compares answers, from any thread. Close it to end its process, which starts with the first hard comparison.

    Args:
        as_math: whether to compare values. If False, answers are equal only if they are the same text.

    Attributes:
        lacks_library: whether a comparison needed Math-Verify, which is not installed.
        n_timeouts: the number of comparisons that were given up. Their answers count as different.
    """

    def __init__(self, as_math: bool = True) -> None:
        self.as_math = as_math
        self.lacks_library = False
        self.n_timeouts = 0

        self._verdicts: dict[tuple[str, str], bool | None] = {}  # None: given up
        self._process: subprocess.Popen[str] | None = None
        self._lock = Lock()

    def are_equal(self, first: str, second: str) -> bool:
        """Return whether two answers are the same text, or are known to have the same value."""
        if first == second:
            return True
        if not self.as_math or max(len(first), len(second)) > MAX_ANSWER_LENGTH:
            return False

        first = without_punctuation(first)
        second = without_punctuation(second)
        if first == second:
            return True
        if choice_of(first) or choice_of(second):
            return (choice_of(first) or first) == (choice_of(second) or second)
        if not _may_have_same_value(first, second):
            return False

        with self._lock:
            if self._process is None and find_spec("math_verify") is None:
                self.lacks_library = True
                return False
            if self._verdict(first, PROBE) is None or self._verdict(second, PROBE) is None:
                return False
            return bool(self._verdict(min(first, second), max(first, second)))

    def close(self) -> None:
        """End the process. A later comparison starts another."""
        if self._process is not None:
            self._process.kill()
            with suppress(OSError):  # a request may be left in the pipe
                self._process.communicate()
            self._process = None

    def _verdict(self, first: str, second: str) -> bool | None:
        if (first, second) not in self._verdicts:
            self._verdicts[first, second] = self._ask(first, second)
        return self._verdicts[first, second]

    def _ask(self, first: str, second: str) -> bool | None:
        process = self._process = self._process or _start_worker()
        assert process.stdin is not None
        assert process.stdout is not None

        timer = Timer(COMPARISON_SECONDS, process.kill)
        timer.start()
        reply = ""
        with suppress(OSError):  # a broken pipe, which Windows reports as an invalid argument
            print(json.dumps([first, second]), file=process.stdin, flush=True)
            reply = process.stdout.readline()
        timer.cancel()

        if reply:
            return bool(json.loads(reply))
        self.n_timeouts += 1
        self.close()
        return None


def _may_have_same_value(first: str, second: str) -> bool:
    """Return whether two different texts are a case for Math-Verify."""
    if _WHOLE_NUMBER.fullmatch(first) and _WHOLE_NUMBER.fullmatch(second):
        return False
    if any(_NOT_ARITHMETIC.search(answer) for answer in (first, second)):
        return False

    if first.count("'") != second.count("'"):  # Math-Verify drops primes
        return False

    # As products of their letters, `listen` and `silent` would be equal.
    first_words = _WORD.findall(first.lower())
    second_words = _WORD.findall(second.lower())
    return not (first_words and second_words and first_words != second_words)


def _start_worker() -> subprocess.Popen[str]:
    """Start the process, and wait until it is ready. In a session of its own, Ctrl-C does not reach it."""
    command = [sys.executable, str(Path(__file__).with_name("math_worker.py"))]
    process = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
    )

    assert process.stdout is not None
    if not process.stdout.readline():
        process.communicate()
        raise RuntimeError("Math-Verify could not be started; its traceback is above.")
    return process
