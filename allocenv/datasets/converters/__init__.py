"""Converters from published files to the formats of our readers: the same content in fewer bytes and files.

A converter takes the content of each original by its path, in the order of `Dataset.originals`. It returns the
uncompressed content of each of `Dataset.files`. The bytes must never change, because their checksum is published.
"""
