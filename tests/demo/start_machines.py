#!/usr/bin/env python3
"""start_machines.py POOL NUMBER: what scale.py has in place of a cloud.

Starts so many local nodes with the settings of POOL.json in the current directory, and notes each
node's process id there as NAME.pid.
"""
import itertools
import json
import pathlib
import subprocess
import sys

from local_cluster import find_free_ports

pool, number = sys.argv[1], int(sys.argv[2])
command = json.loads(pathlib.Path(f"{pool}.json").read_text())
ports = find_free_ports(2 * number)
for http, gossip in zip(ports[::2], ports[1::2]):
    name = next(f"{pool}-{i}" for i in itertools.count(1)
                if not pathlib.Path(f"{pool}-{i}.log").exists())
    with open(f"{name}.log", "wb") as log:
        node = subprocess.Popen(
            [*command, f"--node.name={name}", f"--node.data_dir={pathlib.Path(name).resolve()}",
             f"--http.listen=127.0.0.1:{http}", f"--gossip.listen=127.0.0.1:{gossip}"],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    pathlib.Path(f"{name}.new").write_text(str(node.pid))
    pathlib.Path(f"{name}.new").rename(f"{name}.pid")
