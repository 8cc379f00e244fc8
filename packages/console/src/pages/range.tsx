import type { RangeExplanation, RangeReplicaInfo, RangesPage } from '@cordillera/api'
import { Activity, ArrowRightLeft, Crown, KeyRound, Merge, Scale, SearchX, Split } from 'lucide-react'
import type { ReactNode } from 'react'
import { keysHref } from '../data/keys.js'
import { useMe, useOperators, usePoll } from '../data/queries.js'
import { type Cluster, RANGE_STATES, type Range, type Replica } from '../model/cluster.js'
import { capitalize, formatBytes, formatCount, formatRate } from '../model/format.js'
import { mayReadKeys } from '../model/rights.js'
import { isSystem, tryLocate, tryMainKeyspaceOf } from '../model/spans.js'
import {
  Badge,
  Button,
  Card,
  Command,
  Empty,
  Loaded,
  Notice,
  PageHead,
  QueryNotice,
  Scroll,
  Stat,
} from '../parts/basics.js'
import { Bounds, Findings, IdLink } from '../parts/cluster-parts.js'
import { CancelButton, dialog } from '../parts/dialog.js'
import { OperatorList, UndoNotice } from '../parts/operators.js'
import { MergeDialog, MoveDialog, SplitDialog, TransferDialog } from './range-actions.js'

/** Slower than the overview, because each poll makes the node ask other nodes. */
const DETAILS_POLL_MS = 3_000
/** After this long, only the list of operators shows that a command was undone. */
const UNDO_SHOWN_MS = 900_000

export function RangePage({ cluster, id }: { cluster: Cluster; id: number }) {
  const range = cluster.ranges.find(({ rangeId }) => rangeId === id)
  if (range === undefined) {
    return (
      <>
        <PageHead title={`Range ${id}`} />
        <div className="card">
          <Empty
            icon={SearchX}
            title="There is no such range"
            action={
              <a className="button" href="#/ranges">
                Show all ranges
              </a>
            }
          >
            It may have been merged into its left neighbour.
          </Empty>
        </div>
      </>
    )
  }
  const findings = cluster.cluster.findings.filter(({ ranges }) => ranges.includes(id))
  const lead = (
    <span className="row">
      <Badge {...RANGE_STATES[range.state]} /> <Badge tone="neutral" label={range.group} /> <Bounds span={range} />
    </span>
  )
  return (
    <>
      <PageHead title={`Range ${id}`} lead={lead}>
        <Actions cluster={cluster} range={range} />
      </PageHead>
      <Findings findings={findings} atMs={cluster.atMs} />
      <UndoNotice rangeId={id} isShown={({ startedAt }) => cluster.atMs - Date.parse(startedAt) < UNDO_SHOWN_MS} />
      {range.state === 'no-majority' && !findings.some(({ code }) => code === 'REPLICA_FAILED') && (
        <Notice tone="neutral">
          <div className="stack">
            Start the silent nodes. Only if they are lost for good, this command says what a recovery may lose:
            <Command text="cordillera range recover --all" />
          </div>
        </Notice>
      )}
      <dl className="card stats">
        <Stat label="Size">{formatBytes(range.bytes)}</Stat>
        <Stat label="Reads" note="/s">
          {formatRate(range.reads)}
        </Stat>
        <Stat label="Writes" note="/s">
          {formatRate(range.writes)}
        </Stat>
        <Stat label="Term">{formatCount(range.term)}</Stat>
        <Stat label="Epoch: bounds">{range.version}</Stat>
        <Stat label="Epoch: replicas">{range.confVersion}</Stat>
      </dl>
      <Replicas range={range} />
      <div className="columns">
        <Verdicts id={id} />
        <History id={id} atMs={cluster.atMs} />
      </div>
    </>
  )
}

