"""Compiled parser for text traces with one request per line.

Throughout this module, `text` is a byte array that ends with a newline, and a field is the slice `text[begin:end]`.
"""

from typing import NamedTuple

from allocenv.core import Array, LongArray
from allocenv.jit import by_address, inlined, kernel

# Characters
TAB = ord("\t")
NEWLINE = ord("\n")
CARRIAGE_RETURN = ord("\r")
SPACE = ord(" ")  # as a separator: any run of spaces and tabs
QUOTE = ord('"')
HASH = ord("#")
SLASH = ord("/")
EXCLAMATION_MARK = ord("!")
QUESTION_MARK = ord("?")
APOSTROPHE = ord("'")
PLUS = ord("+")
COMMA = ord(",")
MINUS = ord("-")
POINT = ord(".")
COLON = ord(":")
ZERO = ord("0")
NINE = ord("9")
LETTER_A = ord("a")
LETTER_E = ord("e")
LETTER_F = ord("f")
LETTER_P = ord("p")
LETTER_X = ord("x")
LETTER_Z = ord("z")
CAPITAL_A = ord("A")
CAPITAL_N = ord("N")
CAPITAL_Z = ord("Z")
LOWER_CASE_BIT = 32
MAX_ASCII = 127

# Column types. A COUNT is a number of bytes or sectors. The three dates differ in the order of year, month and day.
SKIP, NUMBER, COUNT, VOLUME, OPERATION, FILTER, TIME_OF_DAY, DATE_YMD, DATE_DMY, DATE_MDY = range(10)

# Operation values other than READ and WRITE
OTHER_OPERATION = -1  # such as a flush or a discard
UNKNOWN_OPERATION = -2

# The status of a line or a field. MISSING_FIELD and all later values are errors.
OK, EMPTY_LINE, NOT_A_REQUEST = range(3)
MISSING_FIELD, EXTRA_FIELD, NOT_A_NUMBER, TOO_LARGE, AMBIGUOUS, NOT_AN_OPERATION, NOT_A_TIME, NOT_A_DATE = range(3, 11)
ERROR_CELL = 11

# Indices into an error record, the integer array that describes an invalid line
ERROR_LINE, ERROR_STATUS, ERROR_COLUMN, ERROR_BEGIN, ERROR_END = range(5)
ERROR_RECORD_SIZE = 5

# Indices into the parts of a date. The first three parts are the year, month and day, in file order.
HOUR, MINUTE, SECOND, NANOSECOND = range(3, 7)
DATE_PARTS = 7
NANOSECOND_DIGITS = 9
DAYS_BEFORE_1970 = 719_469  # the offset that makes `_days_since_1970` return 0 for 1 January 1970

MAX_INT64_TENTH, MAX_INT64_LAST_DIGIT = divmod(2**63 - 1, 10)
MAX_INT64_SIXTEENTH = (2**63 - 1) // 16
MAX_SAFE_DIGITS = 18  # so many digits cannot overflow
MAX_EXPONENT_DIGITS = 3
GROUP_DIGITS = 3  # between two thousands separators
MAX_CODE_BYTES = 8
NOT_AVAILABLE_BYTES = len("#N/A")

# Volume names are hashed with FNV (Fowler, Noll and Vo).
FNV_SEED = 1469598103934665603
FNV_PRIME = 1099511628211
UNIT_SEPARATOR = 31  # hashed after each name


@by_address
class LineFormat(NamedTuple):
    """The format of a line with K columns and C operation codes, in the form that kernels take."""

    column_types: LongArray  # [K]  SKIP, NUMBER and so on
    decimal_shifts: LongArray  # [K]  a NUMBER is multiplied by 10**shift and truncated to an integer
    output_rows: LongArray  # [K]  the row of `values` that receives the column
    n_required: int  # the number of columns up to and including the last one that is read
    separator: int  # an ASCII code
    reject_extra_fields: bool
    n_expected_words: int  # words per line, used to detect process names that contain spaces; 0 disables this
    operation_codes: LongArray  # [C]  the known codes, packed by `pack_code`
    operations: LongArray  # [C + 1]  the operation for each code, followed by the default for unknown codes
    required_value: Array  # the bytes that the FILTER column of a request holds
    decimal_sign: int  # an ASCII code; 0 if it is unknown
    thousands_sign: int  # likewise
    flush_column: int  # a line with 0 in this column is not a request; -1 for none


