import type { OperatorInfo } from '@cordillera/api'
import {
  ArrowRightLeft,
  Ban,
  CircleAlert,
  Crown,
  LifeBuoy,
  LoaderCircle,
  type LucideIcon,
  Merge,
  Server,
  Split,
} from 'lucide-react'
import type { ReactNode } from 'react'
import { useOperators } from '../data/queries.js'
import { lastUndoOf, splitKeyOf, titleOf } from '../model/activity.js'
import type { Tone } from '../model/cluster.js'
import { capitalize, formatAge, formatClock, formatDate } from '../model/format.js'
import { IconBadge, Notice } from './basics.js'
import { IdLink } from './cluster-parts.js'

export const OPERATOR_TONES = { running: 'good', done: 'neutral', failed: 'critical', cancelled: 'neutral' } as const

const KIND_ICONS: Partial<Record<OperatorInfo['kind'], LucideIcon>> = {
  split: Split,
  merge: Merge,
  'transfer-leader': Crown,
  'change-replicas': ArrowRightLeft,
  recover: LifeBuoy,
}
const STATE_ICONS = { running: LoaderCircle, done: undefined, failed: CircleAlert, cancelled: Ban }

/** Leaves out the rule's code at the start, and the move at the end, which the title shows. */
export const reasonOf = ({ reason }: OperatorInfo): string =>
  capitalize(reason.replace(/^[a-z-]+: /, '').replace(/: moving from node \d+ to node \d+$/, ''))

export function OperatorIcon({ operator: { kind, state } }: { operator: OperatorInfo }) {
  const tone: Tone = OPERATOR_TONES[state]
  return <IconBadge icon={STATE_ICONS[state] ?? KIND_ICONS[kind] ?? Server} tone={tone} />
}

/** Links each range and node that the title names, and adds the key of a split. */
export function OperatorTitle({ operator }: { operator: OperatorInfo }) {
  const key = splitKeyOf(operator)
  const words = titleOf(operator)
    .split(/((?:range|node) \d+)/)
    .map((part) => {
      const [kind, id] = part.split(' ')
      return kind === 'range' || kind === 'node' ? <IdLink key={part} kind={kind} id={Number(id)} /> : part
    })
  if (key === undefined) return words
  return (
    <>
      {words} at{' '}
      <code className="clip split-key" title={key}>
        {key}
      </code>
    </>
  )
}

/** Says so if placement has undone the range's last command, provided that it passes `isShown`. */
export function UndoNotice({ rangeId, isShown }: { rangeId: number; isShown(command: OperatorInfo): boolean }) {
  const found = lastUndoOf(useOperators().data ?? [], rangeId)
  if (found === undefined || !isShown(found.command)) return null
  const { command, undo } = found
  return (
    <Notice tone="warning">
      <strong>
        Placement undid the {command.kind === 'transfer-leader' ? 'transfer' : 'move'} of{' '}
        {formatClock(Date.parse(command.startedAt))}.
      </strong>{' '}
      {reasonOf(undo)}. To make such a choice last,{' '}
      <a className="link" href="#/rebalance">
        pause rebalancing
      </a>{' '}
      first.
    </Notice>
  )
}

export function OperatorList(props: {
  operators: readonly OperatorInfo[]
  atMs: number
  actionOf?(operator: OperatorInfo): ReactNode
}) {
  const { operators, atMs, actionOf } = props
  return (
    <ul className="list">
      {operators.map((operator) => {
        const { operatorId, state, step, error, startedAt } = operator
        const cause = error?.detail ?? (state === 'running' ? `${reasonOf(operator)} · ${step}` : reasonOf(operator))
        const detail = `${state === 'done' ? '' : `${capitalize(state)} · `}${cause}`
        return (
          <li key={operatorId}>
            <OperatorIcon operator={operator} />
            <div className="grow">
              <OperatorTitle operator={operator} />
              <p className={state === 'running' ? 'muted' : 'muted clip'} title={detail}>
                {detail}
              </p>
            </div>
            {actionOf?.(operator)}
            <time title={formatDate(Date.parse(startedAt))}>{formatAge(atMs - Date.parse(startedAt))} ago</time>
          </li>
        )
      })}
    </ul>
  )
}
