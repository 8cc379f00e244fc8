import type { RebalanceCopy } from '@cordillera/api'
import { formatAge, formatBytes } from '../model/format.js'
import { progressOf } from '../model/rebalance.js'
import { Card, Scroll } from './basics.js'
import { IdLink } from './cluster-parts.js'

interface CopiesProps {
  readonly copies: readonly RebalanceCopy[]
  readonly bytesPerSecMax: number
  readonly atMs: number
}

/** The replicas that are being copied, with the bytes that their leaders have sent. */
export function RunningCopies({ copies, bytesPerSecMax, atMs }: CopiesProps) {
  const cap = (
    <a className="link muted" href="#/settings">
      Cap on moves: {formatBytes(bytesPerSecMax)}/s for each node
    </a>
  )
  return (
    <Card title={copies.length === 0 ? 'Running copies' : `Running copies (${copies.length})`} tools={cap}>
      {copies.length === 0 ? (
        <p className="card-body muted">No replica is being copied.</p>
      ) : (
        <Scroll label="Running copies" className="copies">
          <table>
            <thead>
              <tr>
                <th>Range</th>
                <th>Replica</th>
                <th>Progress</th>
                <th className="number">Running for</th>
              </tr>
            </thead>
            <tbody>
              {copies.map((copy) => (
                <CopyRow key={copy.operatorId} copy={copy} atMs={atMs} />
              ))}
            </tbody>
          </table>
        </Scroll>
      )}
    </Card>
  )
}

function CopyRow({ copy, atMs }: { copy: RebalanceCopy; atMs: number }) {
  const { rangeId, from, to, startedAt } = copy
  const { fraction, text } = progressOf(copy)
  const percent = fraction === undefined ? undefined : Math.floor(100 * fraction)
  return (
    <tr>
      <th scope="row">
        <IdLink kind="range" id={rangeId} label={`Range ${rangeId}`} />
      </th>
      <td>
        {from === null ? (
          'New on '
        ) : (
          <>
            From <IdLink kind="node" id={from} /> to{' '}
          </>
        )}
        <IdLink kind="node" id={to} />
      </td>
      <td>
        <span className="figure">
          <span className="meter" role="progressbar" aria-label={`Copy of range ${rangeId}`} aria-valuenow={percent}>
            <i style={{ width: `${percent ?? 0}%` }} />
          </span>
          <span className="change">{text}</span>
        </span>
      </td>
      <td className="number muted">{formatAge(atMs - Date.parse(startedAt))}</td>
    </tr>
  )
}
