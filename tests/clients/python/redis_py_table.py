#!/usr/bin/env python3
"""Sends the table of commands to a node of a cluster, with redis-py in both protocols: a node of many must say what a
node that is alone does, but for what is listed here.

    SCRIPT PORT...

PORT: where the nodes of a cluster listen on 127.0.0.1. It is emptied.
"""

import sys

import checks

DIFFERS = {
    # It is computed from what each node has at that moment, and one replica of three may follow a moment later.
    "several keys: DBSIZE": {"between": [0, 2]},
    "keys: DBSIZE": {"between": [0, 4]},
    # So many replicas have the connection's last write beside the first, by its level.
    "the server: WAIT 0 0": {"between": [0, 2]},
    "what is not offered: CLUSTER INFO": {"contains": "cluster_state:ok"},
}

for protocol in (2, 3):
    connection = checks.Raw(protocol)
    checks.check_table(connection, DIFFERS)
    connection.close()
print(f"redis_py_table.py: {checks.passed} passed, {checks.failed} failed")
sys.exit(1 if checks.failed else 0)
