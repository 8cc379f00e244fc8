import { useEffect, useEffectEvent } from 'react'
import { createStore } from '../data/store.js'
import { capitalize } from '../model/format.js'
import { Button, Notice } from './basics.js'

/** A draft that was not saved, or an action whose answer the user has not seen. */
interface Unfinished {
  readonly title: string
  /** The request that is still on its way. */
  readonly request?: Promise<unknown> | undefined
  readonly error?: Error | undefined
  /** Shows the draft again. It is undefined if there is no draft. */
  readonly reopen?: ((error: Error | undefined) => void) | undefined
}

const notices = createStore<readonly (Unfinished & { readonly id: number })[]>([])
let lastId = 0

const remove = (id: number): void => notices.set(notices.get().filter((notice) => notice.id !== id))

function addNotice(work: Unfinished): void {
  const id = ++lastId
  notices.set([...notices.get(), { ...work, id }])
  work.request?.then(
    () => remove(id),
    (error: Error) => {
      remove(id)
      addNotice({ ...work, request: undefined, error })
    },
  )
}

/** Makes the browser ask before it closes or reloads the tab. */
function useUnloadWarning(hasDraft: () => boolean): void {
  const warn = useEffectEvent((event: Event): void => {
    if (hasDraft()) event.preventDefault()
  })
  useEffect(() => {
    const listener = (event: Event): void => warn(event)
    addEventListener('beforeunload', listener)
    return () => removeEventListener('beforeunload', listener)
  }, [])
}

/** Leaves a notice if the component goes away with a draft or a running request. */
export function useUnfinished(current: () => Unfinished | undefined): void {
  useUnloadWarning(() => current()?.reopen !== undefined)
  const onLeave = useEffectEvent((): void => {
    const work = current()
    if (work?.reopen || work?.request) addNotice(work)
  })
  useEffect(() => () => onLeave(), [])
}

export function UnfinishedNotices() {
  const shown = notices.use()
  useUnloadWarning(() => shown.some(({ reopen }) => reopen !== undefined))
  if (shown.length === 0) return null
  return (
    <section className="unfinished stack" aria-label="Unfinished" aria-live="polite">
      {shown.map(({ id, title, request, error, reopen }) => (
        <Notice key={id} tone={request ? 'neutral' : error ? 'critical' : 'warning'}>
          <div className="row">
            <p className="grow">
              <strong>{title}:</strong>{' '}
              {request ? 'Waiting for the answer' : capitalize(error?.message.replace(/\.$/, '') ?? 'not saved')}.
              {reopen && !request && ' Your draft is kept.'}
            </p>
            {reopen && !request && (
              <Button
                onClick={() => {
                  remove(id)
                  reopen(error)
                }}
              >
                Reopen
              </Button>
            )}
            {!request && <Button onClick={() => remove(id)}>{reopen ? 'Discard the draft' : 'Dismiss'}</Button>}
          </div>
        </Notice>
      ))}
    </section>
  )
}
