"""Reasons why a VM or pod may not move, and the values of `--allow` that lift them.

Reasons are worded to follow a count: "3 pods hold an emptyDir". This module defines the reasons that `--allow` or the
planner refer to; each reader adds its own.
"""

from collections.abc import Collection

JOB = "belong to a job that would restart from the beginning"
MEMORY_VOLUME = "hold an emptyDir in memory"
LOCAL_VOLUME = "hold an emptyDir or hostPath"
SHUT_OFF = "can only migrate cold (shut off)"
CONTAINER = "can only migrate by a restart (containers)"

TOPOLOGY_SPREAD = "have a topology spread constraint that a move might break"
UNEVEN_SPREAD = "are spread unevenly, and move only to repair that"
POD_NOT_READY = "are not ready, and may not become ready elsewhere either"

# These switches lift no pin reason.
REPLICAS_TOGETHER = "replicas-together"  # all of a controller's pods may end up on one node
GPU_MODELS = "gpu-models"  # a pod may move to another model of GPU
OTHER_SCHEDULERS = "other-schedulers"  # pods may move to make room for the pending pods of any scheduler

ALLOW_SWITCHES: dict[str, tuple[str, ...]] = {
    "jobs": (JOB,),
    "memory-volumes": (MEMORY_VOLUME,),
    "local-volumes": (LOCAL_VOLUME, MEMORY_VOLUME),  # losing local data includes data in memory
    "offline": (SHUT_OFF, CONTAINER),
    REPLICAS_TOGETHER: (),
    GPU_MODELS: (),
    OTHER_SCHEDULERS: (),
}


def ignored_pin_reasons(allow: Collection[str]) -> set[str]:
    """Return the pin reasons to ignore, given keys of `ALLOW_SWITCHES`."""
    return {reason for switch in allow for reason in ALLOW_SWITCHES[switch]}
