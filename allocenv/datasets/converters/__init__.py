"""Converters from the published files to the more compact formats that our readers use.

A converter takes a mapping from path to content, ordered like `Dataset.originals`, and returns the uncompressed content
of each file in `Dataset.files`. Its output must never change, because the checksums are pinned in the registry.
"""
