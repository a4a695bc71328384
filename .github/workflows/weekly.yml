# What .ci/run leaves out: the stages of .ci/full, and all tests with the newest dependencies, the real data, the optional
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
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the newest dependencies and the optional packages
        run: |
          make kubernetes server trl CONSTRAINTS=
          .venv/bin/pip install libcachesim pyyaml torchrl
      - run: .venv/bin/allocenv data get
      - run: make test-all ARGS=--fail-on-skip
      - run: .ci/fallback vm
      - name: Fail if users get a numba that our dispatcher was not tested with
        if: ${{ !cancelled() }}
        run: |
          .venv/bin/python - <<'PYTHON'
          import numba
          from allocenv.jit.decorators import NEWEST_TESTED_NUMBA

          if numba.version_info.short > NEWEST_TESTED_NUMBA:
              raise SystemExit(f"numba {numba.__version__} is newer than NEWEST_TESTED_NUMBA. See CONTRIBUTING.md.")
          PYTHON

  full:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        stages: [slow tutorial, long cores, ray trl server kubernetes fallback, windows]
    env:
      PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - if: matrix.stages == 'windows'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends wine wine64 binutils
      - run: bash .ci/full ${{ matrix.stages }}

  # Move to this Python once OR-Tools, Ray and ONNX Runtime have releases for it. Until then, pip takes a candidate.
  next-python:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env:
      OMP_NUM_THREADS: "1"
      PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: pip install -e . pytest pytest-timeout pytest-xdist hypothesis
      - run: allocenv train vm --set n_pms=10 --set max_moves=4 --steps 1024 --out out/runs
      - run: allocenv evaluate out/runs --limit 4
      - run: pytest -q -m "not slow and not data" tests/utils/code tests/problems/vm/solvers/exact
