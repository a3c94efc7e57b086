"""Makes effects comparable that contain random values, such as a token or a new row's UUID.

A value is replaced by a reference to the first effect that has it. So an email with another token than its account's
still differs.
"""

import re

REFERENCE = ", with the value of: "
"""Follows an effect's own text."""

_MIN_LENGTH = 6
_LONG_LENGTH = 16
"""A word of this length counts as random even if it has only small letters."""
_PIECE = re.compile(r"datetime\.\w+\([^)]*|(?:[\w-]|(?<=[0-9])[.:](?=[0-9]))+|.", re.DOTALL)
"""A word, or a character between words. A `.` or `:` between two digits is part of a word. The `repr` of a time is one
word, because its microseconds would look random."""
_TIME = re.compile(r"[:(]|^1[0-9.]{9,}$")
"""A time of day, a `repr` or a Unix time."""


def find_words(*effects: str) -> set[str]:
    return {word for effect in effects for word in _PIECE.findall(effect)}


def _looks_random(word: str) -> bool:
    """A time doesn't count, because two equal times in one run can differ in the next."""
    is_mixed = any(map(str.isdigit, word)) or any(map(str.isupper, word[1:]))
    return not _TIME.search(word) and len(word) >= (_MIN_LENGTH if is_mixed else _LONG_LENGTH)


def mask(effects: list[str], fixed: set[str] | None) -> list[str]:
    """`fixed` has the words that two runs without faults had in common, or is None if those runs were equal."""
    if fixed is None:
        return effects
    random = set(filter(_looks_random, find_words(*effects) - fixed))
    parts = []
    for words in map(_PIECE.findall, effects):
        # An effect that those runs lacked, such as an alert, must not become a value's origin.
        is_new = any(word not in random and word not in fixed for word in words)
        parts.append((is_new, "".join("<random>" if word in random else word for word in words), words))
    masked, origins = [], dict[str, str]()
    for _, text, words in sorted(parts):
        found = [origins.setdefault(word, text) for word in words if word in random]
        masked.append(REFERENCE.join([text, *(origin for origin in found if origin != text)]))
    return masked
