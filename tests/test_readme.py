"""The manual's generated parts are up to date, and today's code still gives the results that they show.

`python -m benchmarks.pages` writes them, and benchmarks/README.md says how to measure a result again.
"""

import json
import re

import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.cli.app import app
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation.files.result_files import read_results
from allocenv.problems.registry import REGISTRY
from allocenv.problems.storage.instances.sources import find_trace
from benchmarks.leaderboard import cells
from benchmarks.leaderboard import run as leaderboard
from benchmarks.pages import basis, knapsack_claim, online_agents, readme_table, recorded_systems, trainings
from benchmarks.pages.contents import BLOCKS, PAGES, generated_page, result_names
from benchmarks.pages.marks import ROOT, STORED, marked_blocks, replace_table
from benchmarks.pages.tables import problem_of, stored_arguments, table_names
from tests.support.follow_pages import with_options

#: For each table, options that reduce its command to one instance, one seed and a few cheap methods. `random` is
#: not among them: its draws depend on the sizes of the arrays, which depend on the other instances.
SAMPLE_OPTIONS = {
    "vm-instances": "--limit 1 --against greedy,look_ahead,vector_packing",
    "vm-openb": "--against greedy,linear,vmr2l --limit 2",
    "storage-instances": "--limit 1 --against slow_only,lru,frequency,two_stage",
    "storage-real": "--limit 1 --against heat,two_stage",
    "storage-real-migration": "--limit 1 --against heat,migration",
    "storage-workstations": "--limit 1 --against heat,no_prefetch",
    "task-instances-teams": "--limit 1 --against linear_cma,tuned_patience,greedy",
    "task-members": "--limit 1 --against members,linear_cma,greedy",
    "missions-aircraft": "--limit 2 --against critical_path,linear,two_stage",
    "missions-dcmrta": "--limit 1 --against two_stage,linear,earliest_start,published_rl_lf",
    "missions-heteromrta": "--limit 1 --against two_stage,linear,earliest_start,published_ctas_d",
    "missions-technicians": "--limit 1 --against two_stage,linear,hardest_first",
    "budget": "--limit 1 --against equal_8,value_per_token,two_stage,mopps,greso",
    "budget-boinf": "--limit 1 --against equal_8,value_per_token",
    "budget-grpo": "--limit 1 --against equal_8,value_per_token",
    "voting-curves": "--against self_consistency,index --seeds 1",
    "voting-instances": "--limit 1 --against self_consistency,index,two_stage",
}
TABLES_OF_REAL_DATA = (
    "vm-openb",
    "vm-instances",
    "storage-real",
    "storage-real-migration",
    "missions-aircraft",
    "missions-dcmrta",
    "missions-heteromrta",
    "budget-boinf",
    "budget-grpo",
    "voting-curves",
    "voting-instances",
)


def objectives(results):
    return {(row.method, row.instance, row.seed, row.limit): row.objective for row in results.rows}


def test_every_block_stands_on_one_page():
    assert sorted(name for name, _ in marked_blocks()) == sorted(BLOCKS)


@pytest.mark.slow
def test_every_block_is_up_to_date():
    def is_current(name, page):
        return f"<!-- {name}:start -->\n{BLOCKS[name]()}<!-- {name}:end -->" in page.read_text("utf-8")

    stale = [name for name, page in marked_blocks() if not is_current(name, page)]
    assert stale == [], "run `python -m benchmarks.pages`"


@pytest.mark.slow
def test_every_generated_page_is_up_to_date():
    stale = [page.name for page in PAGES if page.read_text("utf-8").split() != generated_page(page).split()]
    assert stale == [], "run `python -m benchmarks.pages`"


@pytest.mark.parametrize("name", result_names())
def test_a_stored_result_rests_on_todays_environments_and_weights(name):
    assert basis.changes_since(name) == [], "measure it again, as benchmarks/README.md describes"


def test_an_old_id_other_weights_or_a_new_heuristic_make_a_result_stale(tmp_path, monkeypatch):
    file = tmp_path / "basis.json"
    file.write_text("{}")
    monkeypatch.setattr(basis, "BASIS_FILE", file)

    basis.record_basis("result", "storage/migration")
    assert basis.changes_since("result") == []

    stored = json.loads(file.read_text())["result"]
    stored["environments"] = [re.sub(r"\d+$", "0", name) for name in stored["environments"]]
    stored["weights"]["storage_migration"] = "0" * 16
    file.write_text(json.dumps({"result": stored}))
    assert basis.changes_since("result") == ["StorageMigration-v0", "storage_migration"]

    basis.record_basis("result", "vm")
    file.write_text(file.read_text().replace(" shortest_drain", ""))  # it plays only with another objective
    assert basis.changes_since("result") == ["shortest_drain"]


@pytest.mark.slow
def test_an_evaluation_knows_the_form_of_its_problem():
    problems = {
        "storage-real-migration": "storage/migration",
        "task-members": "task/members",
        "voting-curves": "voting",
    }
    assert {name: problem_of(name) for name in problems} == problems


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=pytest.mark.data) if name in TABLES_OF_REAL_DATA else name for name in table_names()],
)
def test_a_sample_of_a_table_can_be_recomputed(name, monkeypatch, tmp_path):
    monkeypatch.setattr("allocenv.evaluation.running.run.draw_pictures", lambda *arguments: [])  # saves time
    options = [*SAMPLE_OPTIONS[name].split(), "--out", str(tmp_path)]
    app(with_options(stored_arguments(name), options), standalone_mode=False)

    recomputed = objectives(read_results(tmp_path))
    stored = objectives(read_results(STORED / name))
    assert len(recomputed) >= 2
    assert recomputed == pytest.approx({key: stored[key] for key in recomputed}, rel=1e-9)


