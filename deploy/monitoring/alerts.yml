# Alert rules for Prometheus. They expect the scrape job to be named "dpip".
groups:
  - name: dpip
    rules:
      - alert: DpipDown
        expr: up{job="dpip"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The node does not answer."
          description: "Run `dpip status` on its machine. If the node refuses to start, its output names the cause."

      - alert: DpipProblem
        expr: dpip_problem == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The node has a lasting problem, and its status is not ok."
          description: "`dpip status` lists the known problems, each with what to do."

      - alert: DpipRestarting
        expr: changes(process_start_time_seconds{job="dpip"}[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "The node keeps restarting."
          description: "Read node.log, and look in the system's log for a lack of memory."

      - alert: DpipRequestsFailing
        expr: >
          sum by (instance) (rate(dpip_package_failures_total[5m]))
          / sum by (instance) (rate(dpip_package_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the requests for packages fail."
          description: "dpip_errors_total has the kind of error, node.log the project."

      - alert: DpipSlowPages
        expr: histogram_quantile(0.95, rate(dpip_request_duration_seconds_bucket{route="simple"}[5m])) > 2.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Project pages are slow."
          description: "Check the latency of upstream and of the node's disk."

      - alert: DpipUpstreamDown
        expr: dpip_upstream_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The upstream index does not answer, or refuses all projects."
          description: "`dpip status` says why. Stored packages are served meanwhile."

      - alert: DpipMirrorStale
        # A mirror whose sync has never succeeded has no such time, and raises DpipProblem.
        expr: time() - dpip_mirror_last_success_timestamp_seconds > 2 * 86400
        labels: {severity: warning}
        annotations:
          summary: "No sync of the mirror has succeeded for two days."
          description: "`dpip mirror status` says why. If it shows no failure, check the job that runs the sync."

      - alert: DpipDatabaseDown
        expr: dpip_database_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The server cannot use the team's database, and misses new blocks and revocations."
          description: "`dpip status` says why, and how old its rules are. Uploads are refused meanwhile."

      - alert: DpipBucketDown
        expr: dpip_bucket_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The bucket does not answer, so private files cannot be downloaded."
          description: "`dpip status` says why. Public files come from upstream meanwhile."

      - alert: DpipCertificateExpiring
        expr: dpip_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate for HTTPS expires within two weeks."
          description: "Replace the files of the setting tls_files. If you have, node.log says why they are not used."

      - alert: DpipBackgroundTaskFailing
        expr: dpip_background_task_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A background task keeps failing."
          description: "`dpip status` says why."

      - alert: DpipRoutesUnreadable
        expr: dpip_problem{part="routes"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The routing table cannot be read, so no project is served."
          description: "`dpip status` says why. If state.db is damaged, restore a backup."

      - alert: DpipDataLost
        expr: dpip_lost_uploads > 0 or dpip_state_damaged == 1
        labels: {severity: critical}
        annotations:
          summary: "An uploaded package or state.db is missing or damaged."
          description: "`dpip status` says what is lost, and how to get it back. Keep your backups."

      - alert: DpipDiskFillingUp
        expr: dpip_disk_free_bytes / dpip_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 10 % of the disk is free."
          description: "Run `dpip store gc`, or set store_size."

      - alert: DpipDiskUnusable
        expr: dpip_problem{part="disk"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The data directory is full or read-only, so new packages are not kept."
          description: "Run `dpip store gc`, or mount the disk for writing and restart the node."

      - alert: DpipDamagedState
        expr: dpip_faults_total{fault="damaged-state"} > 0
        labels: {severity: warning}
        annotations:
          summary: "The node replaced a damaged database or key when it started."
          description: "node.log names the file. Run `dpip store verify`; a restart ends this alert."

      - alert: DpipDamagedFile
        expr: increase(dpip_faults_total{fault="damaged-file"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A stored package was damaged."
          description: "node.log names the file. Run `dpip store verify`, and check the disk."

      - alert: DpipWrongHash
        expr: increase(dpip_faults_total{fault="wrong-hash"}[1h]) > 0 or delta(dpip_peer_hash_mismatches[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A download had a wrong hash and was refused."
          description: "node.log names the file. Check upstream, proxies and peers."

      - alert: DpipPeersFailing
        expr: dpip_peers_failing / dpip_peers > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Most peers fail."
          description: "Run `dpip node open`; the page Network shows which, and why."

      - alert: DpipFewFileDescriptors
        expr: process_open_fds{job="dpip"} / process_max_fds > 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The node is running out of file descriptors."
          description: "Raise its limit (LimitNOFILE in systemd)."

      - alert: DpipClockWrong
        expr: abs(dpip_time_seconds - timestamp(dpip_time_seconds)) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The node's clock is wrong."
          description: "Synchronize it. Signed messages of peers and tokens depend on it."

      - alert: DpipPackageAlarm
        expr: delta(dpip_guard_alarms[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "There is a new alarm about a package."
          description: "`dpip status` lists the alarms, and `dpip rules explain` says more about each."
