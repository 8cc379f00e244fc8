import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { stringify } from 'yaml'
import { send } from '../support/http-client.ts'
import { deployPath } from '../support/manifests.ts'
import { alerts, dashboardQueries } from '../support/monitoring-files.ts'
import { scratchDirectory, startCluster } from '../support/scratch.ts'

/** One value per minute: `1x20` repeats, and `9-1x5` counts down. */
const EXAMPLES: Record<string, { metric: string; firing: string[]; quiet: string[]; minutes?: number }> = {
  CordilleraClusterDown: { metric: 'up', firing: ['1x10 0x20', '1x10 stale'], quiet: ['1x10 0 1x20'] },
  CordilleraRangesUnreachable: {
    metric: 'cordillera_ranges_unreachable',
    firing: ['0x25 2x5'],
    quiet: ['0x10 2 0x20'],
  },
  CordilleraRequestsFailing: {
    metric: 'cordillera_request_errors_total',
    firing: ['0+20x30'],
    quiet: ['0+5x30', '0x10 900x20'],
  },
  CordilleraClientsRetrying: {
    metric: 'cordillera_request_retries_total',
    firing: ['0+2000x30'],
    quiet: ['0+100x30', '0x10 90000x20'],
  },
  CordilleraRequestsSlow: {
    metric: 'cordillera_request_duration_seconds_bucket',
    firing: ['0+980x30'],
    quiet: ['0+995x30', '0+1000x10 10000+1000x19'],
  },
  CordilleraNodeDown: { metric: 'up', firing: ['0x30'], quiet: ['1x10 0x3 1x20'] },
  CordilleraNodeMissing: { metric: 'cordillera_links_down', firing: ['0x10 2x20'], quiet: ['1x30', '1x10 2x3 1x16'] },
  CordilleraNodeRestarting: {
    metric: 'process_start_time_seconds',
    firing: ['1x10 2 3 4x17', '1x5 _x4 2 _x4 3 _x4 4 _x10'],
    quiet: ['1x10 2x5 3x13'],
  },
  CordilleraZoneLossUnsafe: { metric: 'cordillera_ranges_zone_loss_unsafe', firing: ['3x30'], quiet: ['3x10 0x20'] },
  CordilleraNotReady: { metric: 'cordillera_ready', firing: ['0x30'], quiet: ['0x3 1x30'] },
  CordilleraNoLeader: { metric: 'cordillera_replicas_without_leader', firing: ['0x25 2x5'], quiet: ['0x10 2 0x20'] },
  CordilleraUnderReplicated: { metric: 'cordillera_ranges_under_replicated', firing: ['3x30'], quiet: ['3x10 0x20'] },
  CordilleraRebalanceStuck: {
    metric: 'cordillera_rebalance_stalled_seconds',
    firing: ['0+60x30'],
    quiet: ['0x30', '0+60x14 0+60x15'],
  },
  CordilleraLeadersUnstable: { metric: 'cordillera_ranges_unstable', firing: ['1x30'], quiet: ['1x2 0x30'] },
  CordilleraLinkDown: { metric: 'cordillera_peer_links_relayed', firing: ['1x30'], quiet: ['1x2 0x30'] },
  CordilleraOverloaded: { metric: 'cordillera_event_loop_lag_seconds', firing: ['0.3x30'], quiet: ['0.05x30'] },
  CordilleraMemoryLow: { metric: 'cordillera_memory_used_bytes', firing: ['950x30'], quiet: ['850x30', '990 0x29'] },
  CordilleraHeapFilling: { metric: 'cordillera_heap_used_bytes', firing: ['850x30'], quiet: ['750x30', '990 0x29'] },
  CordilleraOutOfMemory: { metric: 'cordillera_out_of_memory_kills', firing: ['0x10 _x5 1 _x14'], quiet: ['0x30'] },
  CordilleraSlowDisk: { metric: 'cordillera_store_health', firing: ['1x30'], quiet: ['2x2 0x30'] },
  CordilleraDiskFilling: {
    metric: 'cordillera_store_free_bytes',
    firing: ['50x30', '900-10x30'],
    quiet: ['900-1x30', '500x10 0x15 500x5'],
  },
  CordilleraWritesRefused: {
    metric: 'cordillera_writes_refused_disk_full_total',
    firing: ['0x27 4x3'],
    quiet: ['4x10 0x20'],
  },
  CordilleraReplicasDiffer: { metric: 'cordillera_replicas_diverged_total', firing: ['0x10 1x20'], quiet: ['1x30'] },
  CordilleraReplicaQuarantined: { metric: 'cordillera_replicas_quarantined', firing: ['1x30'], quiet: ['1x5 0x25'] },
  CordilleraDamageFound: { metric: 'cordillera_damage_incidents', firing: ['0x10 1x20'], quiet: ['0x30'] },
  CordilleraLogLinesDropped: {
    metric: 'cordillera_output_lines_dropped_total',
    firing: ['0x10 9x20'],
    quiet: ['9x30'],
  },
  CordilleraFollowBehind: { metric: 'cordillera_follow_lag_ratio', firing: ['0.6x30'], quiet: ['0.2x30'] },
  CordilleraBackupOld: {
    metric: 'cordillera_last_backup_timestamp_seconds',
    firing: ['1x1700'],
    quiet: ['0x1700', '1x1440 86400x260'],
    minutes: 1_700,
  },
  CordilleraCertificateExpires: {
    metric: 'cordillera_certificate_expiry_timestamp_seconds',
    firing: ['2500000x30', '1x30'],
    quiet: ['0x30', '2700000x30'],
  },
  CordilleraCertificateRejected: { metric: 'cordillera_certificate_rejected', firing: ['1x30'], quiet: ['1 0x30'] },
  CordilleraInsecure: { metric: 'cordillera_insecure', firing: ['1x30'], quiet: ['0x30'] },
  CordilleraClockOff: { metric: 'cordillera_clock_offset_seconds', firing: ['0.6x30', '-2x30'], quiet: ['0.1x30'] },
  CordilleraSnapshotHeld: {
    metric: 'cordillera_safe_point_age_seconds',
    firing: ['3000+60x30'],
    quiet: ['0x10 9000 2x20'],
  },
  CordilleraUpgradeWaiting: {
    metric: 'cordillera_protocol_newest',
    firing: ['2x3000'],
    quiet: ['2x1500 1x1500'],
    minutes: 3_000,
  },
}

