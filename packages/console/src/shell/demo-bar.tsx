import type { DemoState } from '@cordillera/api'
import { useMutation, useMutationState } from '@tanstack/react-query'
import {
  ChevronDown,
  CirclePlay,
  Gauge,
  ListChecks,
  LoaderCircle,
  type LucideIcon,
  Plus,
  Power,
  SkipForward,
  X,
  Zap,
} from 'lucide-react'
import { type ComponentProps, type FocusEvent, useEffect, useLayoutEffect, useRef, useState } from 'react'
import { isDemo, send } from '../data/http.js'
import { queryClient, usePoll } from '../data/queries.js'
import { formatCount, plural } from '../model/format.js'
import { Button, Failure, Notice } from '../parts/basics.js'
import { ignoreRepeatedClick } from '../parts/dialog.js'

const STATE_PATH = '/demo/state'
const MUTATION_KEY = ['demo']
/** The demo waits up to a minute for a new node to join. */
const COMMAND_TIMEOUT_MS = 70_000

/** While the nodes start one after the other, the first reports the absence of the rest as an outage. */
export function useIsDemoStarting(): boolean {
  const enabled = isDemo.use()
  const { data, error } = usePoll<DemoState>(STATE_PATH, { enabled })
  return enabled && error === undefined && (data?.isStarting ?? true)
}

/** The buttons and captions of `cordillera demo`. Only its supervisor has these routes. */
export function DemoBar() {
  const { data: state } = usePoll<DemoState>(STATE_PATH)
  const { post, pendingPaths, error } = useCommands()
  const focusProps = useLastingFocus()
  const isWaiting = state?.tour.state === 'waiting'
  useEffect(() => {
    if (isWaiting) post('tour/start')
  }, [isWaiting, post])
  if (state === undefined) return null

  const { tour, load, nodes, check } = state
  const step = tour.state === 'running' ? tour.steps[tour.step ?? 0] : undefined
  const joined = nodes.filter(({ nodeId }) => nodeId !== null)
  const down = joined.filter(({ state }) => state === 'down')
  const up = joined.filter(({ state }) => state !== 'down')
  const hasResult = tour.state === 'failed' || (check !== null && check.state !== 'running')
  const command = (path: string, isRunning = false) => ({
    isBusy: isRunning || pendingPaths.includes(path),
    onClick: () => post(path),
  })
  return (
    <>
      <section className="demo" aria-label="Demo" onClickCapture={ignoreRepeatedClick} {...focusProps}>
        <div className="grow" aria-live="polite">
          <div className="steps">
            <span>
              {step === undefined ? 'Demo' : `Step ${(tour.step ?? 0) + 1} of ${tour.steps.length} · ${step.title}`}
            </span>
            {step !== undefined &&
              tour.steps.map(({ id }, i) => <i key={id} className={i <= (tour.step ?? 0) ? 'reached' : ''} />)}
          </div>
          {(step === undefined ? captionsOf(state) : [step.caption]).map((caption) => (
            <p key={caption} className="caption">
              {caption}
            </p>
          ))}
        </div>
        {step !== undefined ? (
          <CommandButton icon={SkipForward} {...command('tour/stop')}>
            Skip the tour
          </CommandButton>
        ) : (
          <div className="row">
            {hasResult && <Button icon={X} title="Dismiss the result" onClick={() => post('dismiss')} />}
            <CommandButton
              icon={Gauge}
              aria-pressed={load.isRunning}
              {...command(load.isRunning ? 'load/stop' : 'load/start')}
            >
              Load
            </CommandButton>
            <CommandButton
              icon={Plus}
              disabled={nodes.length >= state.nodesMax}
              {...command('nodes', state.isAddingNode)}
            >
              Add a node
            </CommandButton>
            <Button icon={Zap} popoverTarget="demo-nodes" disabled={up.length === 0}>
              Kill a node <ChevronDown />
            </Button>
            <div id="demo-nodes" popover="auto">
              {up.map(({ nodeId }) => (
                <Button
                  key={nodeId}
                  kind="quiet"
                  icon={Zap}
                  popoverTarget="demo-nodes"
                  onClick={() => post(`nodes/${nodeId}/kill`)}
                >
                  Kill node {nodeId}
                </Button>
              ))}
            </div>
            <CommandButton icon={ListChecks} {...command('check', check?.state === 'running')}>
              Check writes
            </CommandButton>
            <CommandButton icon={CirclePlay} {...command('tour/start')}>
              Tour
            </CommandButton>
          </div>
        )}
        {step === undefined && down.length > 0 && (
          <div className="row down-nodes">
            {down.map(({ nodeId }) => (
              <CommandButton key={nodeId} icon={Power} {...command(`nodes/${nodeId}/start`)}>
                Start node {nodeId}
              </CommandButton>
            ))}
          </div>
        )}
      </section>
      {check !== null && check.lostWrites > 0 && (
        <Notice tone="critical">
          <strong>{plural(check.lostWrites, 'write')} lost,</strong> of {formatCount(check.checkedWrites)} that were
          acknowledged. A key of the keyspace <code>tour</code> that you have changed or deleted counts too.
        </Notice>
      )}
      {error && <Failure error={error} tone="warning" />}
    </>
  )
}

