"""The model, and the parameters to try. The workers import this module too."""
from typing import Any

from sklearn.pipeline import make_pipeline  # type: ignore[import]
from sklearn.preprocessing import FunctionTransformer  # type: ignore[import]
from sklearn.svm import SVC  # type: ignore[import]

GRID = {"svc__C": [0.1, 1, 10], "svc__gamma": [0.02, 0.2]}


def scale_pixels(images: Any) -> Any:
    return images / 16


def build_model() -> Any:
    return make_pipeline(FunctionTransformer(scale_pixels), SVC())
