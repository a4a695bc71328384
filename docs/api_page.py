"""Generate the reference of the Python API from its docstrings. What it lists is promised to keep working."""

import inspect
import pkgutil
from functools import cached_property
from typing import Any, NamedTuple

from allocenv.core.graph import graph
from allocenv.core.resource_state import ResourceState
from docs.docstrings import as_markdown

ALL = "*"  # every member with a docstring


class Entry(NamedTuple):
    """A function or a class of the reference."""

    name: str  # below `allocenv`
    members: str = ""  # names with spaces between them, or `ALL`
    is_called: bool = True  # false for a class that users never create, whose signature is left out

    @property
    def target(self) -> Any:
        return pkgutil.resolve_name(f"allocenv.{self.name}")

    def member_names(self) -> list[str]:
        if self.members != ALL:
            return self.members.split()

        public = {name: member for name, member in vars(self.target).items() if not name.startswith("_")}
        return [name for name, member in public.items() if _is_method_or_property(member) and member.__doc__]


SECTIONS = {
    "Train, load, evaluate": [
        Entry("train"),
        Entry("plot_curves"),
        Entry("load"),
        Entry("trust_code"),
        Entry("evaluate"),
        Entry("compare"),
        Entry("watch"),
        Entry("TrainResult", "verdict best problems", is_called=False),
        Entry("Agent", "predict action_probabilities decide decision_probabilities make_env", is_called=False),
        Entry("Results", "to_pandas to_markdown plan final_state", is_called=False),
        Entry("ResultsByProblem", "to_pandas to_markdown", is_called=False),
        Entry("Comparison", "to_markdown to_latex figure", is_called=False),
        Entry("Animation", "save", is_called=False),
    ],
    "The benchmark": [
        Entry("benchmark"),
        Entry("TrainingTask", ALL, is_called=False),
        Entry(
            "BenchmarkResults",
            "scores task_scores mean_score iqm probability_of_improvement cpu_minutes figure curves_figure to_pandas",
            is_called=False,
        ),
    ],
    "Environments": [
        Entry("make"),
        Entry("make_vec"),
        Entry("make_sb3"),
        Entry("make_problem"),
        Entry("baseline_policy"),
    ],
    "Errors": [Entry("UserError", is_called=False), Entry("MissingData", is_called=False)],
    "Networks": [
        Entry("SetPolicy"),
        Entry("SetQPolicy"),
        Entry("SetQuantilePolicy"),
        Entry("SetExtractor", "encode score_slots score_placements"),
        Entry("BaseTwoStageNetwork", "encode slot_logits placement_logits value"),
        Entry("TwoStageNetwork"),
        Entry("BaseGraphNetwork", "encode scores values as_tensor"),
        Entry("GraphNetwork"),
    ],
    "Algorithms and agents": [
        Entry("PPO", "loss policy_loss value_loss entropy_loss", is_called=False),
        Entry("MaskablePPO", is_called=False),
        Entry("Minibatch", "ratio", is_called=False),
        Entry("TwoStageAgent", is_called=False),
        Entry("MaskablePPOAgent", is_called=False),
        Entry("PPOAgent", is_called=False),
        Entry("PromptSampler", ALL),
    ],
    "Planning": [
        Entry("plan"),
        Entry("tools.vm.result.VMPlan", ALL, is_called=False),
        Entry("tools.storage.plan.pipeline.StoragePlan", ALL, is_called=False),
        Entry("tools.missions.pipeline.MissionPlan", ALL, is_called=False),
        Entry("tools.budget.plan.pipeline.BudgetPlan", ALL, is_called=False),
        Entry("tools.vm.check.report.check_vm"),
        Entry("planner.run_portfolio"),
        Entry("Allocator", ALL),
    ],
    "Voting with a live model": [
        Entry("vote"),
        Entry("Question", is_called=False),
        Entry("Sample", is_called=False),
        Entry("VoteResult", is_called=False),
    ],
    "Your own problem or solver": [
        Entry(
            "EpisodeProblem",
            "start decide view max_size read_instance file_pattern draw dead_end_penalty max_steps episode_state",
        ),
        Entry("View"),
        Entry("Report", is_called=False),
        Entry("Baselines"),
        Entry("Note"),
        Entry("Weight", is_called=False),
        Entry("data_file"),
        Entry("look_up"),
        Entry("Problem", ALL),
        Entry("Sizes"),
        Entry("core.problem.transition.Transition"),
        Entry("core.problem.transition.EpisodeState", is_called=False),
        Entry("check_problem"),
        Entry("ProblemSpec"),
        Entry("register"),
        Entry("Batch", ALL),
        Entry("Policy", is_called=False),
        Entry("PolicySolver"),
        Entry("SolverSpec"),
        Entry("Solution"),
    ],
    "The graph": [
        Entry("GraphSchema", "node_type relation"),
        Entry("Relation"),
        Entry("GraphWriter", "add_node add_edge add_decision add_menu add_pick finish_row", is_called=False),
        Entry("Graph", "n_rows choices decisions take concatenate", is_called=False),
    ],
    "The resource state": [
        Entry("Allocation", ALL, is_called=False),
        Entry("ResourceState", "of allocate reset unplaced free bins_with_room assign", is_called=False),
    ],
}