def pack_code(code: str) -> int:
    """Pack the first 8 bytes of an operation code, such as `Read`, into an integer, ignoring case."""
    lower_case = bytes(byte | LOWER_CASE_BIT for byte in code.encode()[:MAX_CODE_BYTES])
    return int.from_bytes(lower_case, "big")


@kernel
def parse_lines(
    text: Array,
    first_line: int,
    line_format: LineFormat,
    skip_bad: bool,
    values: LongArray,
    line_numbers: LongArray,
    error_record: LongArray,
    date_parts: LongArray,
) -> tuple[int, int, int]:
    """Parse lines until the text ends, the output is full or, unless `skip_bad` is set, a line is invalid.

    Args:
        text: a block of whole lines.
        first_line: the line number at which the block starts.
        line_format: the format of each line.
        skip_bad: whether to continue after an invalid line.
        values: output for the fields of up to T requests, [n_roles, T]. Volumes are stored as hashes.
        line_numbers: output for the line number of each request, [T].
        error_record: output that describes the first invalid line, [ERROR_RECORD_SIZE].
        date_parts: scratch space, [DATE_PARTS].

    Returns:
        The number of requests, of non-requests (comments and operations other than reads and writes), and of invalid
        lines. Empty lines are not counted.
    """
    n_requests = 0
    n_non_requests = 0
    n_invalid = 0

    line = first_line
    position = 0
    while position < len(text) and n_requests < len(line_numbers):
        status, column, begin, end = _parse_line(text, position, line_format, values, n_requests, date_parts)

        if status == OK:
            line_numbers[n_requests] = line
            n_requests += 1
        elif status == NOT_A_REQUEST:
            n_non_requests += 1
        elif status != EMPTY_LINE:
            n_invalid += 1
            if n_invalid == 1:
                error_record[ERROR_LINE] = line
                error_record[ERROR_STATUS] = status
                error_record[ERROR_COLUMN] = column
                error_record[ERROR_BEGIN] = begin
                error_record[ERROR_END] = end
            if not skip_bad:
                break

        position = _end_of_line(text, end) + 1
        line += 1
    return n_requests, n_non_requests, n_invalid


@kernel
def _parse_line(
    text: Array, position: int, line_format: LineFormat, values: LongArray, request: int, date_parts: LongArray
) -> tuple[int, int, int, int]:
    """Parse the line at `position` into `values[:, request]`.

    Returns:
        The line's status, followed by the column, start and end of the last field examined.
    """
    (
        column_types,
        decimal_shifts,
        output_rows,
        n_required,
        separator,
        reject_extra_fields,
        n_expected_words,
        operation_codes,
        operations,
        required_value,
        decimal_sign,
        thousands_sign,
        flush_column,
    ) = line_format

    # Skip empty lines and comments.
    begin, end, _ = _next_field(text, position, separator)
    if begin == end and _is_empty_row(text, position, separator):
        return EMPTY_LINE, 0, begin, end
    if text[begin] == HASH and not _is_error_cell(text, begin, end):
        return NOT_A_REQUEST, 0, begin, end

    n_extra_words = _count_words(text, position) - n_expected_words if n_expected_words > 0 else 0
    if n_extra_words > 0:
        n_extra_words = _count_fields(text, position) - n_expected_words  # slower, but it respects quotes

    volume_hash = FNV_SEED
    has_more_fields = True
    deferred_error = (OK, 0, begin, end)

    for column in range(len(column_types)):
        # Find the column's field. The line may end early if the remaining columns are optional.
        begin, end, position = _next_field(text, position, separator)
        if not has_more_fields or (separator == SPACE and begin == end):
            if deferred_error[0] != OK:
                return deferred_error
            status = MISSING_FIELD if column < n_required else OK
            return status, column, begin, end
        if separator != SPACE:
            has_more_fields = text[position] == separator
            position += has_more_fields

        column_type = column_types[column]
        if column_type == SKIP:
            # Extra words belong to a name that contains spaces, such as a process name.
            while n_extra_words > 0 and not _is_digit(text[begin]):
                _, _, position = _next_field(text, position, separator)
                n_extra_words -= 1
            continue

        if text[begin] == HASH and _is_error_cell(text, begin, end):
            return ERROR_CELL, column, begin, end

        if column_type == FILTER:
            if not _equals(text, begin, end, required_value):
                return NOT_A_REQUEST, column, begin, end
            continue

        # Parse the field according to its type, and store the value.
        if column_type in (NUMBER, COUNT):
            if end > begin and text[end - 1] == COLON:  # as after the times of the kernel's tracers
                end -= 1
            shift = decimal_shifts[column]
            value, status = parse_number(text, begin, end, shift, column_type == COUNT, decimal_sign, thousands_sign)
            if column == flush_column and status == OK and value == 0:
                return NOT_A_REQUEST, column, begin, end

            # In the place of an offset, other events have nothing or 2**64 - 1. Their operation may yet follow.
            if status != OK and (status == TOO_LARGE or begin == end):
                if deferred_error[0] == OK:
                    deferred_error = (status, column, begin, end)
                continue
        elif column_type == OPERATION:
            value, status = _parse_operation(text, begin, end, operation_codes, operations)
        elif column_type == VOLUME:
            volume_hash = _extend_hash(volume_hash, text, begin, end)
            value = volume_hash
            status = OK
        elif column_type == TIME_OF_DAY:
            value, status = parse_time_of_day(text, begin, end, date_parts)
        else:
            value, status = parse_date(text, begin, end, column_type, date_parts)

        if status != OK:
            return status, column, begin, end
        values[output_rows[column], request] = value

    if deferred_error[0] != OK:
        return deferred_error
    if reject_extra_fields and has_more_fields and separator != SPACE and not _is_empty_row(text, position, separator):
        return EXTRA_FIELD, len(column_types), position, _end_of_line(text, position)
    return OK, len(column_types), begin, end


