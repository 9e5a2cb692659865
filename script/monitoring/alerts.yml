# Alert rules of Prometheus for qiao server. The expressions assume that all servers of one
# installation have the same labels "job" and, if any, "namespace".
# Check them with: promtool test rules alerts_test.yml
groups:
  - name: qiao
    rules:
      - alert: QiaoTransactionsWaitForOperator
        expr: max by (namespace, job) (qiao_transactions_for_operator) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} global transactions have failed for good and may hold row locks'
          remedy: 'qiao tx list --stuck'
      - alert: QiaoTransactionBlocksOthers
        expr: max by (namespace, job) (qiao_transactions_blocking) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'a global transaction that its application does not end keeps others from its rows'
          remedy: 'qiao doctor'
      - alert: QiaoServiceDoesNotAnswer
        expr: sum by (namespace, job) (increase(qiao_orders_unanswered_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'decided transactions wait for a service that does not carry out its orders'
          remedy: 'qiao doctor'
      - alert: QiaoStoreNotReady
        expr: qiao_store_ready == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'the store of {{ $labels.instance }} does not answer'
          remedy: 'see the log of the server, then the disk, the database or Redis'
      - alert: QiaoNothingBegins
        expr: >-
          sum by (namespace, job) (rate(qiao_begin_seconds_count[2m])) > 0
          unless sum by (namespace, job) (rate(qiao_transactions_begun_total[2m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'all new transactions are refused, as when the disk of the server is full'
          remedy: 'qiao doctor'
      - alert: QiaoWarning
        expr: qiao_warnings > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'somebody has to act on a warning about {{ $labels.instance }} or its services, such as a disk that fills, a certificate that expires, or one database under two names'
          remedy: 'qiao doctor'
      # The second part finds what a server has counted before its first scrape.
      - alert: QiaoHazard
        expr: >-
          sum by (namespace, job, kind) (increase(qiao_hazards_total{kind!="refused-commit"}[1h]) > 0
          or qiao_hazards_total{kind!="refused-commit"} > 0 and ignoring (kind) time() - process_start_time_seconds < 3600)
        labels: {severity: warning}
        annotations:
          summary: 'transactions may not be atomic: {{ $labels.kind }}'
          remedy: 'qiao doctor'
      - alert: QiaoNoLeader
        expr: max by (namespace, job) (qiao_cluster_has_leader) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: 'no node of the cluster leads, so nothing is decided'
          remedy: 'start nodes until more than half of them are connected'
      - alert: QiaoNodesNotConnected
        expr: qiao_nodes_linked < qiao_nodes
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot reach every other server'
          remedy: 'qiao doctor'
      - alert: QiaoRecordDamaged
        expr: max by (namespace, job) (qiao_store_damaged) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} records in the store were edited and are invalid'
          remedy: 'the log of the server names them; correct the rows'
      - alert: QiaoMostTimeOut
        expr: >-
          sum by (namespace, job) (increase(qiao_transactions_timed_out_total[2m]))
          > 5 + 0.5 * sum by (namespace, job) (increase(qiao_transactions_begun_total[2m]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'more than half of all transactions are rolled back because they take too long'
          remedy: 'qiao doctor'
      - alert: QiaoManyTimeOuts
        expr: >-
          sum by (namespace, job) (rate(qiao_transactions_timed_out_total[10m]))
          > 0.05 * sum by (namespace, job) (rate(qiao_transactions_begun_total[10m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'more than one transaction in twenty is rolled back because it takes too long'
          remedy: 'look for services that die or hang before they decide; qiao doctor, and qiao tx list --older-than 3s'
      - alert: QiaoManyLockConflicts
        expr: >-
          sum by (namespace, job) (rate(qiao_lock_conflicts_total[10m]))
          > 0.5 * sum by (namespace, job) (rate(qiao_branches_registered_total[10m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'transactions often wait for the same rows'
          remedy: 'qiao doctor names who holds them for long; qiao lock list shows the rows'
      - alert: QiaoOverloaded
        expr: sum by (namespace, job) (increase(qiao_requests_overloaded_total[5m]) + increase(qiao_connections_refused_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'the server refuses requests or connections, as there are too many'
          remedy: 'see max-requests and max-connections in docs/configuration.md'
