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
