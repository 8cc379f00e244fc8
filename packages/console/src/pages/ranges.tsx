import { useVirtualizer } from '@tanstack/react-virtual'
import { ArrowDown, ArrowUp, SearchX, TriangleAlert } from 'lucide-react'
import { useMemo, useRef } from 'react'
import { route, setParams } from '../data/browser.js'
import { type Cluster, RANGE_STATES, type Range } from '../model/cluster.js'
import { syntaxOf } from '../model/encodings.js'
import { formatBytes, formatCount, formatRate, plural } from '../model/format.js'
import { heatColor, heatOf, scaleTop } from '../model/load-scale.js'
import { keyspacesOf, type RangeOrder, selectRanges, tryFilterKey } from '../model/range-list.js'
import { showKeyspace } from '../model/spans.js'
import { Badge, Button, Empty, PageHead } from '../parts/basics.js'
import { Bounds } from '../parts/cluster-parts.js'
import { KeySyntaxChoice } from '../parts/key-syntax-choice.js'

const ROW_HEIGHT = 40

/** The style sheet sets their widths, and hides some on a phone. */
const COLUMNS: readonly { label: string; order: RangeOrder; isNumber?: true }[] = [
  { label: 'Range', order: 'id' },
  { label: 'Keys', order: 'key' },
  { label: 'State', order: 'state' },
  { label: 'Leader, replicas', order: 'leader' },
  { label: 'Size', order: 'bytes', isNumber: true },
  { label: 'Lag', order: 'lag', isNumber: true },
  { label: 'Reads/s', order: 'reads', isNumber: true },
  { label: 'Writes/s', order: 'writes', isNumber: true },
  { label: 'Load', order: 'load' },
]

export function RangesPage({ cluster }: { cluster: Cluster }) {
  const { params } = route.use()
  const shown = useMemo(() => selectRanges(cluster.ranges, params), [cluster, params])
  const keyspaces = useMemo(() => keyspacesOf(cluster.ranges).map(showKeyspace), [cluster])
  const bind = (name: string) => ({
    value: params.get(name) ?? '',
    onChange: ({ target }: { target: { value: string } }) => setParams({ [name]: target.value }),
  })
  const count = plural(cluster.ranges.length, 'range')
  const lead = shown.length < cluster.ranges.length ? `${formatCount(shown.length)} of ${count}` : count
  return (
    <>
      <PageHead title="Ranges" lead={`${lead}. Each holds a span of keys, and is one Raft group.`} />
      <div className="row">
        <input
          className="input mono filter"
          type="search"
          aria-label="Key"
          placeholder={
            params.get('keyspace')?.endsWith('(hashed)') ? 'Bucket (0–f), then a key' : 'Find the range of a key'
          }
          {...bind('key')}
        />
        <select className="input" aria-label="Keyspace" {...bind('keyspace')}>
          <option value="">All keyspaces</option>
          {[...new Set([...keyspaces, params.get('keyspace') ?? 'default'])].map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <select className="input" aria-label="Node" {...bind('node')}>
          <option value="">All nodes</option>
          {cluster.members.map(({ nodeId }) => (
            <option key={nodeId} value={nodeId}>
              Node {nodeId}
            </option>
          ))}
        </select>
        <Button
          icon={TriangleAlert}
          aria-pressed={params.has('attention')}
          onClick={() => setParams({ attention: !params.has('attention') })}
        >
          Needs attention
        </Button>
      </div>
      {params.has('key') && (
        <KeySyntaxChoice
          syntax={syntaxOf(params)}
          isValid={tryFilterKey(params) !== undefined}
          onChange={(syntax) => setParams({ syntax: syntax === 'tuple' && syntax })}
        />
      )}
      <div className="card">
        {shown.length === 0 ? (
          <Empty
            icon={SearchX}
            title="No range matches"
            action={
              <a className="button" href="#/ranges">
                Clear the filters
              </a>
            }
          >
            {params.has('attention')
              ? 'Ranges appear here when they lack a leader or a replica.'
              : 'Try another node or keyspace.'}
          </Empty>
        ) : (
          <RangeTable
            ranges={shown}
            params={params}
            top={scaleTop(cluster.ranges.reduce((peak, { load }) => Math.max(peak, load), 0))}
          />
        )}
      </div>
    </>
  )
}

/** Renders only the rows that can be seen. */
function RangeTable({ ranges, params, top }: { ranges: readonly Range[]; params: URLSearchParams; top: number }) {
  const scroller = useRef<HTMLElement>(null)
  const rows = useVirtualizer({
    count: ranges.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 8,
  }).getVirtualItems()
  const [sorted, isReversed] = [params.get('sort') ?? 'load', params.has('reverse')]
  const skipped = (count: number) => count > 0 && <tr aria-hidden style={{ height: count * ROW_HEIGHT }} />
  return (
    <section ref={scroller} className="scroll range-table" aria-label="Table of ranges">
      <table aria-rowcount={ranges.length + 1}>
        <thead>
          <tr aria-rowindex={1}>
            {COLUMNS.map(({ label, order, isNumber }) => {
              const isAscending = ['id', 'key', 'leader'].includes(sorted) !== isReversed
              const direction = order !== sorted ? undefined : isAscending ? 'ascending' : 'descending'
              return (
                <th key={label} className={isNumber && 'number'} data-column={order} aria-sort={direction}>
                  <button
                    type="button"
                    onClick={() => setParams({ sort: order, reverse: order === sorted && !isReversed })}
                  >
                    {label} {direction && (isAscending ? <ArrowUp /> : <ArrowDown />)}
                  </button>
                </th>
              )
            })}
          </tr>
        </thead>
        <tbody>
          {skipped(rows[0]?.index ?? 0)}
          {rows.map(({ index }) => (
            <Row key={ranges[index]!.rangeId} range={ranges[index]!} index={index} top={top} />
          ))}
          {skipped(ranges.length - 1 - (rows.at(-1)?.index ?? -1))}
        </tbody>
      </table>
    </section>
  )
}

function Row({ range, index, top }: { range: Range; index: number; top: number }) {
  const heat = heatOf(range.load, top)
  const leaderFirst = range.replicas.toSorted((a, b) => Number(b.role === 'leader') - Number(a.role === 'leader'))
  return (
    <tr aria-rowindex={index + 2}>
      <th scope="row">
        <a className="link id" href={`#/ranges/${range.rangeId}`} aria-label={`Range ${range.rangeId}`}>
          {range.rangeId}
        </a>
      </th>
      <td>
        <div className="keys-cell">
          <Badge tone="neutral" label={range.group} /> <Bounds span={range} />
        </div>
      </td>
      <td>
        {range.state === 'ok' ? <span className="muted">Healthy</span> : <Badge {...RANGE_STATES[range.state]} />}
      </td>
      <td className="clip" data-column="leader">
        {leaderFirst.map(({ nodeId, role }) => (
          <a key={nodeId} className={`replica ${role}`} href={`#/nodes/${nodeId}`} title={`Node ${nodeId}: ${role}`}>
            {nodeId}
          </a>
        ))}
      </td>
      <td className="number">{formatBytes(range.bytes)}</td>
      <td className="number">{formatCount(range.lag)}</td>
      <td className="number">{formatRate(range.reads)}</td>
      <td className="number">{formatRate(range.writes)}</td>
      <td>
        <span className="meter" role="img" aria-label={`${formatRate(range.load)} requests per second`}>
          <i style={{ width: `${100 * heat}%`, background: heatColor(heat) }} />
        </span>
      </td>
    </tr>
  )
}
