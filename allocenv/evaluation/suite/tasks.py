"""The tasks of the benchmark. `docs/how_to/benchmark.md` says what each one tests."""

from collections.abc import Sequence
from dataclasses import replace

from allocenv.evaluation.suite.task import REAL, SYNTHETIC, Task, TestSet
from allocenv.problems.registry import form_name
from allocenv.utils.display.spelling import parse_names
from allocenv.utils.errors import ArgumentError, UserError

VERSION = 10  # it rises when a task is added or its environment changes; test instances and anchors never change
QUICK_FRACTION = 0.02  # of each budget, in a smoke test

_VARIED_VMS = {"source": "varied", "n_pms": 40, "max_moves": 10}
_PLAIN_VMS = {**_VARIED_VMS, "observation": "plain"}
_GPUS = {"source": "gridlocked", "objective": "gpu:1"}
_PLACEMENT = {"mode": "placement", "devices": "H,L_SSD"}
_MIGRATION = {"mode": "migration", "devices": "H,L_SSD"}
_MEMBERS = {"action": "member"}
_PROJECTS = {"preset": "plain_projects"}  # with deadlines, a few penalties would decide both a score and an update
_SMALL_POOLS = {"prompts": 64, "offered": 24}
_FEW_SAMPLES = {"questions": 16, "budget": 3.0, "max_samples": 12}

