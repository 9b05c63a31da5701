// Eigen's products of dense and sparse matrices. Its OpenMP threads pass blocks to each other through std::atomic.
#include <Eigen/Dense>
#include <Eigen/Sparse>
#include <cstdio>
#include <cstdlib>

int main(int argc, char **argv) {
    const int size = 384;
    const int rounds = argc > 1 ? std::atoi(argv[1]) : 8;
    Eigen::MatrixXd dense = Eigen::MatrixXd::Identity(size, size);
    Eigen::SparseMatrix<double, Eigen::RowMajor> blur(size, size);
    for (int row = 0; row < size; row++)
        for (int step = 0; step < 4; step++) blur.insert(row, (row + step * step) % size) = 0.25;
    const Eigen::MatrixXd mix = blur;
    for (int round = 0; round < rounds; round++) dense = blur * (dense * mix);
    std::printf("%.6f\n", dense.trace());
}
