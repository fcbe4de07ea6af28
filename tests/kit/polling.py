# SPDX-License-Identifier: MIT
"""Waiting for a condition without taking the processor from the programs under test.

Many conditions start a program, which costs ten times as much under a sanitizer. So the pause after an attempt grows with
its CPU time. It stays short for cheap conditions, and at the beginning of a wait."""
import resource
import time

PATIENCE = 180.0  # seconds until something that must happen counts as never happening
LONGEST_PAUSE = 0.25


def cpu_seconds():
    """Of this thread, and of the programs that have ended."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.thread_time() + children.ru_utime + children.ru_stime


def poll(condition, patience, shortest_pause):
    """Return the first true value of condition(), or None after `patience` seconds."""
    began = time.monotonic()
    while True:
        before = cpu_seconds()
        if result := condition():
            return result
        waited = time.monotonic() - began
        if waited > patience:
            return None
        time.sleep(max(shortest_pause, min(20 * (cpu_seconds() - before), waited / 3, LONGEST_PAUSE)))


def wait_for(what, condition, patience=PATIENCE, pause=0.02, error=AssertionError):
    """Return the first true value of condition(), or raise `error` after `patience` seconds."""
    if result := poll(condition, patience, pause):
        return result
    raise error(f"did not come about: {what}")
