import type { RebalancePlan, RebalanceStatus } from '@cordillera/api'
import { useMutation } from '@tanstack/react-query'
import { LifeBuoy, Pause, Play, Split } from 'lucide-react'
import { sendJson } from '../data/http.js'
import { useMe, usePoll } from '../data/queries.js'
import type { Cluster } from '../model/cluster.js'
import { Badge, Button, Card, Failure, Field, Loaded, PageHead } from '../parts/basics.js'
import { Findings } from '../parts/cluster-parts.js'
import { dialog } from '../parts/dialog.js'
import { PLANNED_TIMEOUT_MS } from '../parts/force-choice.js'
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
      {isAdmin && <Plan />}
    </>
  )
}

function Plan() {
  const { mutate, data, error, isPending } = useMutation({
    mutationFn(form: FormData) {
      const numbers = (name: string) => `${form.get(name)}`.match(/\d+/g)?.map(Number)
      const [add, replicas] = [numbers('add')?.[0], numbers('replicas')?.[0]]
      const change = { add, remove: numbers('remove'), set: { replicas } }
      return sendJson<RebalancePlan>('POST', `${REBALANCE_PATH}/plan`, change, {}, PLANNED_TIMEOUT_MS)
    },
  })
  const verdict = data && (
    <Badge tone={data.feasible ? 'good' : 'critical'} label={data.feasible ? 'Feasible' : 'Not feasible'} />
  )
  return (
    <Card title="Plan a change, without making it" tools={verdict}>
      <form
        className="card-body row plan"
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
          Plan
        </Button>
      </form>
      {error && <Failure error={error} />}
      {data && <RemainingWork forecast={data} />}
      {data && <NodeBars label="Node in the plan" forecast={data} />}
    </Card>
  )
}
