# What the pinned CI cannot see: the newest and the oldest releases of our dependencies, the real data, the optional
# packages, and new examples from Hypothesis. A skipped test fails in `newest`, where all that it could need is installed.
name: Weekly
on:
  schedule:
    - cron: "0 4 * * 1"
  workflow_dispatch:

jobs:
  newest:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      ALLOCENV_DATA: ${{ github.workspace }}/out/data
      HYPOTHESIS_PROFILE: explore
      OMP_NUM_THREADS: "1"
      PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu # PyPI's torch brings gigabytes of CUDA
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the newest dependencies and the optional packages
        run: |
          make kubernetes server trl CONSTRAINTS=
          .venv/bin/pip install pyyaml torchrl
      - run: .venv/bin/allocenv data get
      - run: make test-all ARGS="--fail-on-skip --ignore $VERL_TESTS"
        env:
          VERL_TESTS: tests/tools/budget/trainers/test_verl.py
      - run: .ci/fallback vm

  lowest:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      OMP_NUM_THREADS: "1"
      UV_TORCH_BACKEND: cpu # PyPI's torch brings gigabytes of CUDA
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: pip install uv
      - run: make lowest

  # verl pins many packages, so it has an environment of its own.
  verl:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env:
      PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - run: pip install -e '.[dev]' verl
      - run: pytest --fail-on-skip tests/tools/budget/trainers/test_verl.py
