"""The error for an invalid config."""

from allocenv.utils.errors import InputError


class ConfigError(InputError):
    """An invalid config entry. The message names the file, the key, the value found and what was expected."""
