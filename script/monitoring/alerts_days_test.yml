# Cases that take days, and so need a long interval.
rule_files: [alerts.yml]
evaluation_interval: 4m
tests:
  - interval: 4m
    input_series:
      - {series: 'qiao_store_ready{job="tc", instance="a"}', values: '1 stale'}
      - {series: 'up{job="tc", instance="a"}', values: '1 0x365 1x5'}
    alert_rule_test:
      - eval_time: 24h20m
        alertname: QiaoServerDown
        exp_alerts:
          - exp_labels: {job: tc, instance: a, severity: warning}
            exp_annotations:
              summary: 'the server a does not answer'
              remedy: 'start it and see its log, or remove it from the targets of Prometheus'
      - {eval_time: 24h36m, alertname: QiaoServerDown, exp_alerts: []}
