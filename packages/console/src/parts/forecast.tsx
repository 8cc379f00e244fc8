import type { RebalancePlan, RebalanceStatus } from '@cordillera/api'
import type { ReactNode } from 'react'
import { formatAge, formatBytes, formatCount, formatDate, plural } from '../model/format.js'
import { phaseOf, toneOfBlocker } from '../model/rebalance.js'
import { Badge, Card, Notice, Stat } from './basics.js'
import { Advice } from './cluster-parts.js'

export const REBALANCE_PATH = '/v1/admin/rebalance'
/** A lower bound below this says nothing, because the cap on speed is then not the limit. */
const TIME_SHOWN_MS_MIN = 10_000

/** The state of the rebalance, and its progress while work is left. */
export function StatusCard(props: { status: RebalanceStatus; tools?: ReactNode; children?: ReactNode }) {
  const { balanced, pause, bottleneck, movesDone, percentDone } = props.status
  const tools = (
    <>
      {pause?.until && <span className="muted">until {formatDate(Date.parse(pause.until))}</span>}
      <Badge {...phaseOf(props.status)} />
      {props.tools}
    </>
  )
  return (
    <Card title="Rebalance" tools={tools}>
      {balanced && !bottleneck && <p className="card-body muted">No move or split is due.</p>}
      {!balanced && (
        <>
          <div className="card-body moves-done">
            <span className="meter" role="progressbar" aria-label="Moves done" aria-valuenow={percentDone}>
              <i style={{ width: `${percentDone}%` }} />
            </span>
            <span className="muted">{plural(movesDone, 'move')} done</span>
          </div>
          <RemainingWork forecast={props.status} />
        </>
      )}
      {bottleneck && (
        <div className="bottleneck">
          <Notice tone={bottleneck.isFull ? 'warning' : 'neutral'}>
            <strong>Bottleneck:</strong> {bottleneck.detail}. What helps: <Advice text={bottleneck.advice} />
          </Notice>
        </div>
      )}
      {props.children}
    </Card>
  )
}

export function RemainingWork({ forecast }: { forecast: Omit<RebalancePlan, 'feasible'> }) {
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
      {blockers.map((blocker) => (
        <Notice key={`${blocker.code} ${blocker.detail}`} tone={toneOfBlocker(blocker)}>
          <Advice text={blocker.detail} />
        </Notice>
      ))}
    </div>
  )
}
