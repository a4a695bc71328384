# Two commands for a newcomer: `make demo` and `make test`. Both set everything up first.
PYTHON ?= python$(shell cat .python-version)
VENV := .venv
BIN := $(VENV)/bin
PIP_MARK := $(VENV)/.installed-pip
COMPILER_MARK := $(VENV)/.installed-compiler
LIBRARY_MARK := $(VENV)/.installed-library
TEST_MARK := $(VENV)/.installed-test
MARK := $(VENV)/.installed
DOCS_MARK := $(VENV)/.installed-docs
CONSTRAINTS ?= -c constraints.txt
WORKERS ?= auto

# Byte-compiling every file of torch, SciPy and Ray would double the installation. Python compiles those that it imports.
# The second --quiet leaves only errors, since setuptools has a long warning for every editable installation.
INSTALL = $(BIN)/python -m pip install --quiet --quiet --disable-pip-version-check --no-compile $(CONSTRAINTS)
unexport PYTHONDONTWRITEBYTECODE

# TIMES names a file for the CPU time of every test.
PYTEST_OPTIONS := -q -n $(WORKERS) --dist loadgroup $(if $(TIMES),--times='$(TIMES)')
NOTEBOOK_OPTIONS := --nbmake --nbmake-timeout=900
# pytest has a process on every core. The threads of torch would only wait for each other, at full load.
PYTEST = OMP_NUM_THREADS=1 PATH="$$PATH:$(CURDIR)/$(VENV)/kubernetes/bin" $(BIN)/python -m pytest $(PYTEST_OPTIONS)

.PHONY: setup kubernetes server trl sphinx demo demo-notice demo-kernels demo-commands test test-all kernels kernel-list check constraints bench readme notebooks docs clean
.DEFAULT_GOAL := help

help:  ## what there is
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/:/'

# With another version of Python, pip would fail much later, on a package that has no wheel for it.
# The pip that comes with Python can be years old, and a third slower.
$(PIP_MARK): constraints.txt pyproject.toml setup.py
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info[:2] != (3, 14))' 2>/dev/null || { \
		echo "allocenv needs Python 3.14, but '$(PYTHON) --version' says: $$($(PYTHON) --version 2>&1)." \
			"Name another one, as in: make $(MAKECMDGOALS) PYTHON=/path/to/python3.14" >&2; exit 2; }
	$(PYTHON) -m venv $(VENV)
	$(INSTALL) pip==26.3.1
	@touch $@

# The kernels of the environments need no more than these.
$(COMPILER_MARK): $(PIP_MARK)
	$(INSTALL) numba gymnasium filelock lazy-loader platformdirs psutil
	@touch $@

$(LIBRARY_MARK): $(PIP_MARK)
	$(INSTALL) -e .
	@touch $@

$(TEST_MARK): $(PIP_MARK)
	$(INSTALL) -e '.[test]'
	@touch $@ $(LIBRARY_MARK)

$(MARK): $(PIP_MARK)
	$(INSTALL) -e '.[dev]'
	@touch $@ $(TEST_MARK) $(LIBRARY_MARK)

setup: $(MARK)  ## create .venv and install the pinned versions

kubernetes: setup  ## install a control plane, on which `make test-all` then carries plans out; needs micromamba
	micromamba create --quiet --yes --prefix $(CURDIR)/$(VENV)/kubernetes -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34 etcd

server: setup  ## install `transformers serve`, against which `make test-all` then runs `allocenv vote`; its model has 270 MB
	$(INSTALL) -e '.[serve]'

trl: setup  ## install TRL, in which `make test-all` then runs `Allocator`, and what benchmarks/smollm needs; both use the model of `make server`
	$(INSTALL) -e '.[trl,smollm]'

sphinx: $(DOCS_MARK)  ## install what `make docs` needs

$(DOCS_MARK): $(MARK)
	$(INSTALL) -e '.[docs]'
	touch $(DOCS_MARK)

# The default configs, as in the README.
DEMO_CONFIGS := vm storage task task/maskable_ppo budget
DEMO_RUNS := out/demo/runs

demo: demo-notice $(COMPILER_MARK)  ## run the README's commands: train on all four problems, and compare with the heuristics
	@$(MAKE) --no-print-directory --jobs=2 demo-commands demo-kernels

demo-notice:
	@echo 'The demo installs allocenv and trains five agents from scratch. That takes five to ten minutes on two cores.'
	@echo 'If you stop it, `make demo` goes on where it stopped. To start over, delete out/demo.'

