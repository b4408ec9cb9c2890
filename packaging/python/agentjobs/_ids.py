"""The ids of runs, which are ULIDs."""
DIGITS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"


def format_id(value: int) -> str:
    return "".join([DIGITS[value >> shift & 31] for shift in range(125, -1, -5)])


def parse_id(text: str) -> int:
    value = 0
    for digit in text:
        value = value * 32 + DIGITS.index(digit)
    return value


def compute_run_id(batch_id: str, index: int) -> str:
    """The ids of a batch's runs count up from its own."""
    return format_id(parse_id(batch_id) + index + 1)