/** Several commands can run at once, and `error` is the latest failure of any of them. */
function useCommands() {
  const [error, setError] = useState<Error>()
  const { mutate: post } = useMutation({
    mutationKey: MUTATION_KEY,
    mutationFn: async (path: string) => {
      const signal = AbortSignal.timeout(COMMAND_TIMEOUT_MS)
      return (await send(`/demo/${path}`, { method: 'POST', signal })).json()
    },
    onMutate: () => setError(undefined),
    onError: (error) => setError(error),
    onSuccess: (next: DemoState) => queryClient.setQueryData([STATE_PATH, {}], next),
  })
  const pendingPaths = useMutationState({
    filters: { mutationKey: MUTATION_KEY, status: 'pending' },
    select: ({ state }) => state.variables,
  })
  return { post, pendingPaths, error }
}

/**
 * Returns props for a region whose buttons come and go. If the focused button is removed or
 * disabled, the region takes the focus, so that the keyboard keeps its place.
 */
function useLastingFocus() {
  const ref = useRef<HTMLElement>(null)
  const focused = useRef<Element>(undefined)
  useLayoutEffect(() => {
    const element = focused.current
    if (element && (!element.isConnected || element.matches(':disabled'))) ref.current?.focus({ preventScroll: true })
  })
  const onFocus = ({ target }: FocusEvent): void => {
    focused.current = target
  }
  const onBlur = (): void => {
    focused.current = undefined
  }
  return { ref, tabIndex: -1, onFocus, onBlur }
}

/** Shows a spinner and takes no click while its command runs, but keeps the focus. */
function CommandButton(props: ComponentProps<typeof Button> & { icon: LucideIcon; isBusy: boolean }) {
  const { icon: Icon, isBusy, onClick, children, ...rest } = props
  return (
    <Button aria-disabled={isBusy} onClick={isBusy ? undefined : onClick} {...rest}>
      {isBusy ? <LoaderCircle className="spin" /> : <Icon />}
      {children}
    </Button>
  )
}

/** Each thing that runs or has a result gets its own line, so that none hides another. */
function captionsOf({ tour, check, nodes, isAddingNode }: DemoState): string[] {
  const starting = nodes.filter(({ state }) => state === 'starting').length
  const captions = [
    tour.state === 'waiting' && 'The tour begins as soon as all nodes are ready.',
    tour.state === 'failed' && `The tour has stopped: ${tour.error}.`,
    check !== null && captionOfCheck(check),
    isAddingNode
      ? 'A new node is starting, and will join the cluster…'
      : starting > 0 && `Starting ${plural(starting, 'node')}…`,
  ].filter((caption) => caption !== false)
  return captions.length > 0 ? captions : ['These are real processes on your machine. Try to break them.']
}

function captionOfCheck({ state, checkedWrites, lostWrites }: NonNullable<DemoState['check']>): string {
  if (state === 'running') return 'Reading every acknowledged write back…'
  if (state === 'failed') return 'The writes could not be read back. Start the nodes that are down, and check again.'
  if (checkedWrites === 0)
    return 'Nothing was checked, because this run of the demo has made no writes. Press Load first.'
  if (lostWrites > 0) return 'The check has found writes that are missing or differ.'
  return `0 writes lost. ${plural(checkedWrites, 'acknowledged write')} read back.`
}