function promtool(args: string[], input = ''): void {
  const { error, status, stdout, stderr } = spawnSync('promtool', args, { input, encoding: 'utf8' })
  expect(error, 'install promtool, for example with apt-get').toBeUndefined()
  expect(status, stdout + stderr).toBe(0)
}

function scratchFile(content: string): string {
  const path = join(scratchDirectory(), 'input.yaml')
  writeFileSync(path, content)
  return path
}

/** Checks whether the alert fires at any time within 30 minutes, or those of its example. */
function ruleTest(alert: string, metric: string, values: string, fires: boolean): string {
  const { minutes = 30 } = EXAMPLES[alert]!
  // The disk and both memory limits are 1,000 bytes. All gauges are 0 while the node starts.
  const sizes = values.replace(/\S+x/g, (run) => (run === '0x' ? run : '1000x'))
  const ready = metric === 'cordillera_ready' ? 'up' : 'cordillera_ready'
  // One of the links that are down is relayed, so its node is not missing.
  const relayed = metric === 'cordillera_links_down' ? 'cordillera_peer_links_relayed' : 'unused'
  // There are 1,000 requests a minute, all within 1 s. An example counts those within 0.5 s.
  const bound = metric.endsWith('_bucket') ? ',le="0.5"' : ''
  return `
  - name: ${alert} with ${values}
    interval: 1m
    input_series:
      - { series: '${metric}{job="cordillera",instance="a"${bound}}', values: '${values}' }
      - { series: 'cordillera_requests_total{job="cordillera"}', values: '0+1000x30' }
      - { series: 'cordillera_requests_total{job="cordillera",protocol="connect"}', values: '0+1000x30' }
      - { series: 'cordillera_request_duration_seconds_bucket{job="cordillera",le="1"}', values: '0+1000x30' }
      - { series: 'cordillera_request_duration_seconds_bucket{job="cordillera",le="+Inf"}', values: '0+1000x30' }
      - { series: 'cordillera_store_size_bytes{job="cordillera",instance="a"}', values: '${sizes}' }
      - { series: 'cordillera_memory_limit_bytes{job="cordillera",instance="a"}', values: '${sizes}' }
      - { series: 'cordillera_heap_limit_bytes{job="cordillera",instance="a"}', values: '${sizes}' }
      - { series: 'cordillera_protocol{job="cordillera",instance="a"}', values: '1x${minutes}' }
      - { series: '${relayed}{job="cordillera",instance="a"}', values: '1x30' }
      - { series: '${ready}{job="cordillera",instance="a"}', values: '1x${minutes}' }
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertname="${alert}",alertstate="firing"}[7d])) or vector(0)
        eval_time: ${minutes}m
        exp_samples: [{ labels: '{}', value: ${fires ? 1 : 0} }]`
}

