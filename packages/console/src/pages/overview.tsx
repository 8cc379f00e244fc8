import type { RebalanceStatus, Traffic } from '@cordillera/api'
import { Activity, ArrowRight } from 'lucide-react'
import { isDemo } from '../data/http.js'
import { useOperators, usePoll } from '../data/queries.js'
import { RangeMap } from '../map/range-map.js'
import { type Cluster, healthTone, total } from '../model/cluster.js'
import { capitalize, formatAge, formatBytes, formatCount, formatMs, formatRate, UNKNOWN } from '../model/format.js'
import { furthestFromTarget } from '../model/rebalance.js'
import { MARKS, marksOf, withGaps } from '../model/traffic.js'
import { Card, Empty, IconBadge, Loaded, PageHead, QueryNotice, Stat, TONE_ICONS } from '../parts/basics.js'
import { Chart } from '../parts/chart.js'
import { Findings } from '../parts/cluster-parts.js'
import { REBALANCE_PATH, StatusCard } from '../parts/forecast.js'
import { NodeBars } from '../parts/node-bars.js'
import { OperatorList } from '../parts/operators.js'

/** The overview only gives a glimpse, and the full list has a page of its own. */
const OPERATORS_SHOWN = 4
/** The nodes furthest from their targets show the progress. The rebalance page has all. */
const NODES_SHOWN = 3
/** Nodes take a sample of their traffic this often. */
const TRAFFIC_POLL_MS = 2_000
const TITLES = {
  neutral: 'The cluster is electing leaders',
  good: 'The cluster is healthy',
  warning: 'The cluster needs attention',
  critical: 'The cluster needs help now',
}

export function OverviewPage({ cluster }: { cluster: Cluster }) {
  const { ranges, members, atMs } = cluster
  const tone = healthTone(cluster)
  // The system range is so small that its size is often unknown.
  const userRanges = ranges.slice(1)
  const isSizePartial = userRanges.some(({ bytes }) => bytes === null)
  const size = isSizePartial && !total(userRanges, 'bytes') ? null : total(ranges, 'bytes')
  const findings = <Findings findings={cluster.cluster.findings} atMs={atMs} />
  const { lastBackupAt } = cluster.cluster
  // In the demo, findings come and go while people watch the map, so they must not push it down.
  const isMapFirst = isDemo.use()
  return (
    <>
      <PageHead
        title={TITLES[tone]}
        lead={<span className="sentence">{capitalize(cluster.cluster.health)}</span>}
        emblem={<IconBadge icon={TONE_ICONS[tone]} tone={tone} isLarge />}
      />
      {!isMapFirst && findings}
      <dl className="card stats">
        <Stat label="Nodes up" note={`of ${members.length}`}>
          {members.filter(({ isSilent }) => !isSilent).length}
        </Stat>
        <Stat label="Ranges">{formatCount(ranges.length)}</Stat>
        <Stat label="Data" note={isSizePartial && size !== null ? 'or more' : undefined}>
          {formatBytes(size)}
        </Stat>
        <Stat label="Reads" note="/s">
          {formatRate(cluster.nodes.reduce((sum, node) => sum + node.readsPerSec, 0))}
        </Stat>
        <Stat label="Writes" note="/s">
          {formatRate(cluster.nodes.reduce((sum, node) => sum + node.writesPerSec, 0))}
        </Stat>
        <Stat label="Last backup" note={lastBackupAt ? 'ago' : undefined}>
          {lastBackupAt ? formatAge(atMs - Date.parse(lastBackupAt)) : UNKNOWN}
        </Stat>
      </dl>
      {!isMapFirst && <Rebalance />}
      <RangeMap cluster={cluster} />
      {isMapFirst && findings}
      {isMapFirst && <Rebalance />}
      <TrafficCharts />
      <RecentOperators atMs={atMs} />
    </>
  )
}

/** Shows only while there is work or a pause. The findings say why a status is missing. */
function Rebalance() {
  const query = usePoll<RebalanceStatus>(REBALANCE_PATH)
  const { data: status, error } = query
  if (status === undefined || error !== undefined || (status.balanced && status.pause === null)) return null
  const furthest = furthestFromTarget(status.nodes, NODES_SHOWN)
  const all = (
    <a className="button quiet" href="#/rebalance">
      Details <ArrowRight />
    </a>
  )
  return (
    <StatusCard status={status} tools={all}>
      <QueryNotice query={query} />
      {furthest.length > 0 && (
        <NodeBars label="Furthest from target" forecast={status} bottleneck={status.bottleneck} only={furthest} />
      )}
    </StatusCard>
  )
}

function TrafficCharts() {
  const query = usePoll<Traffic>('/v1/admin/traffic', { everyMs: TRAFFIC_POLL_MS })
  const samples = query.data === undefined ? [] : withGaps(query.data)
  const shared = { timesMs: samples.map(({ timeMs }) => timeMs), marks: marksOf(useOperators().data ?? []) }
  const line = (label: string, name: keyof Traffic['samples'][number]) => ({
    label,
    values: samples.map((sample) => sample[name] ?? null),
  })
  return (
    <>
      <QueryNotice query={query} />
      <div className="columns traffic">
        <Chart
          title="Requests/s"
          lines={[line('Reads', 'readsPerSec'), line('Writes', 'writesPerSec')]}
          format={formatRate}
          {...shared}
        />
        <Chart title="Latency" lines={[line('p50', 'p50Ms'), line('p99', 'p99Ms')]} format={formatMs} {...shared} />
        <Chart title="Errors/s" lines={[line('Failed requests', 'errorsPerSec')]} format={formatRate} {...shared} />
      </div>
      <div className="row traffic-marks">
        {MARKS.map(({ symbol, label }) => (
          <span key={label} className="key">
            {symbol} {label}
          </span>
        ))}
      </div>
    </>
  )
}

function RecentOperators({ atMs }: { atMs: number }) {
  const all = (
    <a className="button quiet" href="#/activity">
      All activity <ArrowRight />
    </a>
  )
  return (
    <Card title="Placement" tools={all}>
      <Loaded query={useOperators()}>
        {(operators) =>
          operators.length === 0 ? (
            <Empty icon={Activity} title="Nothing has moved yet">
              Splits, merges and moves appear here, each with its reason.
            </Empty>
          ) : (
            <OperatorList operators={operators.slice(0, OPERATORS_SHOWN)} atMs={atMs} />
          )
        }
      </Loaded>
    </Card>
  )
}
