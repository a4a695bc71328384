"""The hash of a file changes with its code and with nothing else, and its imports are those that Python finds."""

import ast

import pytest

from allocenv.utils.code.source_code import scan
from allocenv.utils.code.source_files import LIBRARY, imported_files

SOURCE = '''def f(x):
    """Summary."""
    x.color = "#fff"  # it's one
    x.run(
        """select 1"""
    )
    return max(x + 1, 0)
'''


@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        ("it's one", "another (", False),
        ("def f", "# A comment.\ndef f", False),
        ("Summary.", "Summary.\n\n    More # text.\n    ", False),
        ("\n", "\r\n\r\n", False),
        ("x + 1, 0", "x+1,\n0", False),
        ('"#fff"', "'#fff'", False),
        ("#fff", "#000", True),
        ("select 1", "select  1", True),
        ("+ 1", "- 1", True),
        ("    return", "return", True),
    ],
)
def test_only_code_counts(old, new, counts):
    edited = SOURCE.replace(old, new)

    assert (scan(SOURCE.encode()).checksum != scan(edited.encode()).checksum) == counts


@pytest.mark.parametrize(
    ("source", "names"),
    [
        ("import a.b as c, d; import e", ("a.b", "d", "e")),
        ("from . import a\nfrom ..b import *\nfrom.c import d", (".a", "..b.*", ".c.d")),
        ("if x: from a import (\n b as c,  # import no\n d,\n)", ("a.b", "a.d")),
        ("important = 'import a'", ()),
    ],
)
def test_every_form_of_import_is_found(source, names):
    assert scan(source.encode()).imports == names


def test_it_finds_the_same_imports_as_pythons_parser():
    files = imported_files(["allocenv.core.batch"], [LIBRARY])
    assert "allocenv.core.graph.graph_writer" in files  # which is imported inside a method
    assert "allocenv.api" not in files

    for file in files.values():
        source = file.path.read_bytes()
        expected = set()
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Import):
                expected |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                expected |= {f"{node.module}.{alias.name}" for alias in node.names}

        assert set(scan(source).imports) == expected
