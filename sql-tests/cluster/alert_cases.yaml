# For `promtool test rules`. In each case the alert must fire for the node or job "a", and not for "b".
rule_files: [../../k8s/monitoring/alerts.yaml]
evaluation_interval: 5m
tests:
  - name: PyqlDiskLow
    interval: 5m
    input_series:
      - {series: 'pyql_disk_free_bytes{instance="a"}', values: 90x9}
      - {series: 'pyql_disk_free_bytes{instance="b"}', values: 110x9}
      - {series: 'pyql_disk_size_bytes{instance="a"}', values: 1000x9}
      - {series: 'pyql_disk_size_bytes{instance="b"}', values: 1000x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlDiskLow", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlDiskLow", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlDiskFillsUp
    interval: 5m
    input_series:
      - {series: 'pyql_disk_free_bytes{instance="a"}', values: 4000-20x40}
      - {series: 'pyql_disk_free_bytes{instance="b"}', values: 4000-5x40}
      - {series: 'pyql_disk_size_bytes{instance="a"}', values: 10000x40}
      - {series: 'pyql_disk_size_bytes{instance="b"}', values: 10000x40}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlDiskFillsUp", alertstate="firing"}
        eval_time: 3h
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlDiskFillsUp", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlMemoryHigh
    interval: 5m
    input_series:
      - {series: 'pyql_memory_resident_bytes{instance="a"}', values: 95x9}
      - {series: 'pyql_memory_resident_bytes{instance="b"}', values: 85x9}
      - {series: 'pyql_memory_limit_bytes{instance="a"}', values: 100x9}
      - {series: 'pyql_memory_limit_bytes{instance="b"}', values: 100x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlMemoryHigh", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlMemoryHigh", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlArchiveFailing
    interval: 5m
    input_series:
      - {series: 'pyql_archive_failing{instance="a"}', values: 1x9}
      - {series: 'pyql_archive_failing{instance="b"}', values: 0x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlArchiveFailing", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlArchiveFailing", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlArchiveMismatch
    interval: 5m
    input_series:
      - {series: 'pyql_archive_mismatch{instance="a"}', values: 1x9}
      - {series: 'pyql_archive_mismatch{instance="b"}', values: 0x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlArchiveMismatch", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlArchiveMismatch", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlArchiveOfOtherCluster
    interval: 5m
    input_series:
      - {series: 'pyql_archive_other_cluster{instance="a"}', values: 1x9}
      - {series: 'pyql_archive_other_cluster{instance="b"}', values: 0x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlArchiveOfOtherCluster", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlArchiveOfOtherCluster", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlArchiveBehind
    interval: 5m
    input_series:
      - {series: 'pyql_archive_lag_seconds{instance="a"}', values: 400x9}
      - {series: 'pyql_archive_lag_seconds{instance="b"}', values: 6x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlArchiveBehind", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlArchiveBehind", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlBackupOverdue
    interval: 5m
    input_series:
      - {series: 'pyql_backup_overdue_seconds{instance="a"}', values: 30000x9}
      - {series: 'pyql_backup_overdue_seconds{instance="b"}', values: 600x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlBackupOverdue", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlBackupOverdue", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlArchiveMissing
    interval: 5m
    input_series:
      - {series: 'pyql_ready{job="a", instance="1"}', values: 1x9}
      - {series: 'pyql_ready{job="a", instance="2"}', values: 1x9}
      - {series: 'pyql_archive_failing{job="a", instance="2"}', values: 0x9}
      - {series: 'pyql_ready{job="b", instance="3"}', values: 1x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlArchiveMissing", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlArchiveMissing", alertstate="firing", severity="warning", job="a", instance="1"}', value: 1}
  - name: PyqlCertificateEnds
    interval: 5m
    input_series:
      - {series: 'pyql_certificate_end_seconds{instance="a"}', values: 500000x9}
      - {series: 'pyql_certificate_end_seconds{instance="b"}', values: 5000000x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlCertificateEnds", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlCertificateEnds", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlVersionsDiffer
    interval: 5m
    input_series:
      - {series: 'pyql_build_info{job="a", instance="1", version="1"}', values: 1x90}
      - {series: 'pyql_build_info{job="a", instance="2", version="2"}', values: 1x90}
      - {series: 'pyql_build_info{job="b", instance="3", version="2"}', values: 1x90}
      - {series: 'pyql_build_info{job="b", instance="4", version="2"}', values: 1x90}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlVersionsDiffer", alertstate="firing"}
        eval_time: 7h
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlVersionsDiffer", alertstate="firing", severity="warning", job="a"}', value: 1}
  - name: PyqlNoLeader
    interval: 1m
    input_series:
      - {series: 'pyql_leader{job="a"}', values: 0x30}
      - {series: 'pyql_leader{job="b", instance="1"}', values: 0x30}
      - {series: 'pyql_leader{job="b", instance="2"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlNoLeader", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlNoLeader", alertstate="firing", severity="critical", job="a"}', value: 1}
  - name: PyqlAllNodesDown
    interval: 1m
    input_series:
      - {series: 'pyql_ready{job="a"}', values: 1x10}
      - {series: 'pyql_ready{job="b"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlAllNodesDown", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlAllNodesDown", alertstate="firing", severity="critical", job="a"}', value: 1}
  - name: PyqlNodeOutOfQuorum
    interval: 1m
    input_series:
      - {series: 'pyql_in_quorum{instance="a"}', values: 0x30}
      - {series: 'pyql_in_quorum{instance="b"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlNodeOutOfQuorum", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlNodeOutOfQuorum", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlClusterWithoutQuorum
    interval: 1m
    input_series:
      - {series: 'pyql_clusters_without_quorum{instance="a"}', values: 1x30}
      - {series: 'pyql_clusters_without_quorum{instance="b"}', values: 1x30}
      - {series: 'pyql_in_quorum{instance="a"}', values: 1x30}
      - {series: 'pyql_in_quorum{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlClusterWithoutQuorum", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlClusterWithoutQuorum", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlMemberDamaged
    interval: 1m
    input_series:
      - {series: 'pyql_damaged_members{instance="a"}', values: 1x30}
      - {series: 'pyql_damaged_members{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlMemberDamaged", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlMemberDamaged", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlDamagedFilesKept
    interval: 1m
    input_series:
      - {series: 'pyql_damaged_directories{instance="a"}', values: 1x30}
      - {series: 'pyql_damaged_directories{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlDamagedFilesKept", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlDamagedFilesKept", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlInvariantViolated
    interval: 1m
    input_series:
      - {series: 'pyql_invariant_violations_total{instance="a"}', values: 1x30}
      - {series: 'pyql_invariant_violations_total{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlInvariantViolated", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlInvariantViolated", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlSecondCluster
    interval: 1m
    input_series:
      - {series: 'pyql_second_cluster{instance="a"}', values: 1x30}
      - {series: 'pyql_second_cluster{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlSecondCluster", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlSecondCluster", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlNodeNotReady
    interval: 1m
    input_series:
      - {series: 'pyql_ready{instance="a"}', values: 0x30}
      - {series: 'pyql_ready{instance="b"}', values: 0x30}
      - {series: 'pyql_in_quorum{instance="a"}', values: 1x30}
      - {series: 'pyql_in_quorum{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlNodeNotReady", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlNodeNotReady", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlNodeMissing
    interval: 1m
    input_series:
      - {series: 'pyql_nodes_missing{job="a"}', values: 1x30}
      - {series: 'pyql_nodes_missing{job="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlNodeMissing", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlNodeMissing", alertstate="firing", severity="warning", job="a"}', value: 1}
  - name: PyqlLeaderChangesOften
    interval: 1m
    input_series:
      - {series: 'pyql_leader_changes_total{job="a"}', values: 0+1x30}
      - {series: 'pyql_leader_changes_total{job="b"}', values: 0x20 3x10}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlLeaderChangesOften", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlLeaderChangesOften", alertstate="firing", severity="warning", job="a"}', value: 1}
  - name: PyqlNodeLags
    interval: 1m
    input_series:
      - {series: 'pyql_node_lag_entries{instance="a"}', values: 6000x30}
      - {series: 'pyql_node_lag_entries{instance="b"}', values: 100x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlNodeLags", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlNodeLags", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlDiskFull
    interval: 1m
    input_series:
      - {series: 'pyql_disk_full{instance="a"}', values: 1x30}
      - {series: 'pyql_disk_full{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlDiskFull", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlDiskFull", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlClusterStalled
    interval: 1m
    input_series:
      - {series: 'pyql_clusters_stalled{instance="a"}', values: 1x30}
      - {series: 'pyql_clusters_stalled{instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlClusterStalled", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlClusterStalled", alertstate="firing", severity="critical", instance="a"}', value: 1}
  - name: PyqlReplicaNotInSync
    interval: 1m
    input_series:
      - {series: 'pyql_replica_state{job="a", replica="1", state="out_of_sync"}', values: 1x30}
      - {series: 'pyql_replica_state{job="b", replica="1", state="in_sync"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlReplicaNotInSync", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlReplicaNotInSync", alertstate="firing", severity="warning", job="a", replica="1"}', value: 1}
  - name: PyqlReplicaQuarantined
    interval: 1m
    input_series:
      - {series: 'pyql_replica_state{job="a", replica="1", state="quarantined"}', values: 1x30}
      - {series: 'pyql_replica_state{job="b", replica="1", state="out_of_sync"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlReplicaQuarantined", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlReplicaQuarantined", alertstate="firing", severity="critical", job="a", replica="1"}', value: 1}
  - name: PyqlLongTransaction
    interval: 1m
    input_series:
      - {series: 'pyql_oldest_transaction_seconds{instance="a"}', values: 0+60x30}
      - {series: 'pyql_oldest_transaction_seconds{instance="b"}', values: 30x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlLongTransaction", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlLongTransaction", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlReplicaSlow
    interval: 1m
    input_series:
      - {series: 'pyql_replica_slow{job="a", replica="1"}', values: 1x30}
      - {series: 'pyql_replica_slow{job="b", replica="1"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlReplicaSlow", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlReplicaSlow", alertstate="firing", severity="warning", job="a", replica="1"}', value: 1}
  - name: PyqlLongLockWait
    interval: 1m
    input_series:
      - {series: 'pyql_longest_lock_wait_seconds{instance="a"}', values: 0+60x30}
      - {series: 'pyql_longest_lock_wait_seconds{instance="b"}', values: 5x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlLongLockWait", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlLongLockWait", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: PyqlSqlErrors
    interval: 1m
    input_series:
      - {series: 'pyql_sql_errors_total{job="a", kind="internal"}', values: 0+10x30}
      - {series: 'pyql_sql_errors_total{job="b", kind="conflict"}', values: 0+10x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlSqlErrors", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlSqlErrors", alertstate="firing", severity="warning", job="a", kind="internal"}', value: 1}
  - name: PyqlRestErrors
    interval: 1m
    input_series:
      - {series: 'pyql_http_errors_total{job="a", status="5xx"}', values: 0+10x30}
      - {series: 'pyql_http_errors_total{job="b", status="4xx"}', values: 0+10x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlRestErrors", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlRestErrors", alertstate="firing", severity="warning", job="a"}', value: 1}
  - name: PyqlSlowWrites
    interval: 1m
    input_series:
      - {series: 'pyql_write_stage_seconds_bucket{job="a", stage="answer", le="1"}', values: 0+90x30}
      - {series: 'pyql_write_stage_seconds_bucket{job="b", stage="answer", le="1"}', values: 0+100x30}
      - {series: 'pyql_write_stage_seconds_bucket{job="a", stage="answer", le="4"}', values: 0+100x30}
      - {series: 'pyql_write_stage_seconds_bucket{job="b", stage="answer", le="4"}', values: 0+100x30}
      - {series: 'pyql_write_stage_seconds_bucket{job="a", stage="answer", le="+Inf"}', values: 0+100x30}
      - {series: 'pyql_write_stage_seconds_bucket{job="b", stage="answer", le="+Inf"}', values: 0+100x30}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlSlowWrites", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlSlowWrites", alertstate="firing", severity="warning", job="a"}', value: 1}
  - name: PyqlReplicaNotInSync
    interval: 5m
    input_series:
      - {series: 'pyql_replica_state{job="a", replica="1", state="out_of_sync"}', values: 1x9}
      - {series: 'pyql_replica_state{job="b", replica="1", state="followed"}', values: 1x9}
    promql_expr_test:
      - expr: ALERTS{alertname="PyqlReplicaNotInSync", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="PyqlReplicaNotInSync", alertstate="firing", severity="warning", job="a", replica="1"}', value: 1}
