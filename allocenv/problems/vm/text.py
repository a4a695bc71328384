"""TODO."""

from collections.abc import Collection, Iterable, Sequence


def resolve_machine_names(names: Iterable[str], machines: Collection[str]) -> list[str]:
    """Return the names of machines as `machines` has them: with or without their domain, if only one fits."""

    def find(name: str) -> str:
        fitting = [pm for pm in machines if pm.startswith(f"{name}.") or name.startswith(f"{pm}.")]
        return fitting[0] if len(fitting) == 1 and name not in machines else name

    return list(dict.fromkeys(map(find, names)))


def cells_text(cells: Sequence[int]) -> str:
    """Format cells as `0` or `0+1`; an empty string if there are none."""
    return "+".join(map(str, cells))


def singular(reason: str) -> str:
    """Return the reason in the singular, to follow "1"."""
    verb, _, rest = reason.partition(" ")
    same = {"are": "is", "have": "has", "may": "may", "must": "must", "can": "can"}
    return f"{same.get(verb, f'{verb}s')} {rest.replace('their ', 'its ')}"
