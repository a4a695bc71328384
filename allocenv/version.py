"""The version of allocenv."""

from allocenv.utils.code.provenance import library_version

__version__ = library_version()