# Splitting a line


@inlined
def _next_field(text: Array, position: int, separator: int) -> tuple[int, int, int]:
    """Return the start and end of the field at `position`, stripped of spaces and quotes, and the position after it."""
    while text[position] == SPACE or text[position] == CARRIAGE_RETURN or text[position] == TAB != separator:
        position += 1
    begin = position

    if text[begin] == QUOTE:
        closing_quote, after_field = _find_closing_quote(text, begin, separator)
        if closing_quote > begin:
            return begin + 1, closing_quote, after_field

    if separator == SPACE:
        while text[position] > SPACE:
            position += 1
        return begin, position, position

    while text[position] != separator and text[position] != NEWLINE:
        position += 1
    end = position
    while end > begin and text[end - 1] <= SPACE:
        end -= 1
    return begin, end, position


@kernel
def _find_closing_quote(text: Array, begin: int, separator: int) -> tuple[int, int]:
    """Return the position of the quote that ends the field at `begin`, and the position after the field.

    As in RFC 4180, a quote within the field is doubled. Both positions are `begin` if the field is not well quoted.
    """
    quote = begin + 1
    while text[quote] != QUOTE or text[quote + 1] == QUOTE:
        if text[quote] == NEWLINE:
            return begin, begin
        quote += 2 if text[quote] == QUOTE else 1

    position = quote + 1
    if separator == SPACE:
        return (quote, position) if text[position] <= SPACE else (begin, begin)

    while text[position] <= SPACE and text[position] != NEWLINE and text[position] != separator:
        position += 1
    ends_field = text[position] == separator or text[position] == NEWLINE
    return (quote, position) if ends_field else (begin, begin)


@kernel
def _is_empty_row(text: Array, position: int, separator: int) -> bool:
    while text[position] in (SPACE, TAB, CARRIAGE_RETURN, QUOTE) or text[position] == separator:
        position += 1
    return bool(text[position] == NEWLINE)


@kernel
def _is_error_cell(text: Array, begin: int, end: int) -> bool:
    """Return whether a field that begins with # is a spreadsheet's error, such as #N/A, #NV, #DIV/0! or #NAME?."""
    for position in range(begin + 1, end):
        character = text[position]
        if not (CAPITAL_A <= character <= CAPITAL_Z or character in (SLASH, ZERO, EXCLAMATION_MARK, QUESTION_MARK)):
            return False

    is_not_available = text[begin + 1] == CAPITAL_N and end - begin <= NOT_AVAILABLE_BYTES
    return end - begin > 2 and (is_not_available or text[end - 1] in (EXCLAMATION_MARK, QUESTION_MARK))


@kernel
def _end_of_line(text: Array, position: int) -> int:
    while text[position] != NEWLINE:
        position += 1
    return position


@kernel
def _count_words(text: Array, position: int) -> int:
    n_expected_words = 0
    while text[position] != NEWLINE:
        n_expected_words += text[position] > SPACE and text[position + 1] <= SPACE
        position += 1
    return n_expected_words


