"""The log of `allocenv.vote`: one line of JSON per sample, which is on disk before the sample is used."""

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Lock

from filelock import FileLock, Timeout

from allocenv.problems.voting.readers.records import parse_samples
from allocenv.tools.voting.sampling import Question, Sample
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.io import append, writing
from allocenv.utils.files.records import read_json_lines, to_tables
from allocenv.utils.hashing import checksum


class SampleLog:
    """A file that samples are appended to, from any thread.

    Args:
        path: the file, which need not exist.
        model: the model's name, which each line records.
        settings: a description of everything else that determines the samples. Only its hash is written.
    """

    def __init__(self, path: Path, model: str, settings: str) -> None:
        self.path = path
        self.model = model
        self.settings = settings
        self._write_lock = Lock()

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other processes from using the log. Raises UserError if one already does."""
        lock = FileLock(self.path.with_name(f".{self.path.name}.lock"))
        with writing(self.path):
            self.path.parent.mkdir(parents=True, exist_ok=True)
            try:
                lock.acquire(timeout=0)
            except Timeout:
                message = f"{self.path}: another run is writing to this log. Wait for it, or use another."
                raise UserError(message) from None

        try:
            yield
        finally:
            lock.release()

    def resume(self, questions: Sequence[Question]) -> dict[str, list[Sample]]:
        """Return the logged samples by question id, and prepare the file for appending.

        Raises:
            InputError: a line is damaged, or was written for another question text, model or settings.
        """
        source = str(self.path)
        content = self.path.read_bytes() if self.path.exists() else b""
        questions_by_id = {question.id: question for question in questions}

        fields_by_line = dict(read_json_lines(source, content, may_be_unfinished=True))
        tables = to_tables(source, fields_by_line.items(), fields=())
        records = {record.line: record for table in tables for record in parse_samples(table)}

        samples: dict[str, list[Sample]] = {}
        for line, fields in fields_by_line.items():
            record = records[line]
            if record.question in questions_by_id:
                self._validate_origin(line, fields, questions_by_id[record.question])

            text = None if fields.get("text") is None else str(fields["text"])
            sample = Sample(record.answer, record.tokens, text, bool(fields.get("cut")), record.score)
            samples.setdefault(record.question, []).append(sample)

        self._end_last_line(content, is_complete=max(records, default=0) > content.count(b"\n"))
        return samples

    def append(self, question: Question, sample: Sample, is_correct: bool | None) -> None:
        """Write a sample through to the disk. Raises WriteError, and then leaves no part of its line."""
        fields = {
            "question": question.id,
            "answer": sample.answer,
            "tokens": sample.tokens,
            "cut": sample.cut,
            "correct": is_correct,
            "score": sample.score,
            "model": self.model,
            "request": self._request_hash(question),
            "text": sample.text,
        }
        self._write(json.dumps(fields) + "\n")

    def _write(self, text: str) -> None:
        with self._write_lock:
            append(self.path, text)

    def _request_hash(self, question: Question) -> str:
        return checksum(json.dumps([question.text, self.settings]))

    def _validate_origin(self, line: int, fields: Mapping[str, object], question: Question) -> None:
        source = str(self.path)
        if fields.get("model", self.model) != self.model:
            raise InputError(source, f"line {line}, model", fields["model"], f"{self.model!r}: use a new log for it")

        request_hash = self._request_hash(question)
        if fields.get("request", request_hash) != request_hash:
            expected = (
                f"the same text and settings for question {question.id} as before: restore them, or use a new log"
            )
            raise InputError(source, f"line {line}, request", fields["request"], expected)

    def _end_last_line(self, content: bytes, is_complete: bool) -> None:
        """Remove a line that a killed run has left unfinished. One that lacks only its line break gets it."""
        end_of_lines = content.rfind(b"\n") + 1
        if is_complete:
            self._write("\n")
        elif end_of_lines < len(content):
            os.truncate(self.path, end_of_lines)