# This uses the core that pip leaves idle. It may fail, since `train` compiles whatever is missing.
# Without `exec`, it would outlive a make that is terminated.
demo-kernels:
	-@exec $(BIN)/python -c 'from allocenv.jit.ahead import compile_jobs; \
		compile_jobs(f"train {name}/two_stage" for name in ("vm", "storage", "task", "budget"))' >$(VENV)/demo-kernels.log 2>&1

# Only `compare` prints its table. The progress of the other two commands goes to stderr, as do their errors.
demo-commands: $(LIBRARY_MARK)
	$(BIN)/allocenv train $(DEMO_CONFIGS) --out $(DEMO_RUNS) >/dev/null
	$(BIN)/allocenv evaluate $(DEMO_RUNS) >/dev/null
	$(BIN)/allocenv compare $(DEMO_RUNS) --html out/demo/report.html
	@echo 'For the learning curves, run `$(BIN)/tensorboard --logdir $(DEMO_RUNS)` and open'
	@echo 'http://localhost:6006/?runColorGroup=regex:~.*/(best%7Cnaive%7C)%7C(%5B%5E/%5D*?)(?:-seed%5Cd%2B)?%24&smoothing=0'

# The tests of the commands reach these too. Their own tests compile many more kernels, and run if ARGS covers them.
DETAILS := $(addprefix tools/,vm storage missions) $(addprefix problems/,vm/readers vm/solvers storage/readers task/solvers budget/solvers)

test: $(TEST_MARK)  ## the fast tests of every problem, agent and command; ARGS='tests/problems/vm' for all fast ones of a folder
	$(PYTEST) -m 'not slow and not data' $(or $(ARGS),tests $(addprefix --ignore=tests/,$(DETAILS)))
	@echo 'Left out: most training runs, details of solvers, readers and tools, Ray clusters, browsers, servers, the notebooks and real data.'
	@echo '`make test-all` runs them too.'

test-all: setup  ## all tests and the notebooks; ARGS='-m data' for only those that need real data
	$(PYTEST) $(NOTEBOOK_OPTIONS) $(ARGS)

kernels: setup  ## the tests of the dynamics, and of what users pass to agents, with bounds checks
	NUMBA_BOUNDSCHECK=1 $(BIN)/python -m pytest -q tests/core/test_resource_state.py tests/agents/acting/test_observations.py tests/problems/*/test_dynamics.py tests/problems/*/*/test_dynamics.py

check: setup  ## ruff, mypy, import contracts
	$(BIN)/ruff check .
	$(BIN)/ruff check --preview --select non-empty-init-module allocenv agents
	$(BIN)/ruff format --check .
	! git grep -nE '# fmt: (skip|off)' -- '*.py'
	$(BIN)/mypy
	$(BIN)/lint-imports

constraints:  ## pin what pyproject.toml asks for, on every supported Python; needs uv; keeps pins that still fit
	uv pip compile --quiet --universal --python-version $(shell cat .python-version) --extra dev --extra docs --extra serve --extra trl --extra smollm --no-annotate \
		--custom-compile-command 'make constraints' --output-file constraints.txt pyproject.toml

kernel-list: setup  ## write the list from which kernels are compiled side by side; after adding a kernel or changing its arguments
	$(BIN)/python -m tests.jit.kernel_list

bench: setup  ## time every interface into benchmarks/results/speed.md, then environments and searches by pytest-benchmark
	$(BIN)/python -m benchmarks.speed.table
	$(BIN)/python -m benchmarks.pages
	$(BIN)/python -m pytest -q -o python_files='bench_*.py' benchmarks

readme: setup  ## repeat the stored evaluations, and write the pages (ten minutes, $$ALLOCENV_DATA)
	ALLOCENV_RESULT_CACHE_MB=0 $(BIN)/python -m benchmarks.pages.tables
	$(BIN)/python -m benchmarks.pages

notebooks: setup  ## execute the notebooks and store their outputs (twenty minutes, $$ALLOCENV_DATA)
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python docs/execute_notebooks.py notebooks/*.ipynb

docs: sphinx  ## build the documentation site from READMEs, notebooks and docstrings into out/docs
	$(BIN)/python -m sphinx -W --keep-going -q -c docs . out/docs
	cp out/docs/README.html out/docs/index.html

clean:  ## remove the environment and what was built; your runs and results stay
	rm -rf $(VENV) build dist *.egg-info out/demo out/docs
