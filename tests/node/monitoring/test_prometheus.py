"""The alert rules and the dashboard, in a real Prometheus that scrapes a node with faults."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http.client import IncompleteRead
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from tests.features.peers.processes import fetch
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node_process
from tests.lib.ports import free_port
from tests.lib.programs import ROOT, require
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.node.http.serving import with_tls
from tests.node.seeded import download

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]
RULES = ROOT / "deploy" / "monitoring" / "alerts.yml"
DASHBOARD = RULES.with_name("grafana-dashboard.json")
SERIES = {
    "DpipRestarting": {'process_start_time_seconds{job="dpip"}': "0+60x20"},
    "DpipSlowPages": {
        f'dpip_request_duration_seconds_bucket{{route="simple",le="{bound}"}}': f"0+{step}x20"
        for bound, step in (("2.5", 1), ("5.0", 9), ("+Inf", 9))
    },
    "DpipBackgroundTaskFailing": {"dpip_background_task_up": "0x20"},
    "DpipDataLost": {"dpip_lost_uploads": "1x20"},
    "DpipRoutesUnreadable": {'dpip_problem{part="routes"}': "1x20"},
    "DpipDiskFillingUp": {"dpip_disk_free_bytes": "5x20", "dpip_disk_size_bytes": "100x20"},
    "DpipDiskUnusable": {'dpip_problem{part="disk"}': "1x20"},
    "DpipPeersFailing": {"dpip_peers": "3x20", "dpip_peers_failing": "2x20"},
    "DpipFewFileDescriptors": {
        'process_open_fds{job="dpip"}': "250x20",
        'process_max_fds{job="dpip"}': "256x20",
    },
    "DpipPackageAlarm": {"dpip_guard_alarms": "0x10 1x10"},
    "DpipMirrorStale": {"dpip_mirror_last_success_timestamp_seconds": "-200000x20"},
    "DpipClockWrong": {"dpip_time_seconds": "3600+60x20"},
}
"""Faults that take long or need root, as the series that they cause."""
ALSO_FIRING = {"DpipRoutesUnreadable": ["DpipProblem"], "DpipDiskUnusable": ["DpipProblem"]}
"""These faults are known problems too, and have lasted long enough for the general alert."""


@contextmanager
def prometheus(folder: Path, node_url: str) -> Iterator[str]:
    program = require("prometheus", "prometheus/usr/bin/prometheus")
    targets = [{"targets": [node_url.removeprefix("http://")]}]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "dpip", "static_configs": targets}],
    }
    (folder / "config.yml").write_text(json.dumps(config))
    flags = [
        "--config.file=config.yml",
        "--storage.tsdb.path=data",
        "--web.listen-address=127.0.0.1:0",
    ]
    log = folder / "prometheus.log"
    with log.open("w") as file, subprocess.Popen([program, *flags], cwd=folder, stderr=file) as run:
        try:
            until(lambda: "ready to receive" in log.read_text())
            yield (
                "http://"
                + until(lambda: re.findall(r"address=(127.0.0.1:\d\d+)", log.read_text()))[0]
            )
        finally:
            run.kill()


def test_faults_raise_alerts_and_every_panel_has_data(tmp_path: Path) -> None:
    home, good, bad = tmp_path / "home", wheel("good", "1.0"), wheel("bad", "1.0")
    home.mkdir()
    (home / "cache.db").write_bytes(b"rubbish" * 1000)
    with (
        FixtureIndex() as index,
        node_process(
            home, "--index-url", index.url, port=0, **with_tls(tmp_path, free_port())
        ) as running,
        prometheus(tmp_path, running.url) as url,
    ):

        def query(expression: str) -> Any:
            answer = fetch(f"{url}/api/v1/query?{urlencode({'query': expression})}")
            return json.loads(answer)["data"]["result"]

        def alerts() -> set[str]:
            return {row["metric"]["alertname"] for row in query("ALERTS")}

        expected = {"DpipDamagedFile", "DpipWrongHash", "DpipUpstreamDown", "DpipRequestsFailing"}
        index.add("good", good)
        index.add("bad", bad)
        download(running, index, "good")
        until(lambda: "DpipDamagedState" in alerts())
        assert not alerts() & expected

        (stored,) = home.rglob(good.filename)
        stored.unlink()
        stored.write_bytes(good.content[:100])
        download(running, index, "good")
        fetch(f"{running.simple}bad/")
        index.switches.wrong_bytes = True
        with suppress(IncompleteRead):
            ask(running.url, f"/files/{bad.sha256}/{bad.filename}")
        index.switches.status = 500
        ask(running.url, "/simple/other/")
        assert "GET /simple/other/ failed" in (home / "node.log").read_text()
        until(lambda: alerts() >= expected)
        assert b"The upstream index does not answer." in fetch(running.url)

        expressions = re.findall(r"\b(?:dpip|process)_\w+", RULES.read_text())
        for panel in json.loads(DASHBOARD.read_text())["panels"]:
            expressions += [target["expr"] for target in panel["targets"]]
        # Only a server with a database and a bucket has these: see tests/servers/test_outages.py.
        of_others = {"dpip_database_up", "dpip_bucket_up"}
        # And only a mirror this one: see tests/faults/test_views_of_health.py.
        of_others.add("dpip_mirror_last_success_timestamp_seconds")
        for expression in sorted(set(expressions) - of_others):
            filled = re.sub(r"\$__\w+", "5m", expression).replace("$instance", ".*")
            until(partial(query, filled))
        running.kill()
        until(lambda: "DpipDown" in alerts())


def test_the_other_alerts_fire(tmp_path: Path) -> None:
    promtool = require("promtool", "prometheus/usr/bin/promtool")
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "promql_expr_test": [
                {
                    "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                    "eval_time": "20m",
                    "exp_samples": [
                        {"labels": f'{{alertname="{name}"}}', "value": 1}
                        for name in [alert, *ALSO_FIRING.get(alert, [])]
                    ],
                }
            ],
        }
        for alert, series in SERIES.items()
    ]
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    subprocess.run([promtool, "test", "rules", tmp_path / "tests.yml"], check=True)