@kernel
def _count_fields(text: Array, position: int) -> int:
    n_fields = 0
    while text[position] != NEWLINE:
        begin, _, position = _next_field(text, position, SPACE)
        if position > begin:
            n_fields += 1
        elif text[position] != NEWLINE:  # a control character
            position += 1
    return n_fields


@kernel
def _equals(text: Array, begin: int, end: int, value: Array) -> bool:
    if end - begin != len(value):
        return False

    n_equal = 0
    while n_equal < len(value) and text[begin + n_equal] == value[n_equal]:
        n_equal += 1
    return n_equal == len(value)


@kernel
def _is_digit(character: int) -> bool:
    return ZERO <= character <= NINE


# Parsing a field


@kernel
def _parse_operation(text: Array, begin: int, end: int, codes: LongArray, operations: LongArray) -> tuple[int, int]:
    """Return the operation that a field names, and the field's status."""
    code = 0
    for position in range(begin, min(end, begin + MAX_CODE_BYTES)):
        code = code << 8 | (text[position] | LOWER_CASE_BIT)

    index = 0
    while index < len(codes) and codes[index] != code:
        index += 1

    operation = operations[index]
    if operation == OTHER_OPERATION:
        return operation, NOT_A_REQUEST
    if operation == UNKNOWN_OPERATION:
        return operation, NOT_AN_OPERATION
    return operation, OK


@kernel
def _extend_hash(value: int, text: Array, begin: int, end: int) -> int:
    for position in range(begin, end):
        value = (value ^ text[position]) * FNV_PRIME
    return (value ^ UNIT_SEPARATOR) * FNV_PRIME


@inlined
def parse_number(
    text: Array, begin: int, end: int, scale: int, is_count: bool, decimal_sign: int, thousands_sign: int
) -> tuple[int, int]:
    """Parse a number such as -12.5, 9.5e-06, 0x1F or 1.048.576. Return it times 10**scale, truncated, and its status.

    A number such as 1,234 has two readings. It is AMBIGUOUS unless its sign is the file's `decimal_sign` or
    `thousands_sign`, or it is a count, which has no fraction.
    """
    # Most fields are plain digits, which this loop reads fastest.
    value = 0
    position = begin
    last_position = min(end, begin + MAX_SAFE_DIGITS) if scale == 0 else begin
    while position < last_position and _is_digit(text[position]):
        value = 10 * value + (text[position] - ZERO)
        position += 1
    if begin < position == end:
        return value, OK
    return _parse_any_notation(text, begin, end, scale, is_count, decimal_sign, thousands_sign)


@kernel
def _parse_any_notation(
    text: Array, begin: int, end: int, scale: int, is_count: bool, decimal_sign: int, thousands_sign: int
) -> tuple[int, int]:
    if _has_two_readings(text, begin, end):
        sign = text[end - GROUP_DIGITS - 1]
        ends_with_zeros = text[end - 3] == ZERO and text[end - 2] == ZERO and text[end - 1] == ZERO
        excludes_decimals = is_count and not ends_with_zeros
        if sign != decimal_sign and (sign == thousands_sign or excludes_decimals):
            return _parse_grouped(text, begin, end, scale, decimal_sign)
        if sign != decimal_sign or excludes_decimals:
            return 0, AMBIGUOUS

    value, status = _parse_decimal(text, begin, end, scale, 0)
    if status != NOT_A_NUMBER:
        return value, status
    if end > begin + 2 and text[begin] == ZERO and (text[begin + 1] | LOWER_CASE_BIT) == LETTER_X:
        return _parse_hexadecimal(text, begin + 2, end, scale)
    return _parse_grouped(text, begin, end, scale, decimal_sign)


@kernel
def _has_two_readings(text: Array, begin: int, end: int) -> bool:
    """Return whether the field is like 1,234 or 123.456."""
    sign = end - GROUP_DIGITS - 1
    if not begin < sign <= begin + GROUP_DIGITS or text[sign] not in (POINT, COMMA) or text[begin] == ZERO:
        return False
    return _end_of_digits(text, begin, end) == sign and _end_of_digits(text, sign + 1, end) == end


@kernel
def _end_of_digits(text: Array, position: int, end: int) -> int:
    while position < end and _is_digit(text[position]):
        position += 1
    return position


@kernel
def _parse_hexadecimal(text: Array, begin: int, end: int, scale: int) -> tuple[int, int]:
    value = 0
    for position in range(begin, end):
        letter = text[position] | LOWER_CASE_BIT
        if _is_digit(text[position]):
            digit = text[position] - ZERO
        elif LETTER_A <= letter <= LETTER_F:
            digit = letter - LETTER_A + 10
        else:
            return value, NOT_A_NUMBER

        if value > MAX_INT64_SIXTEENTH:
            return value, TOO_LARGE
        value = value * 16 + digit
    return _shift_decimally(value, scale)


