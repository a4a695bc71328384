"""Tiny inputs for `train --input`, in each problem's own format. A seed gives each its own content."""

import json
from pathlib import Path

import numpy as np

import allocenv
from allocenv.core.instances.stored_sets import write_set
from allocenv.problems.task.instances.files import instance_json
from tests.support.training import SMALL_PARAMS

#: One update, on episodes that are as short as the input allows.
BRIEF = {
    "train.total_steps": 16,
    "train.n_envs": 4,
    "train.n_eval_episodes": 2,
    "train.eval_every": 9999,
    "train.figures": False,
    "agent_params.n_steps": 8,
    "agent_params.batch_size": 16,
}


def write(path, lines):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text("\n".join(lines) + "\n", encoding="utf-8")
    return path


def write_day(path, seed, first_work=5):
    places = np.random.default_rng(seed).integers(20, size=(6, 2)).tolist()
    tasks = [{"id": f"t{index}", "x": x, "y": y, "work": 5} for index, (x, y) in enumerate(places)]
    tasks[0]["work"] = first_work
    return write(path, [json.dumps({"entities": [{"id": "a"}, {"id": "b"}], "tasks": tasks})])


def write_days(folder="days", seeds=range(6)):
    for seed in seeds:
        write_day(f"{folder}/{seed}.json", seed)
    return folder


def write_task_files(folder="fleets", seeds=range(6)):
    problem = allocenv.make_problem("task", **SMALL_PARAMS["task"])
    for seed in seeds:
        write(
            f"{folder}/{seed}.json",
            [instance_json(problem.sample_instance(np.random.default_rng(seed)), problem.preset_name)],
        )
    return folder


def write_cluster(folder, cores, machine_cores=28):
    vms = [f"v{vm},m{vm % 6},{n_cores},8" for vm, n_cores in enumerate(cores)]
    write(f"{folder}/pms.csv", ["id,cpu,memory_gib", *(f"m{pm},{machine_cores},128" for pm in range(6))])
    write(f"{folder}/vms.csv", ["id,pm,cpu,memory_gib", *vms])


def write_clusters(folder="clusters", seeds=range(6)):
    for seed in seeds:
        write_cluster(f"{folder}/{seed}", np.random.default_rng(seed).choice([1, 2, 4, 6, 8], 18))
    return folder


def write_samples(path="samples.csv", model="m", seed=0):
    rng = np.random.default_rng(seed)
    questions = [f"What is {seed} times {number}?" for number in range(12)]
    answers = [(question, int(rng.integers(3))) for question in questions * 4]
    lines = [f"{question},{model},{answer},{answer == 0},{rng.integers(100, 200)}" for question, answer in answers]
    return write(path, ["question,model,answer,correct,tokens", *lines])


def write_runs(folder="simulated", seeds=range(6)):
    problem = allocenv.make_problem("budget/rounds", prompts=96)
    members = [(f"run-{seed}", problem.sample_instance(np.random.default_rng(seed))) for seed in seeds]
    write_set(Path(folder), "budget/rounds", "test-v1", {}, members)
    return folder


def write_log(path="log.csv", header="prompt_id,correct,rollouts", seed=0):
    return write(path, [header, *(f"p{seed}-{prompt},{prompt % 9},8" for prompt in range(30))])


def write_trace(path="trace.csv", n_requests=2_000, seed=0):
    pages = np.random.default_rng(seed).integers(np.resize([200, 10**7, 10**7], n_requests))
    return write(
        path, [f"{128 * 10**15 + 50_000 * index},host,0,Read,{4096 * page},4096,0" for index, page in enumerate(pages)]
    )
