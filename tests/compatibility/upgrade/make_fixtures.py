"""Writes the fixtures that are missing: `python -m tests.compatibility.upgrade.make_fixtures`.

Each is an archive with what a scenario has left: a data directory for each node, perhaps a backup,
and expected.json. After a release, add it to scenarios.py, and keep the earlier archives.
"""

import json
import tarfile
from pathlib import Path
from random import Random

from tests.compatibility.upgrade.scenarios import SCENARIOS, cluster_of

FIXTURES = Path(__file__).parent / "fixtures"


def make(name, file):
    release, size, scenario = SCENARIOS[name]
    with cluster_of(release, size) as cluster:
        expected = scenario(release, cluster, Random(name)) | {"members": list(cluster.nodes)}
        (cluster.directory / "expected.json").write_text(json.dumps(expected))
        with tarfile.open(file, "w:xz") as archive:
            for node in cluster:
                archive.add(node.data, node.name)
            for other in filter(Path.is_file, cluster.directory.iterdir()):
                archive.add(other, other.name)


if __name__ == "__main__":
    for each in SCENARIOS:
        if not (path := FIXTURES / f"{each}.tar.xz").exists():
            make(each, path)
