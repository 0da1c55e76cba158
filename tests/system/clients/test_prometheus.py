"""The metrics, the alert rules and the dashboard, with Debian's Prometheus and node_exporter."""

import json
import re
import subprocess
from urllib.parse import urlencode

import pytest

from raftd.api.metrics.families import HELP
from tests.raftd.etcd.clients import raftctl
from tests.raftd.metrics.reading import get
from tests.support.daemons.cluster import Cluster, free_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until
from tests.system.clients.programs import running
from tests.system.clients.unpacking import unpacked

pytestmark = pytest.mark.system
RULES = REPOSITORY / "packaging/monitoring/prometheus-alerts.yml"
DASHBOARD = RULES.with_name("grafana-dashboard.json")
PACKAGES = {"bookworm": ["prometheus"], "trixie": ["prometheus", "promtool"]}


@pytest.fixture(params=["bookworm", pytest.param("trixie", marks=pytest.mark.long)])
def programs(request):
    return unpacked(request.param, *PACKAGES[request.param], "prometheus-node-exporter") / "usr/bin"


def test_each_alert_rule_is_tested_and_only_existing_metrics_are_used(programs):
    cases = REPOSITORY / "tests/system/clients/alerts.yml"
    subprocess.run([programs / "promtool", "test", "rules", cases], check=True)
    tested = set(re.findall(r'alertname="(\w+)"', cases.read_text()))
    assert tested == set(re.findall(r"alert: (\w+)", RULES.read_text()))
    used = re.findall(r"raftd_(\w+)", RULES.read_text() + DASHBOARD.read_text())
    assert {re.sub(r"_(bucket|count)$", "", name) for name in used} <= HELP.keys()


def test_node_exporter_serves_the_files_of_several_nodes(programs, cluster, tmp_path):
    for node in cluster:
        raftctl(node, f"metrics --file {tmp_path}/{node.name}.prom")
    text = (tmp_path / "node1.prom").read_bytes()
    subprocess.run([programs / "promtool", "check", "metrics"], input=text, check=True)
    address = f"127.0.0.1:{free_port()}"
    with running(
        programs / "prometheus-node-exporter",
        *(f"--web.listen-address={address}", "--collector.disable-defaults"),
        *("--collector.textfile", f"--collector.textfile.directory={tmp_path}"),
    ):
        served = wait_until(lambda: get(address, "/metrics")[1], "node_exporter answers")
    assert "node_textfile_scrape_error 0" in served
    assert served.count("\nraftd_term{") == 3


@pytest.mark.long
def test_the_dashboard_has_data_and_two_killed_nodes_raise_an_alert(programs, tmp_path):
    address, *targets = (f"127.0.0.1:{free_port()}" for _ in range(4))
    configuration = {
        "global": {"scrape_interval": "3s", "evaluation_interval": "1s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "raftd", "static_configs": [{"targets": targets}]}],
    }
    (tmp_path / "prometheus.yml").write_text(json.dumps(configuration))

    def ask(what, **parameters):
        status, text = get(address, f"/api/v1/{what}?{urlencode(parameters)}")
        assert status == 200, text
        return json.loads(text)["data"]

    def data_of(query):
        cluster.wait_until_writable(cluster["node1"])
        found = ask("query", query=query)["result"]
        return [each["metric"] for each in found if each["value"][1] != "NaN"]

    def firing():
        return [each for each in ask("alerts")["alerts"] if each["state"] == "firing"]

    with (
        Cluster(3, log="info") as cluster,
        running(
            *(programs / "prometheus", f"--web.listen-address={address}"),
            *(f"--config.file={tmp_path}/prometheus.yml", f"--storage.tsdb.path={tmp_path}/data"),
        ),
    ):
        for node, target in zip(cluster, targets, strict=True):
            node.settings["metrics"] = {"listen": target}
        cluster.start()
        wait_until(lambda: get(address, "/-/ready")[0] == 200, "Prometheus is ready")
        cluster_id = wait_until(lambda: data_of("raftd_info"), "a scrape", 60)[0]["cluster_id"]
        text = DASHBOARD.read_text().replace("$cluster", cluster_id)
        for panel in json.loads(text.replace("$__rate_interval", "1m"))["panels"]:
            for target in panel["targets"]:
                found = wait_until(lambda query=target["expr"]: data_of(query), target["expr"])
                legend = re.findall(r"{{(\w+)}}", target["legendFormat"])
                assert not legend or legend[0] in found[0]
        assert firing() == []
        cluster["node2"].kill()
        cluster["node3"].kill()
        (alert,) = wait_until(firing, "an alert fires", 120)
        print(alert)
        assert alert["labels"]["alertname"] == "RaftdNoQuorum"
        assert cluster_id in alert["annotations"]["summary"]
