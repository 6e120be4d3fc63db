"""A hyperparameter search on all devices: `python search.py`. Needs scikit-learn."""

import joblib
from sklearn.datasets import load_digits
from sklearn.model_selection import GridSearchCV
from sklearn.svm import SVC

import meshwit

meshwit.register_joblib()
search = GridSearchCV(SVC(), {"C": [0.1, 1, 10], "gamma": [1e-4, 1e-3, 1e-2]}, cv=3, n_jobs=-1)
with joblib.parallel_config("meshwit"):
    search.fit(*load_digits(return_X_y=True))
print(search.best_params_, f"{search.best_score_:.4f}")
