"""Tests that import the agent libraries. test_libraries.py runs them in a child process."""
