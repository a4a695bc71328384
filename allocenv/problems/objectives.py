"""The objectives of the built-in problems in words. They are found by name, so stored results get them too."""

from typing import Any

BUDGET_OBJECTIVE = "value per unit of tokens"

#: The present name of each objective that stored files know by an earlier one. Its numbers are the same.
RENAMED_OBJECTIVES = {"value per 100 rollouts": BUDGET_OBJECTIVE}

_DEFINITIONS = {
    "vm": {
        "fragment rate": "The fragment rate is the share of the free cores that no large VM can use.",
        "double-NUMA fragment rate": (
            "The double-NUMA fragment rate is the share of the free cores that no large VM on two NUMA nodes can use."
        ),
        "weight of the pending VMs": "The objective is the weight of the VMs that still wait for a machine.",
        "minus the share of empty machines": "The objective is the share of the machines without any VM, negated.",
        "imbalance": "The imbalance is the variance of the machines' loads.",
        "stranded share": "The stranded share is the part of the free GPUs that further pods cannot use.",
        "weighted sum of objectives": "The objective is the weighted sum that the parameter `objective` spells out.",
    },
    "storage": {
        "relative latency": "The relative latency is the latency divided by that with all data on the fast device.",
        "relative latency and wear": (
            "The objective is the latency plus a price for wearing out the fast device, divided by the latency with "
            "all data on that device."
        ),
    },
    "task": {
        "net value earned": "The net value is what the finished tasks earn, minus what their teams cost.",
    },
    "budget": {
        BUDGET_OBJECTIVE: (
            "The value roughly counts the prompts that get both right and wrong answers, and a unit is as many tokens "
            "as 100 rollouts of mean length take."
        ),
        "gain in accuracy": (
            "The gain in accuracy is the lead over the untrained model on held-out questions, in percentage points "
            "and averaged over the run."
        ),
    },
    "missions": {
        "makespan plus penalties": (
            "The makespan is the time at which the mission ends, and each task that is not served adds a penalty."
        ),
    },
    "voting": {
        "error rate": "The error rate is the share of the questions whose chosen answer is wrong.",
        "error rate + price of the tokens": (
            "The objective is the share of the questions whose chosen answer is wrong, plus a price for the tokens."
        ),
        "disagreement with the majority of all samples (no labels)": (
            "The objective is the share of the questions whose chosen answer is not that of most recorded samples."
        ),
        "disagreement with the majority of all samples (no labels) + price of the tokens": (
            "The objective is the share of the questions whose chosen answer is not that of most recorded samples, "
            "plus a price for the tokens."
        ),
    },
}


def define_objective(problem: str, objective: str) -> str:
    """Return a sentence that defines an objective of a problem such as `storage/migration`; empty for a user's own."""
    return _DEFINITIONS.get(problem.partition("/")[0], {}).get(objective, "")


def is_proxy(objective: str) -> bool:
    """Return whether agents have gained on an objective without gaining on the real system that it stands for."""
    return objective == BUDGET_OBJECTIVE


def with_present_objective(entries: dict[str, Any]) -> dict[str, Any]:
    """Return the entries of a stored file with the present name of its `objective`. This is a migration."""
    name = RENAMED_OBJECTIVES.get(str(entries.get("objective")))
    return entries if name is None else entries | {"objective": name}
