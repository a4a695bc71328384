"""Aligns the abilities, needs and levels in a mission file to a single list of ability names."""

import re
from collections.abc import Sequence

from allocenv.problems.missions.readers.records import AMOUNT_FIELDS, PARTS_PER_UNIT, MissionRecord
from allocenv.problems.missions.readers.unknown_fields import looks_misspelt, suggestion_suffix
from allocenv.problems.missions.readers.values import PositionalAmounts

MAX_AMOUNT = 10**8  # the largest ability amount; keeps fleet totals well within an int32

DEFAULT_ABILITY = "any"  # used if the file names no abilities
ANYONE = "anyone"  # an extra ability that every entity has, for tasks that any one entity can do
ROUNDING_TOLERANCE = 1e-6
MAX_SYMBOL_LETTERS = 2  # case can matter in a symbol, such as mW or the driving licence C, but not in a word

_WORD_BREAKS = re.compile(r"[\s_()\[\]-]+")


def align_abilities(entities: Sequence[MissionRecord], tasks: Sequence[MissionRecord]) -> tuple[str, ...]:
    """Replace the records' abilities, needs and levels with lists in a common order, and return the ability names.

    Raises:
        InputError: a name is misspelt or ambiguous, a list has the wrong length, or an amount is out of range.
    """
    _unify_spellings(entities, tasks)
    if not any("abilities" in entity.given_fields for entity in entities):
        _give_all_abilities(entities, tasks)
    entity_abilities = _entity_ability_names(entities)
    abilities_have_names = not isinstance(entities[0]["abilities"], PositionalAmounts)
    task_only_abilities = _task_only_ability_names(tasks, entity_abilities) if abilities_have_names else []
    names = (*entity_abilities, *task_only_abilities)

    for entity in entities:
        _validate_ability_prefix(entity, "abilities", "ability", names)
        _validate_names(entity, "abilities", entity_abilities, task_only_abilities)
        _align_amounts(entity, "abilities", names)

    for task in tasks:
        _validate_ability_prefix(task, "needs", "need", names)
        for field_name in ("needs", "levels"):
            _validate_names(task, field_name, entity_abilities, task_only_abilities)
            _align_amounts(task, field_name, names)

        if task.is_break:
            continue  # it needs its entity, whatever that can do
        if "needs" not in task.given_fields:
            task.values["needs"] = _default_needs(task["levels"])
        elif not any(task["needs"]):
            raise task.error("needs", task["needs"], "at least one above 0")
    return names


def validate_levels(tasks: Sequence[MissionRecord], names: Sequence[str]) -> None:
    """Raise InputError for a minimum level of an ability that the task does not need: it would have no effect."""
    for task in tasks:
        for name, need, level in zip(names, task["needs"], task["levels"], strict=True):
            if level and not need:
                raise task.error(f"levels, {name}", level, f"{name} among the task's needs too")


def add_anyone_ability(
    entities: Sequence[MissionRecord], tasks: Sequence[MissionRecord], names: tuple[str, ...]
) -> tuple[str, ...]:
    """Make tasks with no needs require any one entity. Return the ability names, plus ANYONE if it was added."""
    if all(any(task["needs"]) for task in tasks):
        return names

    for entity in entities:
        entity["abilities"].append(1.0)
    for task in tasks:
        task["needs"].append(0.0 if any(task["needs"]) else 1.0)
        task["levels"].append(0.0)

    unique_name = ANYONE
    while unique_name in names:  # the file has its own ability of this name
        unique_name += "_"
    return (*names, unique_name)


def _unify_spellings(entities: Sequence[MissionRecord], tasks: Sequence[MissionRecord]) -> None:
    """Give each ability its first spelling. Spellings that occur together in one list remain different abilities."""
    records = [*entities, *tasks]
    all_amounts = [record.values[name] for record in records for name in AMOUNT_FIELDS if record.values.get(name)]
    lists = dict.fromkeys(map(tuple, all_amounts))
    distinct_names = {name for names in lists if len(set(map(_plain_name, names))) < len(names) for name in names}
    _validate_case_of_symbols(entities, distinct_names)

    first_spellings: dict[str, str] = {}
    spelling_of = {name: first_spellings.setdefault(_plain_name(name), name) for names in lists for name in names}
    for amounts in all_amounts:
        items = [(name if name in distinct_names else spelling_of[name], amount) for name, amount in amounts.items()]
        amounts.clear()
        amounts.update(items)


def _plain_name(name: str) -> str:
    """Return what the spellings of an ability have in common. Its words stay apart, so A-12 is not A1-2."""
    return _words(name).casefold()


