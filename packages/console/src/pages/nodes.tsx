import type { MetricHistory, NodeCommand, OverviewNode } from '@cordillera/api'
import { CONSOLE_PLAN_TIMEOUT_MS } from '@cordillera/base'
import { ChartLine, Layers, SearchX, Server } from 'lucide-react'
import { useMemo, useState } from 'react'
import { route, setParams } from '../data/browser.js'
import { sendJson } from '../data/http.js'
import { SLOW_POLL_MS, useMe, usePoll } from '../data/queries.js'
import { type Cluster, nodeStatus } from '../model/cluster.js'
import {
  capitalize,
  formatAge,
  formatBytes,
  formatCount,
  formatMs,
  formatPercent,
  formatRate,
  plural,
  UNKNOWN,
} from '../model/format.js'
import { meanMsOf, rateOf, type SeriesValues, sumOf, updateHistory } from '../model/series.js'
import { Badge, Button, Card, Choice, Empty, Field, IconBadge, Loaded, PageHead, Stat } from '../parts/basics.js'
import { Chart } from '../parts/chart.js'
import { ConsoleLink, Findings, IdLink } from '../parts/cluster-parts.js'
import { ActionDialog, dialog } from '../parts/dialog.js'
import { ForceChoice } from '../parts/force-choice.js'

export function NodesPage({ cluster }: { cluster: Cluster }) {
  const machines = cluster.members.filter(({ machine }) => machine === undefined)
  const up = cluster.members.filter(({ isSilent }) => !isSilent).length
  const ofMachines =
    machines.length < cluster.members.length ? ` processes on ${plural(machines.length, 'machine')}` : ''
  const lead = `${up} of ${cluster.members.length}${ofMachines} up. Open a node for its last six hours.`
  const gone = cluster.nodes.filter((node) => !cluster.members.includes(node))
  return (
    <>
      <PageHead title="Nodes" lead={lead} />
      <div className="machines">
        {machines.map((node) => (
          <Machine key={node.nodeId} cluster={cluster} node={node} />
        ))}
      </div>
      {gone.length > 0 && (
        <Card title="Decommissioned">
          <ul className="list">
            {gone.map((node) => (
              <li key={node.nodeId}>
                <IdLink kind="node" id={node.nodeId} label={`Node ${node.nodeId}`} />
                <code className="grow muted">{node.peerAddress}</code>
                <Actions node={node} />
              </li>
            ))}
          </ul>
        </Card>
      )}
    </>
  )
}

/** A machine has the id of its first process. */
function Machine({ cluster, node }: { cluster: Cluster; node: OverviewNode }) {
  const processes = [node, ...cluster.members.filter(({ machine }) => machine === node.nodeId)]
  const down = processes.filter(({ isSilent }) => isSilent).length
  const isPartlyDown = down > 0 && down < processes.length
  const status = isPartlyDown ? ({ label: 'Partly down', tone: 'warning' } as const) : nodeStatus(node, cluster)
  return (
    <section className="card machine">
      <header className="row">
        <IconBadge icon={Server} tone={status.tone} />
        <h2 className="grow">
          <a className="link" href={`#/nodes/${node.nodeId}`}>
            Node {node.nodeId}
          </a>
        </h2>
        <Badge {...status} />
      </header>
      <dl className="stats">
        <Figures nodes={processes} />
      </dl>
      <Facts node={node} processes={processes} atMs={cluster.atMs} />
      {processes.length > 1 && (
        <ul className="list">
          {processes.map((process) => (
            <li key={process.nodeId}>
              <a className="link" href={`#/nodes/${process.nodeId}`}>
                Process {process.nodeId}
              </a>
              <span className="grow muted">
                {!process.isSilent && `leads ${formatCount(process.leaders)} of ${formatCount(process.replicas)}`}
              </span>
              <Badge {...nodeStatus(process, cluster)} />
            </li>
          ))}
        </ul>
      )}
      <footer className="card-foot">
        {/* The list of ranges filters by one process, whose own page links to it. */}
        {processes.length === 1 && (
          <a className="button quiet" href={`#/ranges?node=${node.nodeId}`}>
            <Layers /> Ranges
          </a>
        )}
        <span className="grow" />
        <Actions node={node} />
      </footer>
    </section>
  )
}

function Figures({ nodes }: { nodes: readonly OverviewNode[] }) {
  const reporting = nodes.filter(({ isSilent }) => !isSilent)
  const sum = (of: readonly OverviewNode[], figure: (node: OverviewNode) => number): number | null =>
    of.length === 0 ? null : of.reduce((total, node) => total + figure(node), 0)
  return (
    <>
      <Stat label="Replicas">{formatCount(sum(nodes, (node) => node.replicas))}</Stat>
      <Stat label="Leaders">{formatCount(sum(reporting, (node) => node.leaders))}</Stat>
      <Stat label="Requests" note="/s">
        {formatRate(sum(reporting, (node) => node.readsPerSec + node.writesPerSec))}
      </Stat>
    </>
  )
}