INTRODUCTION = """# Python API

Everything is imported from `allocenv`, unless its name shows a module. A program that uses these names
[keeps working after an upgrade](../how_to/upgrade.md). `PROBLEMS` holds the class of each built-in problem by its name.
`HEURISTICS` holds functions that take a random generator and return a policy for any problem.
`__version__` is the version of allocenv."""

OPENINGS = {
    "Errors": "The command line reports a `UserError` or an `OSError` in one line. Any other error is a bug, in "
    "allocenv or in your own code, and keeps its traceback.",
    "The graph": "`make(..., graph=True)` adds a graph to the observation. It is derived from the arrays, unless the "
    "problem [writes its own](../how_to/fast_problems.md#writing-a-graph).",
    "The resource state": "A `ResourceState` has a row for each episode, and an `Allocation` is a single one of them.",
}


def api_page() -> str:
    """Return a Markdown page with the signature and the docstring of every entry."""
    listings = {"The graph": _graph_tables(), "The resource state": _resource_arrays()}

    paragraphs = [INTRODUCTION]
    for title, entries in SECTIONS.items():
        paragraphs += [f"## {title}", OPENINGS.get(title, ""), *map(_entry, entries), listings.get(title, "")]
    return "\n\n".join(filter(None, paragraphs)) + "\n"


def _entry(entry: Entry) -> str:
    name = entry.name if "." not in entry.name else f"allocenv.{entry.name}"
    paragraphs = [f"### `{name}`"]
    if entry.is_called:
        paragraphs.append(f"`{name.rpartition('.')[2]}{_signature(entry.target)}`")
    paragraphs.append(as_markdown(inspect.getdoc(entry.target) or ""))

    for member_name in entry.member_names():
        member = getattr(entry.target, member_name, None)
        is_method = inspect.isroutine(member) and callable(member)
        paragraphs.append(f"#### `{member_name}{_signature(member) if is_method else ''}`")
        if _is_method_or_property(member):  # the class describes its plain attributes
            paragraphs.append(as_markdown(inspect.getdoc(member) or ""))
    return "\n\n".join(filter(None, paragraphs))


def _is_method_or_property(member: object) -> bool:
    return inspect.isroutine(member) or isinstance(member, (property, cached_property))


def _signature(target: Any) -> str:
    """Return the parameters with their defaults. Types are left out, since Python's versions print them differently."""
    parameters = [
        parameter.replace(annotation=parameter.empty, default=_default(parameter.default))
        for parameter in inspect.signature(target).parameters.values()
        if parameter.name != "self"
    ]
    return str(inspect.Signature(parameters)).replace("=Ellipsis", "=...")


def _default(value: object) -> object:
    is_plain = value is inspect.Parameter.empty or type(value) in (type(None), bool, int, float, str, tuple)
    return value if is_plain else ...


def _graph_tables() -> str:
    source = inspect.getsource(graph)
    tables = source[source.index("class Nodes(") : source.index("Table = ")].strip()
    return (
        "### The tables of a graph\n\nEach lists the entries of episode `b` from `starts[b]` up to `starts[b + 1]`, "
        f"and indices count through all episodes.\n\n```python\n{tables}\n```"
    )


def _resource_arrays() -> str:
    source = inspect.getsource(ResourceState)
    end = source.index("\n", source.index("n_bins: IntArray"))
    arrays = inspect.cleandoc(source[source.index("capacity: IntArray") : end])
    return (
        "### The arrays of a resource state\n\nThe items of a bin form a linked list, with the latest at its front."
        f"\n\n```python\n{arrays}\n```"
    )