def _words(name: str) -> str:
    return _WORD_BREAKS.sub(" ", name).strip()


def _validate_case_of_symbols(entities: Sequence[MissionRecord], distinct_names: set[str]) -> None:
    """Raise InputError if two entities have symbols that differ only in case. They may be one ability, or two."""
    first_spellings: dict[str, str] = {}
    for entity in entities:
        for name in entity["abilities"] or ():
            if sum(map(str.isalpha, name)) <= MAX_SYMBOL_LETTERS and name not in distinct_names:
                first = first_spellings.setdefault(_plain_name(name), name)
                if _words(first) != _words(name):
                    raise entity.error("abilities", name, f"{first!r}, or a name that differs in more than its case")


def _give_all_abilities(entities: Sequence[MissionRecord], tasks: Sequence[MissionRecord]) -> None:
    """Give each entity 1 of every ability that a task needs."""
    needed = [name for task in tasks for name in task["needs"] or {}]
    for entity in entities:
        entity.values["abilities"] = dict.fromkeys(needed or [DEFAULT_ABILITY], 1.0)


def _entity_ability_names(entities: Sequence[MissionRecord]) -> list[str]:
    """Return the names of the entities' abilities, in order of first appearance."""
    first = entities[0]
    if isinstance(first["abilities"], PositionalAmounts):
        return list(first["abilities"])  # the first list sets the length for all the others

    names = list(dict.fromkeys(name for entity in entities for name in entity["abilities"] or {}))
    if not names:
        raise first.error("abilities", first["abilities"], "at least one ability")
    return names


def _task_only_ability_names(tasks: Sequence[MissionRecord], entity_abilities: Sequence[str]) -> list[str]:
    """Return the abilities that tasks ask for but no entity has. The plan reports such tasks as unserved.

    Likely typos and list positions are left out, so that `_validate_names` rejects them.
    """
    names: list[str] = []
    for task in tasks:
        for name in [*(task["needs"] or {}), *(task["levels"] or {})]:
            is_new = name not in entity_abilities and name not in names
            is_list_position = name.isdecimal()
            if is_new and not is_list_position and not looks_misspelt(name, entity_abilities):
                names.append(name)
    return names


def _default_needs(levels: Sequence[float]) -> list[float]:
    """Return the needs of a task that states none: its minimum levels, or 1 if the mission has only one ability."""
    default_need = 1.0 if len(levels) == 1 else 0.0
    return [level or default_need for level in levels]


def _validate_ability_prefix(record: MissionRecord, field_name: str, prefix: str, names: Sequence[str]) -> None:
    """Raise InputError if an ability's column lacks its prefix, such as `electric` instead of `need_electric`."""
    if field_name in record.given_fields:
        return

    folded_names = {name.casefold() for name in names}
    for name, value in record.carried_fields.items():
        if name.casefold() in folded_names:
            raise record.error(name, value, f"the name {prefix}_{name}, or {field_name} like the other records")


def _align_amounts(record: MissionRecord, field_name: str, names: Sequence[str]) -> None:
    """Replace the record's abilities, needs or levels with a list in the order of `names`."""
    amounts: dict[str, float] = record[field_name] or {}
    _validate_range(record, field_name, amounts)
    record.values[field_name] = [amounts.get(name, 0.0) for name in names]


def _validate_names(
    record: MissionRecord, field_name: str, entity_abilities: Sequence[str], task_only_abilities: Sequence[str]
) -> None:
    """Raise InputError if the field is a list of the wrong length, or names an unknown ability."""
    amounts: dict[str, float] = record[field_name] or {}
    n_abilities = len(entity_abilities)
    if isinstance(amounts, PositionalAmounts) and len(amounts) != n_abilities:
        raise record.error(field_name, f"{len(amounts)} abilities", f"{n_abilities}, to match the first entity")

    for name in amounts:
        if name not in entity_abilities and name not in task_only_abilities:
            hint = suggestion_suffix(name, entity_abilities)
            raise record.error(field_name, name, f"an ability that an entity has: {', '.join(entity_abilities)}{hint}")


def _validate_range(record: MissionRecord, field_name: str, amounts: dict[str, float]) -> None:
    for name, amount in amounts.items():
        parts = amount * PARTS_PER_UNIT
        has_too_many_decimals = abs(parts - round(parts)) > ROUNDING_TOLERANCE
        if amount > MAX_AMOUNT / PARTS_PER_UNIT or has_too_many_decimals:
            expected = f"a number from 0 to {MAX_AMOUNT // PARTS_PER_UNIT} with at most three decimals"
            raise record.error(f"{field_name}, {name}", amount, expected)
