"""The migrations of `formats.py`. Each describes what earlier versions have stored, so none may ever change."""

import re
from itertools import takewhile
from typing import Any

from allocenv.problems.registry import PROBLEMS, REGISTRY, built_in, built_in_names, is_user_defined, split_form
from allocenv.utils.errors import UserError
from allocenv.utils.migrations import UnconvertibleError

#: A run of format 1 could be resumed with other values of these.
_CHANGEABLE_KEYS = [
    f"train.{name}"
    for name in (
        *("total_steps", "checkpoint_every", "keep_checkpoints", "eval_every", "figures"),
        *("shard_timeout", "device", "num_threads", "env_threads"),
    )
]

#: The pretrained weights of version 0.17: their checksums, and the first version since 0.15 that had them.
_PRETRAINED_WEIGHTS = {
    "budget_maskable_ppo": ("637d5a55f1495651", (0, 15)),
    "budget_rounds": ("0b93b6594a882c2d", (0, 15)),
    "budget_two_stage": ("9658e23f46a31e20", (0, 15)),
    "missions_two_stage": ("ca8af5d3a7b444b4", (0, 15)),
    "storage_migration": ("9461288413488fc8", (0, 15)),
    "storage_two_stage": ("5852fe00cc1e8945", (0, 15)),
    "task_members": ("cc9f3b0bb2685418", (0, 15)),
    "task_preassign": ("979b280b3d6ed2a9", (0, 15)),
    "task_preassign_sac": ("f268d5dac6d2d398", (0, 15)),
    "task_two_stage": ("6fd1e2522811ac29", (0, 17)),
    "vm_two_stage": ("e85aa17e944fa553", (0, 15)),
    "vm_vmr2l": ("3fc047056b4ed0a5", (0, 15)),
    "voting_two_stage": ("da42180f0734ee1f", (0, 15)),
}


def config_without_guard(tables: dict[str, Any]) -> dict[str, Any]:
    """Remove storage's parameter `guard`. It never affected the windows on which an agent trains."""
    if _has_built_in_param(tables, "storage", "guard"):
        for name in ("params", "train_params"):
            if isinstance(tables.get(name), dict):
                tables[name] = {key: value for key, value in tables[name].items() if key != "guard"}
    return tables


def config_in_view(problem: str, view: int, tables: dict[str, Any]) -> dict[str, Any]:
    """Write the view that was a built-in problem's default, unless the config names one."""
    if _has_built_in_param(tables, problem, "view") and isinstance(params := tables.get("params", {}), dict):
        tables["params"] = {**params, "view": params.get("view", view)}
    return tables


def _has_built_in_param(tables: dict[str, Any], problem: str, param: str) -> bool:
    """Return whether a config's problem is this built-in one, or a subclass that does not declare the parameter itself.

    Every migration of a parameter asks this. It imports a user's class, so the config's imports must have been checked.
    """
    name = str(tables.get("problem"))
    if name in built_in_names():
        return name == problem or (name not in REGISTRY and name.startswith(f"{problem}/"))

    try:
        problem_class = PROBLEMS.find(split_form(name)[0])
    except UserError:  # the config's reader then says so
        return False

    own_classes = takewhile(is_user_defined, problem_class.__mro__)
    return built_in(problem_class) == problem and not any(param in vars(cls) for cls in own_classes)


def manifest_with_choices(manifest: dict[str, Any]) -> dict[str, Any]:
    """Add the settings that the user chose, the pretrained weights that the run began with, and each session's length.

    Only the first command shows any choices. The length and the schedule count as chosen too, so that they follow the
    next command. A length that was not recorded is None.
    """
    sessions = [{"total_steps": None, **session} for session in manifest.get("sessions", [])]
    first_session: dict[str, Any] = sessions[0] if sessions else {}
    settings = manifest.get("settings", {})

    command = first_session.get("command", "")
    names = re.findall(r"""--set[ =]['"]?([\w.]+)=""", command)
    names += [name for option, name in (("--init", "init"), ("--widen", "shards")) if option in command]
    chosen = [key for key in settings if any(f".{name}." in f".{key}." for name in names)]

    version = tuple(map(int, re.findall(r"\d+", first_session.get("versions", {}).get("allocenv") or "")))
    checksum, first_version = _PRETRAINED_WEIGHTS.get(settings.get("init"), (None, ()))
    return manifest | {
        "sessions": sessions,
        "chosen": sorted({*chosen, *_CHANGEABLE_KEYS}),
        "pretrained_weights": checksum if version >= first_version else None,
    }


def search_with_choices(document: dict[str, Any]) -> dict[str, Any]:
    """Add the version that began a search, what its values mean, and its user's choices, of which none is known."""
    if "engine" in document:
        advice = "Train with its best.toml, or start a new search with --set name=NAME"
        raise UnconvertibleError(f"a search from before version 0.16 cannot be continued. {advice}")

    conditions = document.get("search", {})
    version = conditions.get("the code of version")  # since 0.17
    return {"search": conditions, "version": version or "0.16", "chosen": [], "defaults_follow": version is not None}
