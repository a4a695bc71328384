"""One line of a rollout log, and the validation of its fields."""

import json
from collections.abc import Mapping

from allocenv.problems.budget.readers.columns import LogHeader
from allocenv.problems.budget.readers.questions import QuestionFields, question_details
from allocenv.utils.errors import InputError

MAX_MAGNITUDE = 10**12  # the largest absolute value accepted in any field
MAX_NUMBER_LENGTH = 30  # characters
PASS_RATE_TOLERANCE = 0.005  # pass rates have at least two decimals
BOOLEANS = {"true": 1.0, "false": 0.0}
EMPTY_CELLS = ("", None)


class LogRecord:
    """A line of a log. Each method reads one field, and raises InputError if its value is invalid.

    Args:
        source: the file name, for error messages.
        line: the line number.
        cells: the line's values by column.
        header: the mapping from fields to columns.
    """

    def __init__(self, source: str, line: int, cells: Mapping[str, object], header: LogHeader) -> None:
        self.source = source
        self.line = line
        self.fields = {field: cells.get(column) for field, column in header.column_of.items()}
        self.details = question_details(cells, header.column_of.get("source"))
        self.cells = cells
        self._header = header

    def has_value(self, field: str) -> bool:
        """Return whether the line has this field, and its cell is not empty."""
        return self.fields.get(field) not in EMPTY_CELLS

    def error(self, field: str, value: object, expected: str) -> InputError:
        """Return an error about a field of this line."""
        return InputError(self.source, f"line {self.line}, field {field}", value, expected)

    def question(self) -> QuestionFields:
        """Return the line's question. Its name may be the whole text of the prompt, or its chat messages as JSON."""
        name = self.fields["prompt_id"]
        if type(name) is int:
            name = str(name)
        if isinstance(name, list) and name and all(isinstance(message, dict) for message in name):
            name = json.dumps(_without_nulls(name), ensure_ascii=False, sort_keys=True, default=str)
        if not isinstance(name, str) or not name:
            raise self.error("prompt_id", name, "text, or a list of chat messages")

        # JSON may hold half of a surrogate pair, which could not be written to any file.
        return QuestionFields(name.encode(errors="replace").decode(), self.details)

    def step(self) -> float:
        """Return the training step."""
        return self._number("step", -MAX_MAGNITUDE, MAX_MAGNITUDE)

    def count(self, field: str) -> int:
        """Return a field that is a non-negative integer."""
        number = self._number(field, 0, MAX_MAGNITUDE)
        if not number.is_integer():
            raise self.error(field, self.fields[field], f"a whole number from 0 to {MAX_MAGNITUDE}")
        return int(number)

    def n_correct(self, n_rollouts: int) -> float:
        """Return how many rollouts were correct, on a line that describes a whole group."""
        field = "correct" if "correct" in self.fields else "pass_rate"
        if n_rollouts == 0 and not self.has_value(field):
            return 0.0

        if field == "pass_rate":
            n_correct = n_rollouts * self._number(field, 0, 1)
            nearest = round(n_correct)
            return nearest if abs(n_correct - nearest) <= PASS_RATE_TOLERANCE * n_rollouts else n_correct

        text = str(self.fields[field]).lower()
        if n_rollouts == 1 and text in BOOLEANS:
            return BOOLEANS[text]
        return self._number(field, 0, n_rollouts, hint=" (the rollouts of this line)")

    def reward(self) -> float | None:
        """Return the reward on a line that describes one rollout, or None if it has none."""
        if self._header.reward_terms:
            return self._sum_of_terms()

        field = "reward" if "reward" in self.fields else "correct"
        reward = self._reward_in(field, self.fields[field])
        if field == "correct" and reward not in (None, 0, 1):
            expected = "true or false for one rollout, or a rollouts column with the group size"
            raise self.error(field, self.fields[field], expected)
        return reward

    def _sum_of_terms(self) -> float | None:
        """Return the sum of the reward functions that have scored this rollout, or None if none has."""
        terms = {column: self._reward_in(column, self.cells[column]) for column in self._header.reward_terms}
        rewards = {column: reward for column, reward in terms.items() if reward is not None}

        # The log holds neither the weights of the functions, nor which of them measure correctness.
        if len(rewards) > 1 and self._header.is_one_term_per_line:
            found = f"line {self.line} has several rewards: {', '.join(rewards)}"
            advice = "Name the one for correctness with --columns reward=NAME, or reward=A+B if each task has its own"
            raise InputError.saying(self.source, f"{found}. {advice}", field="reward")
        return sum(rewards.values()) if rewards else None

    def _reward_in(self, field: str, value: object) -> float | None:
        text = str(value).lower()
        if value in EMPTY_CELLS or text == "nan":
            return None
        if text in BOOLEANS:
            return BOOLEANS[text]
        return self._as_number(field, value, -MAX_MAGNITUDE, MAX_MAGNITUDE)

    def _number(self, field: str, minimum: int, maximum: int, hint: str = "") -> float:
        return self._as_number(field, self.fields[field], minimum, maximum, hint)

    def _as_number(self, field: str, value: object, minimum: int, maximum: int, hint: str = "") -> float:
        number = _parse_number(value)
        if number is None or not minimum <= number <= maximum:
            raise self.error(field, value, f"a number from {minimum} to {maximum}{hint}")
        return float(number)


def _parse_number(value: object) -> float | None:
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return value
    if not isinstance(value, str) or len(value) > MAX_NUMBER_LENGTH:
        return None

    try:
        return float(value)
    except ValueError:
        return None


def _without_nulls(value: object) -> object:
    """Return messages without their null fields. Parquet gives each message the fields of all others in its file."""
    if isinstance(value, list):
        return [_without_nulls(item) for item in value]
    if isinstance(value, dict):
        return {key: _without_nulls(item) for key, item in value.items() if item is not None}
    return value
