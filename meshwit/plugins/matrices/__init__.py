"""Matrices and vectors, dense and sparse, based on numpy and scipy."""

from meshwit.plugins.matrices.controller import Matrices, Matrix, MatrixSparse, Vector, VectorSparse
from meshwit.plugins.matrices.sparse import SparseMatrix, SparseVector

__all__ = ["Matrices", "Matrix", "MatrixSparse", "SparseMatrix", "SparseVector", "Vector", "VectorSparse"]