function sizeOf(processes: readonly OverviewNode[]): string {
  const bytes = processes.reduce((sum, process) => sum + (process.bytes ?? 0), 0)
  if (!processes.some(({ isSizePartial }) => isSizePartial)) return formatBytes(bytes)
  return bytes === 0 ? UNKNOWN : `${formatBytes(bytes)} or more`
}

function Facts({ node, processes, atMs }: { node: OverviewNode; processes: readonly OverviewNode[]; atMs: number }) {
  const { disk, memory, certificate, isSilent } = node
  const expiresInMs = certificate && certificate.expiresAtMs - atMs
  const facts = {
    Address: node.httpAddress === '' ? UNKNOWN : <ConsoleLink address={node.httpAddress} />,
    Locality: node.locality,
    Weight: node.weight === 1 ? '' : String(node.weight),
    Data: sizeOf(processes),
    Disk:
      disk === null ? (
        UNKNOWN
      ) : (
        <>
          {disk.condition !== 'healthy' && <Badge tone="warning" label={disk.condition} />}{' '}
          {disk.space !== 'ample' && <Badge tone="warning" label={disk.space === 'out' ? 'full' : 'filling'} />}{' '}
          {formatBytes(disk.freeBytes)} free
        </>
      ),
    'Memory limit':
      memory === null ? (
        UNKNOWN
      ) : (
        <span title="Counts all processes that share the limit, such as those of a container">
          {formatBytes(memory.limitBytes)}, {formatPercent(memory.usedBytes / memory.limitBytes)} full
        </span>
      ),
    'Sync p99': formatMs(isSilent ? null : node.fsyncP99Ms),
    Uptime: formatAge(node.startedAt === null ? null : atMs - Date.parse(node.startedAt)),
    Release: node.release ?? UNKNOWN,
    Certificate: expiresInMs === undefined ? '' : expiresInMs > 0 ? `Expires in ${formatAge(expiresInMs)}` : 'Expired',
  }
  return (
    <dl className="pairs">
      {Object.entries(facts).map(
        ([name, value]) =>
          value !== '' && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  )
}

const EFFECTS: Record<NodeCommand, string> = {
  drain: 'Its leaderships move to other nodes. It keeps its replicas, and leads again after an undrain or a restart.',
  undrain: 'The node may lead ranges again.',
  decommission: 'All of its replicas move to other nodes, and it leaves the cluster.',
  recommission: 'The node is a member again, and may receive replicas while it runs.',
}

function Actions({ node: { nodeId, state } }: { node: OverviewNode }) {
  if (!useMe().isAdmin) return null
  const isLeaving = state === 'decommissioning' || state === 'decommissioned'
  const kinds: NodeCommand[] = isLeaving
    ? ['recommission']
    : [state === 'draining' ? 'undrain' : 'drain', 'decommission']
  return kinds.map((kind) => (
    <Button key={kind} onClick={() => dialog.set(<NodeDialog nodeId={nodeId} kind={kind} />)}>
      {capitalize(kind)}
    </Button>
  ))
}

function NodeDialog({ nodeId, kind }: { nodeId: number; kind: NodeCommand }) {
  const [typed, setTyped] = useState('')
  const [isForced, setForced] = useState(false)
  const isDangerous = kind === 'decommission'
  const params = isForced ? { force: 'true' } : {}
  return (
    <ActionDialog
      title={`${capitalize(kind)} node ${nodeId}`}
      effect={EFFECTS[kind]}
      command={`node ${kind} ${nodeId}${isForced ? ' --force' : ''}`}
      verb={capitalize(kind)}
      isDangerous={isDangerous}
      isReady={!isDangerous || typed.trim() === `${nodeId}`}
      run={() =>
        sendJson(
          'POST',
          `/v1/admin/nodes/${nodeId}/${kind}`,
          {},
          params,
          isDangerous ? CONSOLE_PLAN_TIMEOUT_MS : undefined,
        )
      }
    >
      {isDangerous && (
        <Field label={`Type the node’s id, ${nodeId}, to confirm`}>
          <input
            className="input"
            inputMode="numeric"
            value={typed}
            onChange={({ target }) => setTyped(target.value)}
          />
        </Field>
      )}
      {isDangerous && <ForceChoice isForced={isForced} onChange={setForced} />}
    </ActionDialog>
  )
}

export function NodePage({ cluster, id }: { cluster: Cluster; id: number }) {
  const node = cluster.nodes.find(({ nodeId }) => nodeId === id)
  if (node === undefined) {
    return (
      <>
        <PageHead title={`Node ${id}`} />
        <div className="card">
          <Empty
            icon={SearchX}
            title="There is no such node"
            action={
              <a className="button" href="#/nodes">
                Show all nodes
              </a>
            }
          >
            A node gets its id when it joins the cluster.
          </Empty>
        </div>
      </>
    )
  }
  const lead = (
    <span className="row">
      <Badge {...nodeStatus(node, cluster)} />
      {node.machine !== undefined && `A process on the machine of node ${node.machine}.`} Peers reach it at
      <code>{node.peerAddress}</code>
    </span>
  )
  return (
    <>
      <PageHead title={`Node ${id}`} lead={lead}>
        <a className="button" href={`#/ranges?node=${id}`}>
          <Layers /> Ranges
        </a>
        <Actions node={node} />
      </PageHead>
      <Findings findings={cluster.cluster.findings.filter(({ nodes }) => nodes.includes(id))} atMs={cluster.atMs} />
      <div className="card node-summary">
        <dl className="stats">
          <Figures nodes={[node]} />
        </dl>
        <Facts node={node} processes={[node]} atMs={cluster.atMs} />
      </div>
      {node.isSilent ? (
        <div className="card">
          <Empty icon={ChartLine} title="No charts while the node is down">
            Each node keeps its own history, in memory.
          </Empty>
        </div>
      ) : (
        <Charts id={id} />
      )}
    </>
  )
}

const ofResource = (resource: string) => (history: MetricHistory, metric: string) =>
  sumOf({ ...history, series: history.series.filter(({ name }) => name.includes(`resource="${resource}"`)) }, metric)

type Line = readonly [label: string, metric: string, read: (history: MetricHistory, metric: string) => SeriesValues]

const CHARTS: readonly (readonly [title: string, format: typeof formatRate, ...lines: Line[]])[] = [
  [
    'Requests/s',
    formatRate,
    ['All', 'cordillera_requests_total', rateOf],
    ['Failed', 'cordillera_request_errors_total', rateOf],
  ],
  ['Ranges', formatRate, ['Replicas', 'cordillera_replicas', sumOf], ['Leaders', 'cordillera_leaders', sumOf]],
  [
    'Mean latency',
    formatMs,
    ['Log sync', 'cordillera_log_fsync_duration_seconds', meanMsOf],
    ['Event loop', 'cordillera_event_loop_delay_seconds', meanMsOf],
  ],
  // Placement and the doctor find the bottleneck from these same figures.
  [
    'Utilization',
    formatPercent,
    ['CPU', 'cordillera_utilization_ratio', ofResource('cpu')],
    ['Link', 'cordillera_utilization_ratio', ofResource('link')],
    ['Disk', 'cordillera_utilization_ratio', ofResource('disk')],
  ],
  [
    'Memory of this process',
    formatBytes,
    ['Resident', 'process_resident_memory_bytes', sumOf],
    ['Heap', 'cordillera_heap_used_bytes', sumOf],
  ],
  [
    'Traffic between nodes, per second',
    formatBytes,
    ['Sent', 'cordillera_peer_bytes_sent_total', rateOf],
    ['Received', 'cordillera_peer_bytes_received_total', rateOf],
  ],
]
const METRIC_NAMES = CHARTS.flatMap(([, , ...lines]) =>
  lines.flatMap(([, metric, read]) => (read === meanMsOf ? [`${metric}_sum`, `${metric}_count`] : metric)),
).join()
const PERIODS_MS = { '15 min': 900_000, '1 h': 3_600_000, '6 h': 21_600_000 }
const PERIODS = Object.keys(PERIODS_MS) as (keyof typeof PERIODS_MS)[]

function Charts({ id }: { id: number }) {
  const { params } = route.use()
  const period = PERIODS.find((one) => one === params.get('period')) ?? '6 h'
  const query = usePoll<MetricHistory>('/v1/admin/metrics', {
    params: { node: id, names: METRIC_NAMES },
    everyMs: SLOW_POLL_MS,
    update: updateHistory,
  })
  const history = query.data
  const charts = useMemo(() => {
    if (history === undefined) return undefined
    const first = history.timesMs.findIndex((ms) => ms >= history.timesMs.at(-1)! - PERIODS_MS[period])
    if (history.timesMs.length < 2) {
      return (
        <div className="card">
          <Empty icon={ChartLine} title="No history yet">
            The node takes a sample every ten seconds.
          </Empty>
        </div>
      )
    }
    return CHARTS.map(([title, format, ...lines]) => {
      const shown = lines.map(([label, metric, read]) => ({ label, values: read(history, metric).slice(first) }))
      return <Chart key={title} title={title} format={format} timesMs={history.timesMs.slice(first)} lines={shown} />
    })
  }, [history, period])
  return (
    <>
      <div className="row section-head">
        <h2 className="grow">History</h2>
        <Choice label="Period" options={PERIODS} value={period} onChange={(period) => setParams({ period })} />
      </div>
      <Loaded query={query}>{() => <div className="columns charts">{charts}</div>}</Loaded>
    </>
  )
}
