# Prometheus rules. They expect a job named "cordillera" that scrapes /metrics of every node.
# To make the links clickable, replace "runbook.md" with the URL of your copy of the runbook.
groups:
  - name: cordillera
    rules:
      - alert: CordilleraClusterDown
        # One rule covers nodes that are down, unready or no longer listed. Nodes that keep crashing
        # change between these states, which would reset the timers of separate rules.
        expr: |
          absent(
            up{job="cordillera"} == 1
            unless on (job, instance) max by (job, instance) (cordillera_ready) == 0
          )
        for: 1m
        labels:
          severity: critical
          job: cordillera
        annotations:
          summary: "No node is ready, or Prometheus can scrape none"
          runbook_url: runbook.md#if-no-node-answers

      - alert: CordilleraNodeDown
        expr: up{job="cordillera"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook_url: runbook.md#node_down

      - alert: CordilleraNodeMissing
        # Prometheus does not scrape a pod that is Pending, so only the other nodes notice it.
        expr: |
          max by (job) (cordillera_links_down - cordillera_peer_links_relayed) > 0
          unless on (job) up == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A member of the cluster does not answer the others; doctor names it"
          runbook_url: runbook.md#node_down

      - alert: CordilleraNodeRestarting
        # Each scrape sees at most one restart. The window is long, because Kubernetes waits up to
        # five minutes before it restarts a container that keeps failing.
        expr: changes(process_start_time_seconds{job="cordillera"}[30m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has restarted three times or more in half an hour"
          runbook_url: runbook.md#a-node-keeps-restarting

      - alert: CordilleraNotReady
        expr: cordillera_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready; its /readyz says why"
          runbook_url: runbook.md#not_joined

      - alert: CordilleraNoLeader
        expr: max by (job) (cordillera_replicas_without_leader) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Ranges have no leader"
          runbook_url: runbook.md#range_no_majority

      - alert: CordilleraRangesUnreachable
        # If all replicas of a range are down, none is left to report that it has no leader.
        expr: min by (job) (cordillera_ranges_unreachable and cordillera_ready == 1) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Every ready node has ranges that it cannot reach"
          runbook_url: runbook.md#range_no_majority

      - alert: CordilleraRequestsFailing
        # A short burst leaves the window of 5 minutes before the alert would fire.
        expr: |
          sum by (job, protocol) (rate(cordillera_request_errors_total[5m]))
          > 0.01 * sum by (job, protocol) (rate(cordillera_requests_total[5m]))
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "More than 1 % of the {{ $labels.protocol }} requests fail"
          runbook_url: runbook.md#requests-fail

      - alert: CordilleraClientsRetrying
        # connect() retries until its deadline, so most of its failures are no error on any node.
        expr: |
          sum by (job) (rate(cordillera_request_retries_total[5m]))
          > sum by (job) (rate(cordillera_requests_total{protocol="connect"}[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Nodes turn most attempts of connect() clients away"
          runbook_url: runbook.md#clients-keep-retrying

      - alert: CordilleraRequestsSlow
        # Scans are left out, because their time depends on their size.
        expr: |
          histogram_quantile(0.99, sum by (job, protocol, operation, le) (
            rate(cordillera_request_duration_seconds_bucket{operation!="scan"}[5m])
          )) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "1 % of the {{ $labels.protocol }} {{ $labels.operation }}s take over 0.5 s"
          runbook_url: runbook.md#requests-are-slow

      - alert: CordilleraUnderReplicated
        expr: sum by (job) (cordillera_ranges_under_replicated) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} ranges have too few replicas"
          runbook_url: runbook.md#under_replicated

      - alert: CordilleraZoneLossUnsafe
        # Only --locality tells nodes that they share a machine or zone. kubernetes.yaml sets it.
        expr: sum by (job) (cordillera_ranges_zone_loss_unsafe) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} ranges would not survive the loss of one machine or zone"
          runbook_url: runbook.md#zone_loss_unsafe

      - alert: CordilleraRebalanceStuck
        # The gauge stays at 0 during a pause, and while placement is off.
        expr: max by (job) (cordillera_rebalance_stalled_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster is not balanced, and no replica has moved for 20 minutes"
          runbook_url: runbook.md#rebalance-stuck

      - alert: CordilleraLeadersUnstable
        expr: max by (job) (cordillera_ranges_unstable) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ranges keep electing new leaders"
          runbook_url: runbook.md#leaders_unstable

      - alert: CordilleraLinkDown
        expr: cordillera_peer_links_relayed > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reaches a live node only through others"
          runbook_url: runbook.md#link_down

      - alert: CordilleraOverloaded
        expr: cordillera_event_loop_lag_seconds >= 0.2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The event loop of {{ $labels.instance }} is late"
          runbook_url: runbook.md#node_overloaded

      - alert: CordilleraMemoryLow
        # The gauges are 0 while a node starts, so the comparison is strict.
        expr: cordillera_memory_used_bytes > 0.9 * cordillera_memory_limit_bytes
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses 90 % of its memory"
          runbook_url: runbook.md#memory_low

      - alert: CordilleraHeapFilling
        expr: cordillera_heap_used_bytes > 0.8 * cordillera_heap_limit_bytes
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The JavaScript heap of {{ $labels.instance }} is 80 % full"
          runbook_url: runbook.md#memory_low

      - alert: CordilleraOutOfMemory
        # A node that keeps dying answers only some scrapes.
        expr: max_over_time(cordillera_out_of_memory_kills[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} ran out of memory, and was restarted"
          runbook_url: runbook.md#out_of_memory

      - alert: CordilleraSlowDisk
        expr: cordillera_store_health > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow or stalled"
          runbook_url: runbook.md#disk_slow

      - alert: CordilleraDiskFilling
        expr: |
          cordillera_store_free_bytes < 0.1 * cordillera_store_size_bytes
          or predict_linear(
            # Both gauges are 0 while a node starts. Those samples must not count.
            (cordillera_store_free_bytes and cordillera_store_size_bytes > 0)[1h:1m], 4 * 3600
          ) < 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is 90 % full, or fills within 4 hours"
          runbook_url: runbook.md#disk_filling

      - alert: CordilleraWritesRefused
        expr: increase(cordillera_writes_refused_disk_full_total[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes because disks are full"
          runbook_url: runbook.md#disk_full

      - alert: CordilleraReplicasDiffer
        expr: increase(cordillera_replicas_diverged_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} found replicas with different data"
          runbook_url: runbook.md#replica_quarantined

      - alert: CordilleraReplicaQuarantined
        expr: cordillera_replicas_quarantined > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Damaged or failed replicas on {{ $labels.instance }} have not been replaced"
          runbook_url: runbook.md#replica_quarantined

      - alert: CordilleraDamageFound
        expr: cordillera_damage_incidents > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found damaged data in the last 24 hours"
          runbook_url: runbook.md#damage_found

      - alert: CordilleraLogLinesDropped
        expr: increase(cordillera_output_lines_dropped_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} drops log and audit lines"
          runbook_url: runbook.md#logging

      - alert: CordilleraClockOff
        expr: abs(cordillera_clock_offset_seconds) >= 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from those of its peers"
          runbook_url: runbook.md#clock_off

      - alert: CordilleraSnapshotHeld
        expr: max by (job) (cordillera_safe_point_age_seconds) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A snapshot has kept old versions on disk for an hour"
          runbook_url: runbook.md#snapshot_held

      - alert: CordilleraUpgradeWaiting
        expr: max by (job) (cordillera_protocol_newest - cordillera_protocol) > 0
        for: 48h
        labels:
          severity: warning
        annotations:
          summary: "An upgrade began two days ago and is not finalized"
          runbook_url: runbook.md#upgrade_waiting

      # With the default history, this leaves four minutes to act.
      - alert: CordilleraFollowBehind
        expr: max by (job) (cordillera_follow_lag_ratio) > 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "backup follow has stopped or lags, and its log will get a gap"
          runbook_url: runbook.md#follow_behind

      # It stays silent until the cluster has had its first backup.
      - alert: CordilleraBackupOld
        expr: time() - (max by (job) (cordillera_last_backup_timestamp_seconds) > 0) > 26 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The last backup is more than 26 hours old"
          runbook_url: runbook.md#backup_old

      - alert: CordilleraCertificateExpires
        expr: (cordillera_certificate_expiry_timestamp_seconds > 0) - time() < 30 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 30 days"
          runbook_url: runbook.md#certificate_expires

      - alert: CordilleraCertificateRejected
        expr: cordillera_certificate_rejected > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the files in its --tls-dir"
          runbook_url: runbook.md#certificate_rejected

      - alert: CordilleraInsecure
        expr: max by (job) (cordillera_insecure) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Nodes are open to other machines without TLS"
          runbook_url: runbook.md#insecure