function Actions({ cluster, range }: { cluster: Cluster; range: Range }) {
  const me = useMe()
  const right = cluster.ranges[cluster.ranges.indexOf(range) + 1]
  const keyspace = tryMainKeyspaceOf(range)
  const first = tryLocate(range.start)
  // The bounds of a hashed keyspace begin with a bucket, so they say nothing about its order.
  const from = first && !first.keyspace.hashed && first.keyspace.name === keyspace?.name ? first.key : ''
  return (
    <>
      {mayReadKeys(me) && !isSystem(range) && (
        <a className="button" href={keyspace === undefined ? '#/keys' : keysHref(keyspace, { from })}>
          <KeyRound /> Keys
        </a>
      )}
      {me.isAdmin && !isSystem(range) && (
        <>
          <Button icon={Split} onClick={() => dialog.set(<SplitDialog range={range} />)}>
            Split
          </Button>
          {right && (
            <Button icon={Merge} onClick={() => dialog.set(<MergeDialog range={range} right={right} />)}>
              Merge
            </Button>
          )}
        </>
      )}
      {me.isAdmin && (
        <>
          <Button icon={Crown} onClick={() => dialog.set(<TransferDialog range={range} cluster={cluster} />)}>
            Transfer lead
          </Button>
          <Button icon={ArrowRightLeft} onClick={() => dialog.set(<MoveDialog range={range} cluster={cluster} />)}>
            Move
          </Button>
        </>
      )}
    </>
  )
}

function Replicas({ range }: { range: Range }) {
  const query = usePoll<RangesPage>(`/v1/admin/ranges/${range.rangeId}`, { everyMs: DETAILS_POLL_MS })
  const details = query.data?.ranges[0]?.replicas
  const row = (label: string, cell: (replica: Replica, detail: RangeReplicaInfo | undefined) => ReactNode) => (
    <tr>
      <th scope="row" className="muted">
        {label}
      </th>
      {range.replicas.map((replica) => (
        <td key={replica.nodeId}>
          {cell(
            replica,
            details?.find(({ nodeId }) => nodeId === replica.nodeId),
          )}
        </td>
      ))}
    </tr>
  )
  return (
    <Card title="Replicas">
      <QueryNotice query={query} />
      <Scroll label="Table of replicas">
        <table className="replicas">
          <thead>
            <tr>
              <th>Node</th>
              {range.replicas.map(({ nodeId }) => (
                <th key={nodeId}>
                  <IdLink kind="node" id={nodeId} label={`Node ${nodeId}`} />
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {row('Role', ({ role, type }) => (
              <span className="row">
                <i className={`mark ${role}`} /> {capitalize(role)}
                {(type === 'incoming' || type === 'outgoing') && <Badge tone="neutral" label={type} />}
              </span>
            ))}
            {row('Commit index', (_, detail) => formatCount(detail?.commitIndex))}
            {row('Applied index', (_, detail) => formatCount(detail?.appliedIndex))}
            {row('Lag in entries', (_, detail) => formatCount(detail?.lag))}
            {row('Replica id', (_, detail) => formatCount(detail?.replicaId))}
          </tbody>
        </table>
      </Scroll>
    </Card>
  )
}

/** The explanation also lists finished operators and contention, which the page shows elsewhere. */
const SHOWN_ELSEWHERE = ['DONE', 'FAILED', 'CANCELLED', 'RANGE_CONTENDED']

function Verdicts({ id }: { id: number }) {
  const query = usePoll<RangeExplanation>(`/v1/admin/ranges/${id}/explain`, { everyMs: DETAILS_POLL_MS })
  return (
    <Card title="Why it stays or moves">
      <Loaded query={query}>
        {({ decisions }) => {
          const verdicts = decisions.filter(({ code }) => !SHOWN_ELSEWHERE.includes(code))
          if (verdicts.length === 0)
            return (
              <Empty icon={Scale} title="No verdict yet">
                Placement looks at each range every few seconds.
              </Empty>
            )
          return (
            <ul className="list">
              {verdicts.map(({ kind, verdict, code, detail }) => (
                <li key={`${kind} ${code}`}>
                  <div className="grow">
                    {capitalize(kind.replaceAll('-', ' '))}
                    <p className="muted">{capitalize(detail)}</p>
                  </div>
                  <code className="muted code">{code}</code>
                  <Badge
                    tone={verdict === 'yes' ? 'good' : 'neutral'}
                    label={verdict === 'yes' ? 'Acts' : 'No change'}
                  />
                </li>
              ))}
            </ul>
          )
        }}
      </Loaded>
    </Card>
  )
}

function History({ id, atMs }: { id: number; atMs: number }) {
  return (
    <Card title="Operators">
      <Loaded query={useOperators()}>
        {(all) => {
          const operators = all.filter(({ rangeId, goal }) => rangeId === id || goal?.right === id).slice(0, 7)
          if (operators.length > 0)
            return (
              <OperatorList operators={operators} atMs={atMs} actionOf={(one) => <CancelButton operator={one} />} />
            )
          return (
            <Empty icon={Activity} title="No recent changes">
              The splits, merges and moves of this range appear here.
            </Empty>
          )
        }}
      </Loaded>
    </Card>
  )
}
