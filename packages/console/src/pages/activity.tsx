import type { NodeHistory, OperatorInfo } from '@cordillera/api'
import { useQuery } from '@tanstack/react-query'
import { Activity, RefreshCw, ScrollText } from 'lucide-react'
import { route, setParams } from '../data/browser.js'
import { getJson } from '../data/http.js'
import { useMe, useOperators } from '../data/queries.js'
import { showText } from '../model/bytes.js'
import type { Cluster, Tone } from '../model/cluster.js'
import { capitalize, formatClock, formatDate, formatMs } from '../model/format.js'
import { Badge, Button, Card, Choice, Empty, Loaded, PageHead, Scroll } from '../parts/basics.js'
import { CancelDialog, dialog } from '../parts/dialog.js'
import { OPERATOR_TONES, OperatorEmblem, OperatorTitle, reasonOf } from '../parts/operators.js'

/** The table renders every row at each poll, so it shows only a part of the history. */
const EVENTS_SHOWN = 300
const LEVEL_TONES: Readonly<Record<string, Tone>> = { warn: 'warning', error: 'critical' }

export function ActivityPage({ cluster }: { cluster: Cluster }) {
  const { isAdmin } = useMe()
  const { params } = route.use()
  const view = isAdmin && params.get('view') === 'log' ? 'log' : 'operators'
  const lead =
    view === 'log'
      ? 'What one node has logged, newest first.'
      : 'An operator is one change of placement, such as a split or a move.'
  return (
    <>
      <PageHead title="Activity" lead={lead}>
        {isAdmin && (
          <Choice label="View" options={['operators', 'log']} value={view} onChange={(view) => setParams({ view })} />
        )}
      </PageHead>
      {view === 'log' ? <Log cluster={cluster} params={params} /> : <Operators atMs={cluster.atMs} />}
    </>
  )
}

function Operators({ atMs }: { atMs: number }) {
  return (
    <Loaded query={useOperators()}>
      {(operators) => {
        const running = operators.filter(({ state }) => state === 'running')
        const finished = operators.filter(({ state }) => state !== 'running')
        return (
          <>
            <Card title="Running" tools={running.length === 0 && <span className="muted">Nothing is moving</span>}>
              <OperatorRows operators={running} atMs={atMs} />
            </Card>
            <Card title="Finished">
              <OperatorRows operators={finished} atMs={atMs} />
              {finished.length === 0 && (
                <Empty icon={Activity} title="Nothing has moved yet">
                  The last 200 splits, merges and moves appear here, each with its reason.
                </Empty>
              )}
            </Card>
          </>
        )
      }}
    </Loaded>
  )
}

function OperatorRows({ operators, atMs }: { operators: readonly OperatorInfo[]; atMs: number }) {
  const { isAdmin } = useMe()
  return (
    <ul className="list operators">
      {operators.map((operator) => {
        const { operatorId, state, step, error, endedAt } = operator
        const startedMs = Date.parse(operator.startedAt)
        return (
          <li key={operatorId}>
            <OperatorEmblem operator={operator} />
            <div className="grow">
              <OperatorTitle operator={operator} />
              <p className="muted">
                {reasonOf(operator)}
                {state !== 'done' && ` · ${step}`}
              </p>
              {error && (
                <p className="toned" data-tone="critical">
                  {capitalize(error.detail)} <code>{error.code}</code>
                </p>
              )}
            </div>
            {state === 'running' && isAdmin && (
              <Button onClick={() => dialog.set(<CancelDialog operator={operator} />)}>Cancel</Button>
            )}
            <Badge tone={OPERATOR_TONES[state]} label={capitalize(state)} />
            <time title={formatDate(startedMs)}>
              {formatClock(startedMs)}
              <br />#{operatorId} · {formatMs(Math.max(0, (endedAt === null ? atMs : Date.parse(endedAt)) - startedMs))}
            </time>
          </li>
        )
      })}
    </ul>
  )
}

/** The history of a node has megabytes, so it is loaded on request and never polled. */
function Log({ cluster, params }: { cluster: Cluster; params: URLSearchParams }) {
  const [node, filter] = [params.get('node') ?? cluster.nodeId, params.get('filter') ?? '']
  const query = useQuery({
    queryKey: ['history', node],
    queryFn: async () => {
      const { events } = await getJson<NodeHistory>('/v1/admin/history', { node })
      return events.map(({ time, level, event, ...fields }, index) => {
        const details = Object.entries(fields).map(([name, value]) => `${name}=${JSON.stringify(value)}`)
        return {
          index,
          ms: Date.parse(`${time}`),
          level: `${level}`,
          event: `${event}`,
          details: showText(details.join(' ')),
        }
      })
    },
    refetchOnWindowFocus: false,
  })
  return (
    <>
      <div className="row">
        <input
          className="input filter"
          type="search"
          aria-label="Filter"
          placeholder="Filter events"
          value={filter}
          onChange={({ target }) => setParams({ filter: target.value })}
        />
        <select
          className="input"
          aria-label="Node"
          value={node}
          onChange={({ target }) => setParams({ node: target.value })}
        >
          {cluster.members.map(({ nodeId }) => (
            <option key={nodeId} value={nodeId}>
              Node {nodeId}
            </option>
          ))}
        </select>
        <Button icon={RefreshCw} onClick={() => query.refetch()}>
          Reload
        </Button>
      </div>
      <div className="card">
        <Loaded query={query}>
          {(all) => {
            const events = all.filter(({ level, event, details }) => `${level} ${event} ${details}`.includes(filter))
            if (events.length === 0)
              return (
                <Empty icon={ScrollText} title="No event matches">
                  A node keeps its last 2,000 events.
                </Empty>
              )
            return (
              <>
                <Scroll label="Log events">
                  <table className="log">
                    <thead>
                      <tr>
                        <th>Time</th>
                        <th>Level</th>
                        <th>Event</th>
                        <th>Details</th>
                      </tr>
                    </thead>
                    <tbody>
                      {events
                        .slice(-EVENTS_SHOWN)
                        .reverse()
                        .map(({ index, ms, level, event, details }) => (
                          <tr key={index}>
                            <td className="muted" title={formatDate(ms)}>
                              {formatClock(ms)}
                            </td>
                            <td>
                              <Badge tone={LEVEL_TONES[level] ?? 'neutral'} label={level} />
                            </td>
                            <td className="mono">{event}</td>
                            <td className="mono muted">{details}</td>
                          </tr>
                        ))}
                    </tbody>
                  </table>
                </Scroll>
                {events.length > EVENTS_SHOWN && (
                  <p className="card-foot">
                    These are the newest {EVENTS_SHOWN} of {events.length} events. Filter to find older ones.
                  </p>
                )}
              </>
            )
          }}
        </Loaded>
      </div>
    </>
  )
}
