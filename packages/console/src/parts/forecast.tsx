import type { RebalanceNode, RebalancePlan, RebalanceStatus } from '@cordillera/api'
import type { ReactNode } from 'react'
import { formatAge, formatBytes, formatCount, formatDate, formatRate } from '../model/format.js'
import { Badge, Card, Notice, Scroll, Stat } from './basics.js'
import { Advice, IdLink } from './cluster-parts.js'

export const REBALANCE_PATH = '/v1/admin/rebalance'
/** A lower bound below this says nothing, because the cap on speed is then not the limit. */
const TIME_SHOWN_MS_MIN = 10_000

/** The state of the rebalance, and its progress while work is left. */
export function StatusCard(props: { status: RebalanceStatus; tools?: ReactNode; children: ReactNode }) {
  const { balanced, pause, bottleneck, moves, movesDone, transfers, blockers } = props.status
  const label = pause ? 'Paused' : balanced ? 'Balanced' : blockers.length > 0 ? 'Blocked' : 'Moving'
  const percent = Math.floor((100 * movesDone) / Math.max(1, movesDone + moves + transfers))
  const tools = (
    <>
      {pause?.until && <span className="muted">until {formatDate(Date.parse(pause.until))}</span>}
      <Badge tone={pause || blockers.length > 0 ? 'warning' : 'good'} label={label} />
      {props.tools}
    </>
  )
  return (
    <Card title="Rebalance" tools={tools}>
      {!balanced && (
        <>
          <div className="card-body">
            <span className="meter" role="progressbar" aria-label="Moves done" aria-valuenow={percent}>
              <i style={{ width: `${percent}%` }} />
            </span>
          </div>
          <Work forecast={props.status} />
        </>
      )}
      {bottleneck && (
        <p className="card-body">
          Bottleneck: {bottleneck.detail}. What helps: <Advice text={bottleneck.advice} />
        </p>
      )}
      {props.children}
    </Card>
  )
}

export function Work({ forecast }: { forecast: Omit<RebalancePlan, 'feasible'> }) {
  const { moves, bytes, transfers, durationMsMin, isComplete, blockers } = forecast
  const more = isComplete ? undefined : 'or more'
  return (
    <div className="forecast">
      <dl className="stats">
        <Stat label="Moves to make" note={more}>
          {formatCount(moves)}
        </Stat>
        <Stat label="Data to copy" note={more}>
          {formatBytes(bytes)}
        </Stat>
        <Stat label="Leader transfers">{formatCount(transfers)}</Stat>
        {durationMsMin >= TIME_SHOWN_MS_MIN && (
          <Stat label="Time needed" note="or more">
            {formatAge(durationMsMin)}
          </Stat>
        )}
      </dl>
      {blockers.map(({ code, detail }) => (
        <Notice key={`${code} ${detail}`} tone="warning">
          <Advice text={detail} /> <code className="toned">{code}</code>
        </Notice>
      ))}
    </div>
  )
}

const FIGURES = [
  ['Replicas', 'replicas', formatCount],
  ['Leaders', 'leaders', formatCount],
  ['Data', 'bytes', formatBytes],
  ['Load', 'load', formatRate],
] as const

/** Each figure as it is now, and its target if that differs. */
export function Targets({ label, nodes }: { label: string; nodes: readonly RebalanceNode[] }) {
  return (
    <Scroll label={label} className="targets">
      <table>
        <thead>
          <tr>
            <th>{label}</th>
            <th>State</th>
            {FIGURES.map(([heading]) => (
              <th key={heading} className="number">
                {heading}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {nodes.map(({ nodeId, state, now, target }) => (
            <tr key={nodeId}>
              <th>
                {state === 'new' ? `Node ${nodeId}` : <IdLink kind="node" id={nodeId} label={`Node ${nodeId}`} />}
              </th>
              <td className="muted">{state}</td>
              {FIGURES.map(([, name, format]) => (
                <td key={name} className="number">
                  {format(now[name])}
                  {format(target[name]) !== format(now[name]) && <strong> → {format(target[name])}</strong>}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </Scroll>
  )
}
