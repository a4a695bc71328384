"""The formats of stored files, and the migrations that take an earlier one to the present one.

Migrations are applied while reading, after any checksum has been verified. A user's file is never rewritten for them.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from allocenv.utils.errors import InputError, UserError, one_line
from allocenv.utils.files.checksums import CHECKSUM, verify_checksum
from allocenv.utils.files.io import read_json_object

#: Takes the entries of a file in one format, and returns them in the next. It may change its argument.
type Migration = Callable[[dict[str, Any]], dict[str, Any]]


class NewerFormatError(UserError):
    """A later version of allocenv has written the file. This is no InputError, so nothing takes it for damage."""


class UnconvertibleError(Exception):
    """A migration cannot convert a file. The message says why, and what to do; `Format` adds the file's name."""


@dataclass(frozen=True)
class Format:
    """The history of one kind of stored file. To change the format, append a migration.

    Args:
        oldest: the number of the earliest format that can be read.
        migrations: a function for each step from there to the present format, in order.
        key: the entry that holds the number. A file without it has format 1.
        prefix: a text before the number, if the entry is a text; None if it is a number.
    """

    oldest: int = 1
    migrations: Sequence[Migration] = ()
    key: str = "format"
    prefix: str | None = None

    @property
    def number(self) -> int:
        """The number of the present format."""
        return self.oldest + len(self.migrations)

    @property
    def marker(self) -> dict[str, Any]:
        """The entry that a writer adds to a file. Format 1 needs none."""
        return {} if self.number == 1 else {self.key: self._spelling(self.number)}

    def upgraded(
        self, document: Mapping[str, Any], source: str, error_class: type[InputError] = InputError
    ) -> dict[str, Any]:
        """Return the entries of a file in the present format, without the marker.

        Args:
            document: the entries as they are stored.
            source: the name of the file, for errors.
            error_class: the subclass of InputError to raise.

        Raises:
            NewerFormatError: the format is newer than the present one.
            InputError: the marker is invalid, the format is older than any migration, or one cannot convert the file.
        """
        number = self.number_of(document, source, error_class)

        entries = {key: value for key, value in document.items() if key != self.key}
        for migration in self.migrations[number - self.oldest :]:
            try:
                entries = migration(entries)
            except UnconvertibleError as error:
                raise error_class.saying(source, str(error)) from None
        return entries

    def read(self, file: Path, editable: Collection[str] = ()) -> dict[str, Any]:
        """Return the `upgraded` entries of a JSON file. Raises InputError if it is missing or fails its checksum.

        Args:
            file: the file.
            editable: the entries that its checksum leaves out.
        """
        document = read_json_object(file)
        self.number_of(document, str(file))
        verify_checksum(document, str(file), editable)

        document.pop(CHECKSUM, None)
        return self.upgraded(document, str(file))

    def read_if_intact(self, file: Path) -> dict[str, Any]:
        """Return what `read` does, but no entries if the file is missing or damaged."""
        try:
            return self.read(file)
        except InputError:
            return {}

    def number_of(self, document: Mapping[str, Any], source: str, error_class: type[InputError] = InputError) -> int:
        """Return the format of a file, and raise as `upgraded` does. Call it first, since a checksum may change too."""
        stored = document.get(self.key, self._spelling(1))
        digits = str(stored).removeprefix(self.prefix or "")
        number = int(digits) if digits.isdecimal() and len(digits) < 9 else 0

        if stored != self._spelling(number) or number == 0 or (self.key not in document and self.oldest > 1):
            raise error_class(source, self.key, document.get(self.key), repr(self._spelling(self.number)))
        if number < self.oldest:
            expected = f"{self._spelling(self.oldest)!r} or later. Open it with the version of allocenv that wrote it"
            raise error_class(source, self.key, stored, expected)
        if number > self.number:
            raise NewerFormatError(
                f"{one_line(source)}: a newer version of allocenv has written this in format {number}, "
                f"and this one reads up to format {self.number}. Upgrade allocenv."
            )
        return number

    def _spelling(self, number: int) -> int | str:
        return number if self.prefix is None else f"{self.prefix}{number}"