@kernel
def _parse_grouped(text: Array, begin: int, end: int, scale: int, decimal_sign: int) -> tuple[int, int]:
    """Parse a number with thousands separators: points, commas, apostrophes or spaces, also those beyond ASCII."""
    group_end = _end_of_digits(text, begin, end)
    if not begin < group_end <= begin + GROUP_DIGITS or group_end == end or text[begin] == ZERO:
        return 0, NOT_A_NUMBER

    separator = text[group_end]
    is_separator = separator in (POINT, COMMA, APOSTROPHE, SPACE) or separator > MAX_ASCII
    if not is_separator or separator == decimal_sign:
        return 0, NOT_A_NUMBER

    # Read every group but the last, which may have decimals.
    value = 0
    while group_end < end and text[group_end] == separator:
        value, status = _parse_decimal(text, begin, group_end, 0, value)
        if status != OK:
            return value, status

        begin = group_end + 1
        while separator > MAX_ASCII and text[begin] > MAX_ASCII:
            begin += 1
        group_end = _end_of_digits(text, begin, end)
        if group_end != begin + GROUP_DIGITS:
            return value, NOT_A_NUMBER
    return _parse_decimal(text, begin, end, scale, value)


@kernel
def _parse_decimal(text: Array, begin: int, end: int, scale: int, leading_digits: int) -> tuple[int, int]:
    """Parse a number such as -12.5 or 9,5e-06, as if its digits followed `leading_digits`.

    This uses integer arithmetic, because a float cannot hold a nanosecond timestamp exactly.
    """
    is_negative = begin < end and text[begin] == MINUS
    value = leading_digits
    shift = scale  # the power of 10 by which `value` has yet to be multiplied
    has_digits = False
    after_point = False

    # The exponent comes first, since it decides how many decimals count.
    for position in range(begin, end):
        if (text[position] | LOWER_CASE_BIT) == LETTER_E:
            exponent, status = _parse_exponent(text, position + 1, end)
            if status != OK:
                return value, status
            shift += exponent
            end = position
            break

    for position in range(begin + is_negative, end):
        character = text[position]
        if _is_digit(character):
            has_digits = True
            if after_point and shift <= 0:
                continue
            digit = character - ZERO
            if value > MAX_INT64_TENTH or (value == MAX_INT64_TENTH and digit > MAX_INT64_LAST_DIGIT):
                return value, TOO_LARGE
            value = value * 10 + digit
            shift -= after_point
        elif not after_point and character in (POINT, COMMA):
            after_point = True
        else:
            return value, NOT_A_NUMBER

    if not has_digits:
        return value, NOT_A_NUMBER

    value, status = _shift_decimally(value, shift)
    return (-value if is_negative else value), status


@kernel
def _shift_decimally(value: int, shift: int) -> tuple[int, int]:
    """Return `value` times 10**shift, truncated, and its status. At most one of the loops runs."""
    for _ in range(-shift):
        value //= 10
    for _ in range(shift):
        if value > MAX_INT64_TENTH:
            return value, TOO_LARGE
        value *= 10
    return value, OK


@kernel
def _parse_exponent(text: Array, begin: int, end: int) -> tuple[int, int]:
    is_negative = begin < end and text[begin] == MINUS
    has_sign = is_negative or (begin < end and text[begin] == PLUS)
    begin += has_sign
    if not 1 <= end - begin <= MAX_EXPONENT_DIGITS:
        return 0, NOT_A_NUMBER

    exponent = 0
    for position in range(begin, end):
        if not _is_digit(text[position]):
            return 0, NOT_A_NUMBER
        exponent = 10 * exponent + (text[position] - ZERO)
    return (-exponent if is_negative else exponent), OK


