import { readdirSync, readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { expect, test } from 'vitest'

/**
 * Timeouts that only work in a certain order. Each test names a pair, and says what breaks if the
 * order is reversed. Add a test whenever a comment says that one timeout must outlast another.
 *
 * The values are read from the source text. Most are private to their files, and many pairs span
 * packages that may not import each other.
 */
const packages = new URL('../../packages/', import.meta.url)

/** The number that a file gives to a constant or a default. `place` is `package/file-name`. */
function valueIn(place: string, name: string) {
  const [packageName, fileName] = place.split('/')
  const sources = new URL(`${packageName}/src/`, packages)
  const definition = new RegExp(`\\b${name}(?: =|:) ([\\d_]+)(?=,| }|$)`, 'gm')
  const values = readdirSync(sources, { recursive: true, encoding: 'utf8' })
    .filter((path) => [`${fileName}.ts`, `${fileName}.tsx`].includes(basename(path)))
    .flatMap((path) => [...readFileSync(new URL(path, sources), 'utf8').matchAll(definition)])
  if (values.length !== 1) throw new Error(`${place} must set ${name} to a plain number, exactly once`)
  return Number(values[0]![1]!.replaceAll('_', ''))
}

function secondsIn(deployFile: string, pattern: RegExp) {
  return Number(pattern.exec(readFileSync(new URL(`cordillera/deploy/${deployFile}`, packages), 'utf8'))![1])
}

const tickMs = valueIn('replicas/multi-raft-options', 'tickMs')
const electionTicks = valueIn('replicas/multi-raft-options', 'electionTimeoutTicks')
const electionMsMin = electionTicks * tickMs
/** Each follower draws its timeout from [n, 2n). */
const electionMsMax = 2 * electionMsMin
const requestMs = valueIn('server/limits', 'DEFAULT_TIMEOUT_MS')
const commandMs = valueIn('placement/commands', 'COMMAND_MS')
const stopMs = valueIn('cordillera/start-command', 'STOP_TIMEOUT_MS')
const balancersMs = valueIn('server/readiness-probe-monitor', 'WAIT_MS_MAX')
const supervisorMs = valueIn('runtime/supervisor', 'STOP_TIMEOUT_MS')
const followStopMs = valueIn('cordillera/backup-commands', 'STOP_MS')
const silentLeaderMs = valueIn('rpc/leader-tracker', 'SILENT_LEADER_MS')
const slowSyncMs = valueIn('replicas/store-health', 'slowSyncMs')
const handoverMs = valueIn('node/leader-reachability', 'HANDOVER_MS')
const leaderSearchMs = valueIn('range-operations/range-splitter', 'LEADER_SEARCH = { timeoutMs')
const snapshotSilenceMs = valueIn('replicas/snapshot-sender', 'IDLE_TIMEOUT_MS')
const abandonedMs = valueIn('range-operations/abandoned-transaction-resolver', 'ABANDONED_MS')
const conflictWaitMs = valueIn('placement/admin-command-handler', 'CONFLICT_WAIT_MS')
const reporterSilenceMs = valueIn('timestamps/safe-point-calculator', 'SILENT_EMPTY_MS')
const watchProgressMs = valueIn('server/watch-query', 'DEFAULT_PROGRESS_MS')
/** The default of `docker stop`. */
const DOCKER_STOP_MS = 10_000
/** The default idle timeout of common proxies. */
const PROXY_IDLE_MS = 60_000

/** Each row has the reason, the shorter time and the longer time. */
const ORDERS: Record<string, [title: string, shorter: number, longer: number][]> = {
  elections: [
    [
      'one lost heartbeat starts no election',
      2 * valueIn('replicas/multi-raft-options', 'heartbeatIntervalTicks'),
      electionTicks,
    ],
    [
      'a pre-candidate stops refusing its rival before the next election',
      valueIn('raft-core/elections', 'TIE_BREAK_TICKS'),
      electionTicks,
    ],
    [
      'voters that lost their leader take turns that do not overlap',
      valueIn('raft-core/raft-group', 'UNREACHABLE_JITTER_TICKS'),
      valueIn('raft-core/raft-group', 'TURN_TICKS'),
    ],
    ['a disk counts as slow before it costs its node an election', slowSyncMs, electionMsMin],
    [
      'a range serves writes between two failing transfers',
      electionMsMin,
      valueIn('replicas/leadership-mover', 'TRANSFER_INTERVAL_MS'),
    ],
    [
      'a draining node can try a second transfer after one timed out',
      electionMsMin,
      valueIn('replicas/multi-raft-host', 'DRAIN_STUCK_MS'),
    ],
    [
      'an election in the system range does not make the oracle count as silent',
      electionMsMax,
      valueIn('timestamps/timestamp-client', 'SILENT_MS'),
    ],
    ['an election ends no etcd watch', electionMsMax, valueIn('etcd/watch-stream', 'NO_LEADER_MS')],
    [
      'an election does not show in the metrics as a range without a leader',
      electionMsMax,
      valueIn('node/replica-status-counter', 'LEADERLESS_MS'),
    ],
    ['a node stays ready during an election', electionMsMax, handoverMs],
    ['a split waits out an election', electionMsMax, leaderSearchMs],
    ['an election does not make a transaction count as abandoned', electionMsMax, abandonedMs],
    [
      'a transaction that locks keys waits out an election',
      electionMsMax,
      valueIn('router/request-dispatcher', 'LOCK_LEADERLESS_MS'),
    ],
  ],
  requests: [
    ['a request survives the election of a new leader', electionMsMax, requestMs],
    ['a slow sync does not make a router give up on the leader', slowSyncMs, silentLeaderMs],
    ['a router has time to try another node after a silent leader', silentLeaderMs, requestMs],
    [
      'a router finds a new leader sooner than an election takes',
      valueIn('rpc/leader-tracker', 'BACKOFF_MAX_MS'),
      electionMsMin,
    ],
    ['a node reports a lost leader before its requests time out', handoverMs, requestMs],
    [
      'a busy oracle refuses a request before its caller gives up on the node',
      valueIn('timestamps/timestamp-oracle', 'WAIT_MS_MAX'),
      silentLeaderMs,
    ],
    ['a reservation alone times out no write', valueIn('ranges/limits', 'RESERVATION_MS_MAX'), requestMs],
    ["the console shows the node's own error instead of a timeout", requestMs, valueIn('console/http', 'TIMEOUT_MS')],
    ['a proxy closes an idle connection before the node does', PROXY_IDLE_MS, valueIn('server/limits', 'keepAliveMs')],
    [
      'waiting for an operator does not time out its call',
      valueIn('placement/placement-client', 'AWAIT_ROUND_MS'),
      commandMs,
    ],
    ['the search for a leader does not time out a split', leaderSearchMs, commandMs],
    [
      'a command waits until a cancelled operator has ended its attempt',
      valueIn('placement/operator-controller', 'ATTEMPT_MS'),
      conflictWaitMs,
    ],
    ['a command reports a conflict before its call times out', conflictWaitMs, commandMs],
    ["a request outlasts a dead transaction's hold on its key", abandonedMs, requestMs],
    [
      '`doctor` waits until a node has collected the reports',
      valueIn('node/collect-doctor-input', 'COLLECT_MS'),
      valueIn('cordillera/examine-cluster', 'ANSWER_MS'),
    ],
    [
      'the console waits for both forecasts of a plan',
      2 * valueIn('placement/rebalance-planner', 'FORECAST_MS_MAX'),
      valueIn('console/force-choice', 'PLANNED_TIMEOUT_MS'),
    ],
  ],
  'signs of life': [
    [
      'one late heartbeat does not make a transaction count as abandoned',
      2 * valueIn('router/two-phase-commit-attempt', 'HEARTBEAT_MS'),
      abandonedMs,
    ],
    ['the oracle does not forget an idle node', valueIn('base/idle-timers', 'IDLE_INTERVAL_MS'), reporterSilenceMs],
    [
      'the oracle does not forget an idle node',
      valueIn('timestamps/timestamp-client', 'REFRESH_MS'),
      reporterSilenceMs,
    ],
    [
      'a lack of space ends no watch of a quiet span',
      valueIn('watch/change-feed', 'REFRESH_MS'),
      valueIn('storage/change-log', 'KEPT_MS_MIN'),
    ],
    ['a proxy does not close a quiet watch', watchProgressMs, PROXY_IDLE_MS],
    [
      'one late sign of progress does not end the `watch` command',
      2 * watchProgressMs,
      valueIn('cordillera/watch-command', 'SILENCE_MS'),
    ],
    [
      'one late probe does not end the trial of a direct connection',
      2 * valueIn('rpc/relaying-transport', 'PROBE_TICKS'),
      valueIn('rpc/relaying-transport', 'SILENT_TICKS'),
    ],
    [
      'a node does not hang up on a peer that still waits for its handshake',
      valueIn('rpc/options', 'handshakeMs'),
      valueIn('rpc/peer-port-listener', 'HEADERS_TIMEOUT_MS'),
    ],
    [
      'a sender repeats its offer before it cancels the snapshot',
      valueIn('replicas/snapshot-sender', 'OFFER_MS'),
      snapshotSilenceMs,
    ],
    [
      'a sender does not cancel a snapshot that is being installed',
      valueIn('replicas/snapshot-receiver', 'ALIVE_MS'),
      snapshotSilenceMs,
    ],
    [
      'one late heartbeat does not replace the reaper of etcd leases',
      2 * valueIn('etcd/lease-reaper-election', 'HEARTBEAT_MS'),
      valueIn('etcd/lease-reaper-election', 'ms'),
    ],
    [
      'a session has at least ten attempts to renew',
      10 * valueIn('coordination/coordination-store', 'FAILED_CALL_PAUSE_MS'),
      valueIn('coordination/limits', 'min'),
    ],
  ],
  stopping: [
    [
      'a node finishes its requests, drains and closes before its process gives up',
      valueIn('runtime/start', 'HTTP_GRACE_MS') +
        valueIn('runtime/start-in-directory', 'DRAIN_TIMEOUT_MS') +
        valueIn('runtime/start-in-directory', 'CLOSE_TIMEOUT_MS'),
      stopMs,
    ],
    ['a process leaves its balancers and stops before its supervisor kills it', balancersMs + stopMs, supervisorMs],
    [
      'a node stops before Compose kills it',
      balancersMs + stopMs,
      1_000 * secondsIn('compose.yaml', /stop_grace_period: (\d+)s/),
    ],
    [
      'a supervisor stops before systemd kills it',
      supervisorMs,
      1_000 * secondsIn('cordillera.service', /TimeoutStopSec=(\d+)/),
    ],
    ['a node stops before the demo kills it', stopMs, valueIn('cordillera/demo-node', 'STOP_TIMEOUT_MS')],
    [
      'a failed restore ends the watches before it returns',
      valueIn('backup/restore', 'LAST_RESET_MS'),
      valueIn('backup/backup-job-context', 'WIND_DOWN_MS'),
    ],
    ['`backup follow` saves its last changes before it exits', valueIn('backup/follow', 'STOP_MS'), followStopMs],
    ['`backup follow` exits before Docker kills it', followStopMs, DOCKER_STOP_MS],
  ],
}

for (const [topic, orders] of Object.entries(ORDERS)) {
  test.each(orders)(`${topic}: %s`, (_, shorter, longer) => {
    expect(shorter).toBeLessThan(longer)
  })
}
