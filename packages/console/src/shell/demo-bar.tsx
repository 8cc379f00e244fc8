import type { DemoState } from '@cordillera/api'
import { useMutation } from '@tanstack/react-query'
import { ChevronDown, CirclePlay, Gauge, ListChecks, Plus, Power, SkipForward, Zap } from 'lucide-react'
import { useEffect } from 'react'
import { send } from '../data/http.js'
import { queryClient, usePoll } from '../data/queries.js'
import { formatCount, plural } from '../model/format.js'
import { Button, Failure } from '../parts/basics.js'

const STATE_PATH = '/demo/state'
/** The demo waits up to a minute for a new node to join. */
const COMMAND_TIMEOUT_MS = 70_000

/** The buttons and captions of `cordillera demo`. Only its supervisor has these routes. */
export function DemoBar() {
  const { data: state } = usePoll<DemoState>(STATE_PATH)
  const { mutate: post, error } = useMutation({
    mutationFn: async (path: string) => {
      const signal = AbortSignal.timeout(COMMAND_TIMEOUT_MS)
      return (await send(`/demo/${path}`, { method: 'POST', signal })).json()
    },
    onSuccess: (next: DemoState) => queryClient.setQueryData([STATE_PATH, {}], next),
  })
  const isWaiting = state?.tour.state === 'waiting'
  useEffect(() => {
    if (isWaiting) post('tour/start')
  }, [isWaiting, post])
  if (state === undefined) return null

  const { tour, load, nodes } = state
  const step = tour.state === 'running' ? tour.steps[tour.step ?? 0] : undefined
  return (
    <>
      <section className="demo" aria-label="Demo">
        <div className="grow" aria-live="polite">
          <div className="steps">
            <span>
              {step === undefined ? 'Demo' : `Step ${(tour.step ?? 0) + 1} of ${tour.steps.length} · ${step.title}`}
            </span>
            {step !== undefined &&
              tour.steps.map(({ id }, i) => <i key={id} className={i <= (tour.step ?? 0) ? 'reached' : ''} />)}
          </div>
          <p className="caption">{step?.caption ?? captionOf(state)}</p>
        </div>
        {step !== undefined ? (
          <Button icon={SkipForward} onClick={() => post('tour/stop')}>
            Skip the tour
          </Button>
        ) : (
          <div className="row">
            <Button
              icon={Gauge}
              aria-pressed={load.isRunning}
              onClick={() => post(load.isRunning ? 'load/stop' : 'load/start')}
            >
              Load
            </Button>
            <Button icon={Plus} disabled={nodes.length >= state.nodesMax} onClick={() => post('nodes')}>
              Add a node
            </Button>
            <Button icon={Zap} popoverTarget="demo-nodes">
              Kill or start <ChevronDown />
            </Button>
            <div id="demo-nodes" popover="auto">
              {nodes.map(
                ({ nodeId, state }) =>
                  nodeId !== null && (
                    <Button
                      key={nodeId}
                      kind="quiet"
                      icon={state === 'down' ? Power : Zap}
                      popoverTarget="demo-nodes"
                      onClick={() => post(`nodes/${nodeId}/${state === 'down' ? 'start' : 'kill'}`)}
                    >
                      {state === 'down' ? 'Start' : 'Kill'} node {nodeId}
                    </Button>
                  ),
              )}
            </div>
            <Button icon={ListChecks} disabled={state.check?.state === 'running'} onClick={() => post('check')}>
              Check writes
            </Button>
            <Button icon={CirclePlay} onClick={() => post('tour/start')}>
              Tour
            </Button>
          </div>
        )}
      </section>
      {error && <Failure error={error} tone="warning" />}
    </>
  )
}

function captionOf({ tour, check }: DemoState): string {
  if (check?.state === 'running') return 'Reading every acknowledged write back…'
  if (tour.state === 'waiting') return 'The tour begins as soon as all nodes are ready.'
  if (tour.state === 'failed') return `The tour has stopped: ${tour.error}`
  if (check === null) return 'These are real processes on your machine. Try to break them.'
  if (check.state === 'failed')
    return 'The writes could not be read back. Start the nodes that are down, and check again.'
  return `${plural(check.lostWrites, 'write')} lost. ${formatCount(check.checkedWrites)} acknowledged writes were read back.`
}