@kernel
def parse_date(text: Array, begin: int, end: int, date_type: int, parts: LongArray) -> tuple[int, int]:
    """Parse a date and time. Return the nanoseconds since 1970, and the status. `parts` is scratch space."""
    last_part, position = _split_date(text, begin, end, parts, 0)
    _convert_to_24_hours(text, position, end, parts)
    offset_minutes = _utc_offset(text, position, end)

    if date_type == DATE_YMD:
        year, month, day = parts[:3]
    elif date_type == DATE_DMY:
        day, month, year = parts[:3]
    else:
        month, day, year = parts[:3]

    # Reject implausible values. Nanoseconds since 1970 overflow 64 bits in the year 2262.
    is_date = 1970 <= year < 2200 and 1 <= month <= 12 and 1 <= day <= 31
    is_time = last_part >= MINUTE and parts[HOUR] < 24 and parts[MINUTE] < 60
    if not (is_date and is_time):
        return 0, NOT_A_DATE

    hours = 24 * _days_since_1970(year, month, day) + parts[HOUR]
    seconds = (hours * 60 + parts[MINUTE] - offset_minutes) * 60 + parts[SECOND]
    return seconds * 1_000_000_000 + parts[NANOSECOND], OK


@kernel
def _utc_offset(text: Array, position: int, end: int) -> int:
    """Return the minutes of an offset such as +02:00, -0530 or +02 in the text that follows a time; 0 if none."""
    while position < end and text[position] != PLUS and text[position] != MINUS:
        position += 1
    if position == end:
        return 0

    sign = -1 if text[position] == MINUS else 1
    digits = 0
    n_digits = 0
    for index in range(position + 1, min(position + len("+00:00"), end)):
        if _is_digit(text[index]):
            digits = 10 * digits + (text[index] - ZERO)
            n_digits += 1
        elif text[index] != COLON:
            break
    return sign * (60 * digits if n_digits <= 2 else 60 * (digits // 100) + digits % 100)


@kernel
def parse_time_of_day(text: Array, begin: int, end: int, parts: LongArray) -> tuple[int, int]:
    """Parse a time such as 21:14:59.506 or 9:14:59 PM. Return the nanoseconds since midnight, and the status."""
    last_part, position = _split_date(text, begin, end, parts, HOUR)
    has_am_or_pm = _convert_to_24_hours(text, position, end, parts)
    is_complete = position == end or has_am_or_pm or (text[position] | LOWER_CASE_BIT) == LETTER_Z

    has_colon = text[_end_of_digits(text, begin, end)] == COLON
    is_in_range = parts[HOUR] < 24 and parts[MINUTE] < 60 and parts[SECOND] <= 60  # 60 is a leap second
    if not (has_colon and last_part >= SECOND and _is_digit(text[position - 1]) and is_complete and is_in_range):
        return 0, NOT_A_TIME

    seconds = (parts[HOUR] * 60 + parts[MINUTE]) * 60 + parts[SECOND]
    return seconds * 1_000_000_000 + parts[NANOSECOND], OK


@kernel
def _convert_to_24_hours(text: Array, position: int, end: int, parts: LongArray) -> bool:
    """Correct the hour in `parts` if am or pm follows at `position`, and return whether it does."""
    while position < end and text[position] == SPACE:
        position += 1

    suffix = text[position] | LOWER_CASE_BIT
    if position == end or suffix not in (LETTER_A, LETTER_P):
        return False
    parts[HOUR] = parts[HOUR] % 12 + (12 if suffix == LETTER_P else 0)
    return True


@kernel
def _split_date(text: Array, position: int, end: int, parts: LongArray, first_part: int) -> tuple[int, int]:
    """Write the numbers of a date into `parts`; return the index of the last one, and the position after it."""
    parts[:] = 0
    part = first_part
    n_digits = 0

    while position < end:
        character = text[position]
        if _is_digit(character):
            if n_digits < NANOSECOND_DIGITS:
                parts[part] = 10 * parts[part] + (character - ZERO)
                n_digits += 1
        elif n_digits > 0:
            ends_with_minutes = part == MINUTE and character != COLON
            ends_with_seconds = part == SECOND and character not in (POINT, COMMA)
            if ends_with_minutes or ends_with_seconds or part == NANOSECOND:
                break
            part += 1
            n_digits = 0
        position += 1

    # Pad the fraction of a second with zeros.
    if part == NANOSECOND:
        for _ in range(NANOSECOND_DIGITS - n_digits):
            parts[NANOSECOND] *= 10
    return part, position


@kernel
def _days_since_1970(year: int, month: int, day: int) -> int:
    # Years are counted from March, so that a leap day is the last day of its year.
    year -= month <= 2
    months_since_march = (month + 9) % 12

    days_before_year = 365 * year + year // 4 - year // 100 + year // 400
    days_before_month = (153 * months_since_march + 2) // 5  # five months have 153 days
    return days_before_year + days_before_month + day - DAYS_BEFORE_1970
