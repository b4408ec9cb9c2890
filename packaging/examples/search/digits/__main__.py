"""Searches for the best parameters. The fits run in the cluster."""
import joblib  # type: ignore[import]
from sklearn.datasets import load_digits  # type: ignore[import]
from sklearn.model_selection import GridSearchCV  # type: ignore[import]

import agentjobs
import agentjobs.joblib  # registers the back end "agentjobs"

from .model import GRID, build_model


def search_parameters() -> None:
    search = GridSearchCV(build_model(), GRID, cv=3, n_jobs=-1)
    with (agentjobs.Executor("search") as executor,
          joblib.parallel_backend("agentjobs", executor=executor)):
        search.fit(*load_digits(return_X_y=True))
    print(f"accuracy {search.best_score_:.3f} with {search.best_params_}")


if __name__ == "__main__":
    search_parameters()