TASKS = (
    Task(
        name="vm-chunks",
        problem="vm",
        params={"source": "mixed", "n_pms": 50, "max_moves": 14},
        decisions=25_600,
        naive="greedy",
        rule="linear",
        handwritten="look_ahead",
        search="planner",
        test_sets={
            SYNTHETIC: TestSet(500, _VARIED_VMS),
            REAL: TestSet(
                20,
                instances="t1",
                origin="T1: simulated changes to one real snapshot from ByteDance, for chunks of 8, 16 and 32 cores",
                rule="look_ahead",
                variations=({"objective": "cpu:8"}, {"objective": "cpu:16"}, {"objective": "cpu:32"}),
            ),
        },
        configs={"two_stage": "vm/two_stage", "maskable_ppo": "vm/mixed_maskable_ppo"},
    ),
    Task(
        name="vm-plain",
        problem="vm",
        params=_PLAIN_VMS,
        decisions=153_600,
        naive="greedy",
        rule="look_ahead",
        search="planner",
        test_sets={SYNTHETIC: TestSet(500, _PLAIN_VMS)},
        configs={"two_stage": "vm/plain"},
    ),
    Task(
        name="vm-gpus",
        problem="vm",
        params={**_GPUS, "n_pms": 60, "max_moves": 16},
        decisions=25_600,
        naive="greedy",
        rule="linear",
        handwritten="look_ahead",
        search="planner",
        test_sets={
            SYNTHETIC: TestSet(200, {**_GPUS, "n_pms": 100, "max_moves": 40}),
            REAL: TestSet(
                10, {"objective": "gpu:1"}, "openb", origin="Alibaba's OpenB: real nodes and pods, placed by us"
            ),
        },
    ),
    Task(
        name="storage-placement",
        problem="storage",
        params=_PLACEMENT,
        decisions=320_000,
        naive="slow_only",
        rule="heat",
        oracle="oracle_placement",
        test_sets={
            SYNTHETIC: TestSet(24, _PLACEMENT, "workstations"),
            REAL: TestSet(24, _PLACEMENT, "real", origin="parts of eight real block traces"),
        },
    ),
    Task(
        name="storage-migration",
        problem="storage",
        params={**_MIGRATION, "source": "workstation,paging,phased", "episode": 1_000, "warm": 4_000},
        decisions=320_000,
        naive="no_prefetch",
        rule="linear",
        handwritten="heat",
        oracle="oracle_prefetch",
        test_sets={
            SYNTHETIC: TestSet(24, _MIGRATION | {"max_requests": 3_000}, "workstations"),
            REAL: TestSet(
                10,
                _MIGRATION,
                "real_migration",
                origin="parts of four of these; two have no clock, so a request every 5 ms is assumed",
            ),
        },
        configs={"two_stage": "storage/migration", "maskable_ppo": "storage/migration_maskable_ppo"},
    ),
    Task(
        name="task",
        problem="task",
        params={"step_limit": 200},
        decisions=200_000,
        naive="greedy",
        rule="linear_cma",
        handwritten="tuned_patience",
        oracle="oracle_planner",
        test_sets={SYNTHETIC: TestSet(100)},
    ),
    Task(
        name="task-members",
        problem="task",
        params=_MEMBERS,
        decisions=200_000,
        naive="greedy",
        rule="linear_cma",
        handwritten="tuned_patience",
        test_sets={SYNTHETIC: TestSet(100, _MEMBERS)},
        configs={"two_stage": "task/members", "maskable_ppo": "task/members_maskable_ppo"},
    ),
    Task(
        name="missions-robots",
        problem="missions",
        params={"preset": "dcmrta"},
        decisions=250_000,
        naive="earliest_start",
        rule="linear",
        handwritten="hardest_first",
        search="two_stage_beam",
        test_sets={
            SYNTHETIC: TestSet(500, {"preset": "dcmrta"}),
            REAL: TestSet(
                34, instances="dcmrta", origin="34 of DCMRTA's 50 published missions, which its authors generated"
            ),
        },
    ),
    Task(
        name="missions-technicians",
        problem="missions",
        params={"preset": "technicians"},
        decisions=250_000,
        naive="earliest_start",
        rule="linear",
        handwritten="hardest_first",
        search="annealing",
        test_sets={SYNTHETIC: TestSet(1000, {"preset": "technicians"})},
    ),
    Task(
        name="missions-projects",
        problem="missions",
        params=_PROJECTS,
        decisions=100_000,
        naive="earliest_start",
        rule="linear",
        handwritten="critical_path",
        search="annealing",
        test_sets={
            SYNTHETIC: TestSet(1200, _PROJECTS),
            REAL: TestSet(
                18, instances="aircraft", origin="real projects that take an aircraft apart", rule="critical_path"
            ),
        },
        configs={"two_stage": "missions/projects", "maskable_ppo": "missions/projects_maskable_ppo"},
    ),
    Task(
        name="budget",
        problem="budget",
        params=_SMALL_POOLS,
        decisions=160_000,
        naive="equal_8",
        rule="value_per_token",
        oracle="oracle_rates",
        test_sets={
            SYNTHETIC: TestSet(200, _SMALL_POOLS),
            REAL: TestSet(200, _SMALL_POOLS, "boinf", origin="recorded answers of reasoning models"),
        },
    ),
    Task(
        name="voting",
        problem="voting",
        params={**_FEW_SAMPLES, "reward": "gain"},
        decisions=400_000,
        naive="self_consistency",
        rule="index",
        oracle="oracle_exact",
        test_sets={
            SYNTHETIC: TestSet(8000, _FEW_SAMPLES),
            REAL: TestSet(4200, _FEW_SAMPLES, "boinf", origin="recorded answers of reasoning models"),
        },
    ),
)


def choose_tasks(
    names: str | Sequence[str] = "all", quick: bool = False, validation: bool = False, budget: int = 1
) -> list[Task]:
    """Return the tasks with these names, in the order of the suite. A problem's name stands for all of its tasks.

    `allocenv.benchmark` describes the other arguments.

    Raises:
        UserError: a name is unknown.
    """
    forms = {task.name: form_name(task.problem, task.params) for task in TASKS}
    known_names = dict.fromkeys([*(task.name for task in TASKS), *(task.problem for task in TASKS), *forms.values()])
    try:
        chosen = parse_names(names if isinstance(names, str) else ",".join(names), known_names, "`tasks`")
    except UserError as error:
        raise ArgumentError(str(error)) from None

    # Copies, so that each benchmark reads their `code` anew.
    tasks = [
        replace(task, decisions=budget * task.decisions)
        for task in TASKS
        if not {task.name, task.problem, forms[task.name]}.isdisjoint(chosen)
    ]
    if quick:
        tasks = [replace(task, decisions=round(QUICK_FRACTION * task.decisions)) for task in tasks]
    if validation:
        tasks = [task.for_validation() for task in tasks]
    return tasks
