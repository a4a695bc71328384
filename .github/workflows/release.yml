# A tag such as v1.2.3 builds the package and the site, and keeps both as artifacts of the run. Nothing is published.
name: Release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu # PyPI's torch brings gigabytes of CUDA

jobs:
  package:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: python -m pip install build twine
      - run: python -m build
      - run: twine check --strict dist/*
      - name: Check that the tag, the wheel, the changelog and the citation have the same version
        run: |
          version=${GITHUB_REF_NAME#v}
          ls "dist/allocenv-$version-py3-none-any.whl"
          grep -xF "## $version" CHANGELOG.md
          grep -xF "version: $version" CITATION.cff
      - name: Install the wheel alone, and follow the README in an empty folder
        run: |
          python -m venv "$RUNNER_TEMP/venv"
          export PATH="$RUNNER_TEMP/venv/bin:$PATH"
          pip install dist/*.whl
          cd "$(mktemp -d)"
          python "$GITHUB_WORKSPACE/tests/support/follow_pages.py" "$GITHUB_WORKSPACE/README.md"
      - uses: actions/upload-artifact@v4
        with:
          name: package
          path: dist

  site:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: make docs
      - uses: actions/upload-artifact@v4
        with:
          name: site
          path: out/docs
