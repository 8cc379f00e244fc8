import type { OperatorInfo } from '@cordillera/api'
import { useMutation, useQuery } from '@tanstack/react-query'
import { LoaderCircle } from 'lucide-react'
import { type MouseEvent, type ReactNode, useLayoutEffect, useRef } from 'react'
import { getJson, sendJson } from '../data/http.js'
import { queryClient, useMe } from '../data/queries.js'
import { createStore } from '../data/store.js'
import { capitalize, shorten } from '../model/format.js'
import { Badge, Button, Command, Failure, Notice } from './basics.js'
import { OPERATOR_TONES, OperatorIcon, OperatorTitle, UndoNotice } from './operators.js'
import { useUnfinished } from './unfinished.js'

/** The open dialog. It keeps the props that it was opened with, so it sends the versions shown. */
export const dialog = createStore<ReactNode>(null)
export const closeDialog = (): void => dialog.set(null)

/** Faster than other polls, because the user is waiting and many operators end in a second. */
const FOLLOW_MS = 400

export function Modal({ label, className, children }: { label: string; className?: string; children: ReactNode }) {
  const ref = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const element = ref.current!
    element.showModal()
    // Closing returns the focus to the button that opened the dialog.
    return () => element.close()
  }, [])
  return (
    <dialog ref={ref} aria-label={label} className={className} onCancel={closeDialog}>
      {children}
    </dialog>
  )
}

export type StartedAction = { readonly operator: OperatorInfo }
export type Outcome = { readonly outcome: string }

interface ActionProps {
  readonly title: string
  readonly effect: ReactNode
  /** The same action for the shell, without `cordillera`. */
  readonly command: string
  readonly verb: string
  readonly isDangerous?: boolean
  readonly isReady?: boolean
  /** The dialog follows the operator that this starts, or shows the outcome, or else closes. */
  run(): Promise<StartedAction | Outcome | undefined>
  /** Given while the fields hold a draft. It opens the dialog again with that draft. */
  readonly reopen?: ((error: Error | undefined) => void) | undefined
  /** The failure of an attempt before the dialog was reopened. */
  readonly earlierError?: Error | undefined
  readonly children?: ReactNode
}

/** Asks before an action, sends it once, and follows its operator to the end. */
export function ActionDialog({
  title,
  effect,
  command,
  verb,
  isDangerous,
  isReady = true,
  run,
  reopen,
  earlierError,
  children,
}: ActionProps) {
  // React renders `isPending` too late to stop a second submit.
  const request = useRef<Promise<unknown>>(undefined)
  const isDone = useRef(false)
  const mutation = useMutation({
    mutationFn: run,
    onSuccess() {
      isDone.current = true
    },
    onSettled: () => void queryClient.invalidateQueries(),
  })
  const { data, isPending } = mutation
  const error = mutation.isIdle ? earlierError : (mutation.error ?? undefined)
  useUnfinished(() => (isDone.current ? undefined : { title, error, reopen, request: request.current }))
  function start(): void {
    request.current = mutation.mutateAsync(undefined, { onSuccess: (started) => started ?? closeDialog() })
    request.current.catch(() => {
      request.current = undefined
    })
  }
  const canRun = isReady && !isPending && data === undefined
  return (
    <Modal label={shorten(title)}>
      <form
        onSubmit={(event) => {
          event.preventDefault()
          if (canRun && request.current === undefined) start()
        }}
      >
        <div className="stack">
          <header>
            <h2>{shorten(title)}</h2>
            <p className="muted">{effect}</p>
          </header>
          {children && (
            <fieldset className="stack" disabled={isPending || data !== undefined}>
              {children}
            </fieldset>
          )}
          <Command text={`cordillera ${command}`} />
        </div>
        <div className="progress stack" aria-live="polite" onClickCapture={ignoreRepeatedClick}>
          {data &&
            ('outcome' in data ? <Notice tone="good">{data.outcome}</Notice> : <Progress started={data.operator} />)}
        </div>
        {error && <Failure error={error} />}
        {/* The second click of a double click would confirm what the first answer offers. */}
        <footer className="row" onClickCapture={ignoreRepeatedClick}>
          <Button onClick={closeDialog}>Close</Button>
          {data === undefined && (
            <Button type="submit" kind={isDangerous ? 'danger' : 'primary'} disabled={!canRun}>
              {isPending && <LoaderCircle className="spin" />}
              {verb}
            </Button>
          )}
        </footer>
      </form>
    </Modal>
  )
}

/** For a place where the first click of a double click may put another button under the pointer. */
export function ignoreRepeatedClick(event: MouseEvent): void {
  if (event.detail < 2) return
  event.preventDefault()
  event.stopPropagation()
}

function Progress({ started }: { started: OperatorInfo }) {
  const path = `/v1/admin/operators/${started.operatorId}`
  const { data, error } = useQuery({
    queryKey: [path],
    queryFn: () => getJson<StartedAction>(path),
    initialData: { operator: started },
    enabled: (query) => query.state.data?.operator.state === 'running',
    refetchInterval: FOLLOW_MS,
    gcTime: 0,
  })
  const { operator } = data
  return (
    <>
      <ul className="list">
        <li>
          <OperatorIcon operator={operator} />
          <div className="grow">
            <OperatorTitle operator={operator} />
            <p className="muted">
              Operator {operator.operatorId} · {operator.error?.detail ?? operator.step}{' '}
              <code>{operator.error?.code}</code>
            </p>
          </div>
          <Badge
            tone={operator.state === 'done' ? 'good' : OPERATOR_TONES[operator.state]}
            label={capitalize(operator.state)}
          />
          <CancelButton operator={operator} />
        </li>
      </ul>
      {operator.rangeId !== null && (
        <UndoNotice rangeId={operator.rangeId} isShown={({ operatorId }) => operatorId === operator.operatorId} />
      )}
      {error && <Failure error={error} tone="warning" />}
    </>
  )
}

/** Shows only to an administrator, while the operator runs and has not been cancelled. */
export function CancelButton({ operator }: { operator: OperatorInfo }) {
  if (!useMe().isAdmin || operator.state !== 'running' || operator.step.startsWith('cancelled')) return null
  return <Button onClick={() => dialog.set(<CancelDialog operator={operator} />)}>Cancel</Button>
}

function CancelDialog({ operator }: { operator: OperatorInfo }) {
  return (
    <ActionDialog
      title={`Cancel operator ${operator.operatorId}`}
      effect="The operator stops if its change can still be undone. Otherwise it runs to its end."
      command={`operator cancel ${operator.operatorId}`}
      verb="Cancel operator"
      isDangerous
      run={() => sendJson('DELETE', `/v1/admin/operators/${operator.operatorId}`)}
    />
  )
}
