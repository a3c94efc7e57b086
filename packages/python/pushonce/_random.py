"""Makes effects comparable that contain random values, such as a token or a new row's UUID.

A value is replaced by the first effect that has it. So an email with another token than its account's still differs.
"""

import re

# The `repr` of a time is one word, because its microseconds would look random.
_WORD = re.compile(r"datetime\.\w+\([^)]*|[\w.:-]+")
_RANDOM = re.compile(r"(?=.*\d).{6}|.{16}")
_TIME = re.compile(r".*[:(]|(?=.{10})-?\d*\.?\d*$")
"""A time doesn't count as random, because two equal times in one run can differ in the next."""


def find_words(*effects: str) -> set[str]:
    return {word for effect in effects for word in _WORD.findall(effect)}


def mask(effects: list[str], fixed: set[str] | None) -> list[str]:
    """`fixed` has the words that two runs without faults had in common, or is None if those runs were equal."""
    if fixed is None:
        return effects
    random = {word: "<random>" for word in find_words(*effects) - fixed if _RANDOM.match(word) and not _TIME.match(word)}
    masked, origins = [], dict[str, str]()
    for own, effect in sorted((_replace(effect, random), effect) for effect in effects):
        shared = [word for word in find_words(effect) if word in random and origins.setdefault(word, own) != own]
        masked.append(_replace(effect, random | {word: f"<as in: {origins[word]}>" for word in shared}))
    return masked


def _replace(effect: str, words: dict[str, str]) -> str:
    return _WORD.sub(lambda match: words.get(match[0], match[0]), effect)
