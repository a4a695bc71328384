name: CI
on:
  push:
    branches: [main]
  pull_request:

env:
  PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu # PyPI's torch brings gigabytes of CUDA

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: constraints.txt
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/allocenv/kernels
            ~/.cache/allocenv-ci/mypy
          key: run-${{ github.sha }}
          restore-keys: run-
      - run: bash .ci/run

  # The fast tests on the other systems, by commands that need no Make.
  fast:
    runs-on: ${{ matrix.system }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        system: [windows-latest, macos-latest]
    env:
      OMP_NUM_THREADS: "1"
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: constraints.txt
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/allocenv/kernels
            ~/Library/Caches/allocenv/kernels
            ~/AppData/Local/allocenv/Cache/kernels
          key: fast-${{ matrix.system }}-${{ github.sha }}
          restore-keys: fast-${{ matrix.system }}-
      - run: python -m pip install -c constraints.txt -e ".[dev]"
      - run: python -m pytest -q -n auto --dist loadgroup -m "not slow and not data" tests