test.each(alerts)('$alert fires in an incident, and is quiet otherwise', ({ alert }) => {
  const { metric, firing, quiet } = EXAMPLES[alert]!
  const tests = [...firing, ...quiet].map((values) => ruleTest(alert, metric, values, firing.includes(values)))
  promtool(['test', 'rules', scratchFile(`rule_files: ['${deployPath('alerts.yaml')}']\ntests:${tests.join('')}`)])
})

function expectFiring(nodes: Record<string, string>[], severity: string, time: string, expected: string[]): void {
  const input_series = nodes.flatMap((node, i) =>
    Object.entries(node).map(([metric, values]) => ({ series: `${metric}{job="cordillera",instance="${i}"}`, values })),
  )
  const check = {
    expr: `count by (alertname) (ALERTS{job="cordillera",severity="${severity}",alertstate="firing"})`,
    eval_time: time,
    exp_samples: expected.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })),
  }
  const tests = [{ interval: '1m', input_series, promql_expr_test: [check] }]
  promtool(['test', 'rules', scratchFile(stringify({ rule_files: [deployPath('alerts.yaml')], tests }))])
}

const HEALTHY = { up: '1x30', cordillera_ready: '1x30', cordillera_ranges_unreachable: '0x30' }
const DOWN = { up: '1x10 0x19', cordillera_ready: '1x10 stale' }
const GONE = { ...DOWN, up: '1x10 stale' }
const STARTING = { ...HEALTHY, cordillera_ready: '0x30' }
const CRASHING = { up: '1 0 '.repeat(16).trim(), cordillera_ready: '0 stale '.repeat(16).trim() }
const MISSES_RANGES = { ...HEALTHY, cordillera_ranges_unreachable: '2x30' }

test.each([
  ['one node is down', [HEALTHY, HEALTHY, DOWN], []],
  ['one node keeps crashing', [HEALTHY, HEALTHY, CRASHING], []],
  ['one node misses ranges', [HEALTHY, HEALTHY, MISSES_RANGES], []],
  ['all nodes are down', [DOWN, DOWN, DOWN], ['CordilleraClusterDown']],
  ['all pods are deleted', [GONE, GONE, GONE], ['CordilleraClusterDown']],
  ['all nodes keep crashing', [CRASHING, CRASHING, CRASHING], ['CordilleraClusterDown']],
  ['no node gets ready', [STARTING, DOWN, GONE], ['CordilleraClusterDown']],
  ['all replicas of a range are down', [MISSES_RANGES, MISSES_RANGES, STARTING, DOWN], ['CordilleraRangesUnreachable']],
])('the right critical alerts fire if %s', (_, nodes, expected) => {
  expectFiring(nodes, 'critical', '13m', expected)
})

test.each([
  ['a pod that is Pending', GONE, 'CordilleraNodeMissing'],
  ['a node that Prometheus cannot scrape', DOWN, 'CordilleraNodeDown'],
])('%s raises exactly one alert', (_, lost, expected) => {
  const peer = { ...HEALTHY, cordillera_links_down: '0x10 1x19', cordillera_peer_links_relayed: '0x30' }
  expectFiring([peer, peer, lost], 'warning', '20m', [expected])
})

test('Prometheus accepts the queries of the dashboard', () => {
  const rules = dashboardQueries.map(({ expr }, i) => ({ record: `query_${i}`, expr }))
  promtool(['check', 'rules', scratchFile(stringify({ groups: [{ name: 'dashboard', rules }] }))])
})

test('the metrics follow the conventions of Prometheus', async () => {
  const { nodes } = await startCluster({ nodes: 1, initialRanges: 1 })
  promtool(['check', 'metrics'], (await send(nodes[0]!.url, '/metrics')).body.toString())
})
