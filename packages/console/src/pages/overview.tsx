import { Activity, ArrowRight } from 'lucide-react'
import { isDemo } from '../data/http.js'
import { throughput, useOperators } from '../data/queries.js'
import { RangeMap } from '../map/range-map.js'
import { type Cluster, healthTone, total } from '../model/cluster.js'
import { capitalize, formatAge, formatBytes, formatCount, formatRate, UNKNOWN } from '../model/format.js'
import { Card, Emblem, Empty, Loaded, PageHead, Stat, TONE_ICONS } from '../parts/basics.js'
import { Chart } from '../parts/chart.js'
import { Findings } from '../parts/cluster-parts.js'
import { OperatorList } from '../parts/operators.js'

const OPERATORS_SHOWN = 4
const TITLES = {
  good: 'The cluster is healthy',
  warning: 'The cluster needs attention',
  critical: 'The cluster needs help now',
}

export function OverviewPage({ cluster }: { cluster: Cluster }) {
  const { ranges, members, atMs } = cluster
  const tone = healthTone(cluster)
  const size = total(ranges, 'bytes')
  // The system range is so small that its size is often unknown.
  const isSizePartial = size !== null && ranges.slice(1).some(({ bytes }) => bytes === null)
  const findings = <Findings findings={cluster.cluster.findings} atMs={atMs} />
  const { lastBackupAt } = cluster.cluster
  // In the demo, findings come and go while people watch the map, so they must not push it down.
  const isMapFirst = isDemo.use()
  return (
    <>
      <PageHead
        title={TITLES[tone]}
        lead={<span className="sentence">{capitalize(cluster.cluster.health)}</span>}
        emblem={<Emblem icon={TONE_ICONS[tone]} tone={tone} isLarge />}
      />
      {!isMapFirst && findings}
      <dl className="card stats">
        <Stat label="Nodes up" note={`of ${members.length}`}>
          {members.filter(({ isSilent }) => !isSilent).length}
        </Stat>
        <Stat label="Ranges">{formatCount(ranges.length)}</Stat>
        <Stat label="Data" note={isSizePartial ? 'or more' : undefined}>
          {formatBytes(size)}
        </Stat>
        <Stat label="Reads" note="/s">
          {formatRate(total(ranges, 'reads'))}
        </Stat>
        <Stat label="Writes" note="/s">
          {formatRate(total(ranges, 'writes'))}
        </Stat>
        <Stat label="Last backup" note={lastBackupAt ? 'ago' : undefined}>
          {lastBackupAt ? formatAge(atMs - Date.parse(lastBackupAt)) : UNKNOWN}
        </Stat>
      </dl>
      <RangeMap cluster={cluster} />
      {isMapFirst && findings}
      <div className="columns">
        <Throughput />
        <RecentOperators atMs={atMs} />
      </div>
    </>
  )
}

function Throughput() {
  const samples = throughput.use()
  const lines = (['reads', 'writes'] as const).map((name) => ({
    label: capitalize(name),
    values: samples.map((sample) => sample[name]),
  }))
  const timesMs = samples.map(({ atMs }) => atMs)
  return <Chart title="Requests per second" timesMs={timesMs} lines={lines} format={formatRate} height={208} />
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
