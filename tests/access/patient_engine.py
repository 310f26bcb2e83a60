"""The engine's program for tests in which no request shall time out."""

from cluster.engine import main as program
from tests.patience import patient_clients


def main(argument):
    with patient_clients():
        program.main(argument)
