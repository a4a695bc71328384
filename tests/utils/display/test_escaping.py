"""A name compiles in pdfLaTeX, or its table says what it needs."""

import pytest

from allocenv.evaluation.tables.latex import _tabular
from allocenv.utils.display.escaping import latex_text


@pytest.mark.parametrize(
    ("name", "expected"), [("λ=1", r"$\lambda$=1"), ("CO₂", "CO${}_2$"), ("Zu\u0308rich", "Zürich"), ("Ω", r"$\Omega$")]
)
def test_signs_become_mathematics(name, expected):
    assert latex_text(name) == expected
    assert "fontspec" not in _tabular(name, "l", [latex_text(name)], [name])


@pytest.mark.parametrize("name", ["東京", "ж", "ą"])
def test_a_table_names_the_package_for_other_letters(name):
    assert f"fontspec, and a font that has these: {name}\n" in _tabular("", "l", [latex_text(name)], [])
