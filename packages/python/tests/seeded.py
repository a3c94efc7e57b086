"""Values that look like those of `uuid` and `secrets`, and are the same in each run of a test."""

from base64 import urlsafe_b64encode
from random import Random
from uuid import UUID

RANDOM = Random(0)


def uuid4() -> UUID:
    return UUID(bytes=RANDOM.randbytes(16), version=4)


def token_urlsafe(size: int = 32) -> str:
    return urlsafe_b64encode(RANDOM.randbytes(size)).decode().rstrip("=")


def token_hex() -> str:
    return RANDOM.randbytes(32).hex()