@pytest.mark.parametrize("problem", REGISTRY)
def test_the_page_of_a_problem_names_its_present_environments(problem):
    page = (ROOT / "allocenv" / "problems" / problem / "README.md").read_text("utf-8")
    assert set(re.findall(r"[A-Z]\w+-v\d+", page)) == set(REGISTRY[problem].environments)


def test_the_front_page_names_the_environment_of_each_main_problem_and_no_outdated_one():
    current = {name for entry in REGISTRY.values() for name in entry.environments}
    main = {entry.env_name for entry in REGISTRY.values() if entry.listed_under is None}

    assert main <= set(re.findall(r"[A-Z]\w+-v\d+", (ROOT / "README.md").read_text("utf-8"))) <= current


def test_a_table_replaces_only_the_text_between_its_marks(tmp_path):
    page = tmp_path / "README.md"
    page.write_text("before\n<!-- vm:start -->\nold\n<!-- vm:end -->\nafter\n")

    replace_table(page, "vm", "new\n")
    assert page.read_text("utf-8") == "before\n<!-- vm:start -->\nnew\n<!-- vm:end -->\nafter\n"

    with pytest.raises(ValueError, match="expected the marks <!-- task:start -->"):
        replace_table(page, "task", "new\n")


@pytest.mark.data
@pytest.mark.slow
@pytest.mark.parametrize("name", recorded_systems.EVALUATIONS)
def test_the_best_heuristic_on_a_recorded_system_has_its_stored_result(name):
    problem, instances, _, params, *_ = recorded_systems.EVALUATIONS[name]
    figures = json.loads(recorded_systems.FIGURES_FILE.read_text("utf-8"))[name]
    heuristic = figures["heuristic"]

    results = allocenv.evaluate(problem, instances=instances, against=heuristic, params=params, limit=1)

    assert results.rows[0].objective == pytest.approx(figures["methods"][heuristic]["costs"][0])


@pytest.mark.data
@pytest.mark.slow
@pytest.mark.parametrize("method", ["lru", "heat", "sibyl", "harmonia", "page_value"])
def test_an_online_agent_has_its_stored_result_on_the_shortest_disk(method):
    figures = online_agents.stored_figures()
    index = figures["traces"].index("financial1")
    trace = find_trace("financial1")

    latencies_us = online_agents.measure(
        online_agents.SETTINGS["harmonia"], method, trace, index, figures["first_seed"]
    )

    # Online learners amplify the differences in rounding between processors.
    assert latencies_us == pytest.approx(figures["latencies_us"]["harmonia"][method][index], rel=0.05)


@pytest.mark.parametrize(
    ("interval", "text"),
    [((-0.4, -0.9, 0.1), "tie"), ((3, -4, 10), "3.0% ± 7.0 worse*"), ((-0.5, -0.7, -0.3), "0.5% ± 0.2 better")],
)
def test_the_readme_says_tie_only_where_the_data_shows_one(interval, text):
    assert readme_table.difference_or_tie(Interval(*interval), heuristic_cost=100.0) == text


@pytest.mark.data
@pytest.mark.slow
def test_the_task_agents_keep_their_results_on_the_published_instance():
    agents = {name: name for name in ("task_preassign_sac", "task_preassign")}
    results = allocenv.evaluate("task", agents, against="round_genetic", instances="published", mode="paper")

    known = {"task_preassign_sac": 49.5, "task_preassign": 66.5, "round_genetic": 60.0}
    assert results.to_pandas().objective[list(known)].to_dict() == pytest.approx(known, rel=0.05)


@pytest.mark.data
@pytest.mark.slow
def test_knapsack_rl_has_its_stored_figures_on_the_recorded_run():
    stored = knapsack_claim.stored_figures()["grpo"]
    for method, figures in knapsack_claim.measure("grpo").items():
        for name, values in figures.items():
            assert values == pytest.approx(stored[method][name], rel=1e-6)


@pytest.mark.parametrize("name", trainings.RIVALS)
def test_the_learners_of_a_row_share_their_problem_and_none_gets_fewer_decisions_than_ours(name):
    ours = trainings.training_of(name, trainings.TWO_STAGE)
    linear, sb3 = (trainings.training_of(name, learner) for learner in (trainings.LINEAR, trainings.SB3))
    configs = [RunConfig.load(each.config, each.overrides) for each in (ours, linear, sb3)]

    assert configs[0].make_validation_problem() == configs[2].make_validation_problem()
    assert configs[1].agent_params.network in ("linear", "linear_graph")
    assert configs[2].agent == "maskable_ppo"
    assert linear.decisions() == ours.decisions() <= sb3.decisions()


def test_the_leaderboard_has_every_seed_of_every_algorithm():
    seed_counts = [len(scores) for scores in leaderboard.stored_results().scores().values()]
    assert seed_counts == [cells.N_SEEDS] * len(cells.ALGORITHMS)
