import type { RebalancePlan, RebalanceStatus } from '@cordillera/api'
import { CONSOLE_PLAN_TIMEOUT_MS } from '@cordillera/base'
import { useMutation } from '@tanstack/react-query'
import { LifeBuoy, LoaderCircle, Pause, Play, Split } from 'lucide-react'
import { sendJson } from '../data/http.js'
import { useMe, usePoll } from '../data/queries.js'
import type { Cluster } from '../model/cluster.js'
import { Age, Badge, Button, Card, Failure, Field, Loaded, PageHead } from '../parts/basics.js'
import { Findings } from '../parts/cluster-parts.js'
import { dialog } from '../parts/dialog.js'
import { REBALANCE_PATH, RemainingWork, StatusCard } from '../parts/forecast.js'
import { BarLegend, NodeBars } from '../parts/node-bars.js'
import { RunningCopies } from '../parts/running-copies.js'
import { PauseDialog, RecoverDialog, ResumeDialog, ScatterDialog } from './rebalance-actions.js'

export function RebalancePage({ cluster }: { cluster: Cluster }) {
  const { isAdmin } = useMe()
  const query = usePoll<RebalanceStatus>(REBALANCE_PATH)
  const lost = cluster.cluster.findings.filter(({ code }) => ['SYSTEM_RANGE_DOWN', 'RANGE_NO_MAJORITY'].includes(code))
  const action = (label: string, icon: typeof Pause, Dialog: typeof PauseDialog) =>
    isAdmin && (
      <Button icon={icon} onClick={() => dialog.set(<Dialog />)}>
        {label}
      </Button>
    )
  return (
    <>
      <PageHead title="Rebalance" lead="Each node’s share, and what it will hold when nothing is left to move.">
        {lost.length > 0 && action('Recover ranges', LifeBuoy, RecoverDialog)}
        {action('Split and scatter', Split, ScatterDialog)}
        {query.data?.pause ? action('Resume', Play, ResumeDialog) : action('Pause', Pause, PauseDialog)}
      </PageHead>
      <Findings findings={lost} atMs={cluster.atMs} />
      <Loaded query={query}>
        {(status) => (
          <>
            <StatusCard status={status} />
            <Card title="Nodes" tools={<BarLegend />}>
              <NodeBars label="Node" forecast={status} bottleneck={status.bottleneck} />
            </Card>
            <RunningCopies copies={status.copies} bytesPerSecMax={status.bytesPerSecMax} atMs={cluster.atMs} />
          </>
        )}
      </Loaded>
      {isAdmin && <Plan cluster={cluster} />}
    </>
  )
}

/** A plan is dropped as soon as its form or the cluster's nodes change, because it no longer holds. */
function Plan({ cluster }: { cluster: Cluster }) {
  const nodes = cluster.members.map(({ nodeId, state, isSilent, weight }) => [nodeId, state, isSilent, weight]).join()
  const {
    mutate,
    reset,
    data: answer,
    context: plannedNodes,
    submittedAt,
    error,
    isPending,
  } = useMutation({
    onMutate: () => nodes,
    mutationFn(form: FormData) {
      const numbers = (name: string) => `${form.get(name)}`.match(/\d+/g)?.map(Number)
      const [add, replicas] = [numbers('add')?.[0], numbers('replicas')?.[0]]
      const change = { add, remove: numbers('remove'), set: { replicas } }
      return sendJson<RebalancePlan>('POST', `${REBALANCE_PATH}/plan`, change, {}, CONSOLE_PLAN_TIMEOUT_MS)
    },
  })
  const data = plannedNodes === nodes ? answer : undefined
  const verdict = data && (
    <>
      <span className="muted">
        Planned <Age sinceMs={submittedAt} /> ago
      </span>
      <Badge tone={data.feasible ? 'good' : 'critical'} label={data.feasible ? 'Feasible' : 'Not feasible'} />
      <Button kind="quiet" onClick={reset}>
        Clear
      </Button>
    </>
  )
  return (
    <Card title="Plan a change, without making it" tools={verdict}>
      <form
        className="card-body row plan"
        onChange={reset}
        onSubmit={(event) => {
          event.preventDefault()
          mutate(new FormData(event.currentTarget))
        }}
      >
        <Field label="Nodes to add">
          <input className="input" name="add" pattern="\d+" placeholder="0" />
        </Field>
        <Field label="Ids of nodes to remove">
          <input className="input" name="remove" pattern="[\d, ]+" placeholder="None" />
        </Field>
        <Field label="Replicas of each range">
          <input className="input" name="replicas" pattern="\d+" placeholder="As now" />
        </Field>
        <Button type="submit" kind="primary" disabled={isPending}>
          {isPending && <LoaderCircle className="spin" />}
          Plan
        </Button>
      </form>
      {error && <Failure error={error} />}
      {answer && !data && <p className="card-body muted">The nodes have changed since the last plan. Plan again.</p>}
      {data && <RemainingWork forecast={data} />}
      {data && <NodeBars label="Node in the plan" forecast={data} />}
    </Card>
  )
}
