"""Turns values into payloads, and outputs into values."""
import json
from typing import Any

from ._errors import Error


class Codec:
    """JSON in both directions. Bytes are sent as they are."""

    def encode_value(self, value: Any) -> bytes:
        if isinstance(value, (bytes, bytearray, memoryview)):
            return bytes(value)
        return json.dumps(value).encode()

    def build_headers(self) -> dict[str, str]:
        """Returns further headers for the request that submits such payloads."""
        return {}

    def decode_output(self, output: bytes) -> Any:
        try:
            return json.loads(output) if output.strip() else None
        except ValueError:
            raise Error(f"the output {output[:60]!r} is not JSON; raw=True returns bytes") from None

    def decode_failure(self, run_id: str, output: bytes) -> BaseException | None:
        """Returns the exception in a failed run's output, if this codec trusts one."""
        return None


class RawCodec(Codec):
    """Text is sent as UTF-8, and outputs stay bytes."""

    def encode_value(self, value: Any) -> bytes:
        return value.encode() if isinstance(value, str) else super().encode_value(value)

    def decode_output(self, output: bytes) -> Any:
        return output
