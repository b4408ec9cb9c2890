"""Where the figures come from. A real report would ask a database."""
import collections
import csv


def sum_by_product(path: str, region: str) -> list[tuple[str, int]]:
    """Returns each product with its number of items sold, the best seller first."""
    sold: collections.Counter[str] = collections.Counter()
    with open(path, newline="", encoding="utf-8") as f:
        for order in csv.DictReader(f):
            if order["region"] == region:
                sold[order["product"]] += int(order["items"])
    return sold.most_common()
