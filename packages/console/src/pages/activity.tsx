import type { NodeHistory, OperatorInfo } from '@cordillera/api'
import { useQuery } from '@tanstack/react-query'
import { Activity, RefreshCw, ScrollText } from 'lucide-react'
import type { ReactNode } from 'react'
import { route, setParams } from '../data/browser.js'
import { getJson } from '../data/http.js'
import { useMe, useOperators } from '../data/queries.js'
import { filterTextOf, matches, pageOf } from '../model/activity.js'
import type { Cluster, Tone } from '../model/cluster.js'
import { capitalize, formatClock, formatDate, formatMs } from '../model/format.js'
import { logRowOf } from '../model/log-rows.js'
import { Age, Badge, Button, Card, Choice, Empty, Loaded, PageHead, Scroll } from '../parts/basics.js'
import { CancelButton } from '../parts/dialog.js'
import { OPERATOR_TONES, OperatorIcon, OperatorTitle, reasonOf } from '../parts/operators.js'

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
          <Choice
            label="View"
            options={['operators', 'log']}
            value={view}
            onChange={(view) => setParams({ view, filter: undefined, page: undefined })}
          />
        )}
      </PageHead>
      {view === 'log' ? (
        <Log cluster={cluster} params={params} />
      ) : (
        <Operators atMs={cluster.atMs} filter={params.get('filter') ?? ''} />
      )}
    </>
  )
}

function Filter({ value, placeholder }: { value: string; placeholder: string }) {
  return (
    <input
      className="input filter"
      type="search"
      aria-label="Filter"
      placeholder={placeholder}
      value={value}
      onChange={({ target }) => setParams({ filter: target.value, page: undefined })}
    />
  )
}

/** Shows the page of `all` that the address names. The newest rows must come first. */
function Paged<T>({ all, children }: { all: readonly T[]; children(rows: readonly T[]): ReactNode }) {
  const { page, pages, rows } = pageOf(all, route.use().params.get('page'))
  return (
    <>
      {children(rows)}
      {pages > 1 && (
        <footer className="card-foot">
          <span className="grow" role="status">
            Page {page} of {pages}
          </span>
          <Button disabled={page === 1} onClick={() => setParams({ page: page - 1 })}>
            Newer
          </Button>
          <Button disabled={page === pages} onClick={() => setParams({ page: page + 1 })}>
            Older
          </Button>
        </footer>
      )}
    </>
  )
}

function Operators({ atMs, filter }: { atMs: number; filter: string }) {
  return (
    <Loaded query={useOperators()}>
      {(all) => {
        const operators = all.filter((operator) => matches(filterTextOf(operator), filter))
        const running = operators.filter(({ state }) => state === 'running')
        const finished = operators.filter(({ state }) => state !== 'running')
        return (
          <>
            <div className="row">
              <Filter value={filter} placeholder="Filter: split, range 7, failed…" />
            </div>
            <Card
              title="Running"
              tools={running.length === 0 && <span className="muted">{filter ? 'No match' : 'Nothing is moving'}</span>}
            >
              <OperatorRows operators={running} atMs={atMs} />
            </Card>
            <Card title="Finished">
              <Paged all={finished}>{(rows) => <OperatorRows operators={rows} atMs={atMs} />}</Paged>
              {finished.length === 0 && (
                <Empty icon={Activity} title={filter ? 'No operator matches' : 'Nothing has moved yet'}>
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
  return (
    <ul className="list operators">
      {operators.map((operator) => {
        const { operatorId, state, step, error, endedAt } = operator
        const startedMs = Date.parse(operator.startedAt)
        return (
          <li key={operatorId}>
            <OperatorIcon operator={operator} />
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
            <CancelButton operator={operator} />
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
      return events.map(logRowOf)
    },
    refetchOnWindowFocus: false,
  })
  return (
    <>
      <div className="row">
        <Filter value={filter} placeholder="Filter events" />
        <select
          className="input"
          aria-label="Node"
          value={node}
          onChange={({ target }) => setParams({ node: target.value, page: undefined })}
        >
          {cluster.members.map(({ nodeId }) => (
            <option key={nodeId} value={nodeId}>
              Node {nodeId}
            </option>
          ))}
        </select>
        <Button onClick={() => query.refetch({ cancelRefetch: false })}>
          <RefreshCw className={query.isFetching ? 'spin' : ''} /> Reload
        </Button>
        {query.data && (
          <span className="muted">
            Loaded <Age sinceMs={query.dataUpdatedAt} /> ago
          </span>
        )}
      </div>
      <div className="card">
        <Loaded query={query}>
          {(all) => {
            const events = all.filter(({ filterText }) => matches(filterText, filter))
            if (events.length === 0)
              return (
                <Empty icon={ScrollText} title="No event matches">
                  A node keeps its last 2,000 events.
                </Empty>
              )
            return (
              <Paged all={events.toReversed()}>
                {(rows) => (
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
                        {rows.map(({ index, ms, level, event, details }) => (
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
                )}
              </Paged>
            )
          }}
        </Loaded>
      </div>
    </>
  )
}
