import { useEffect, useEffectEvent } from 'react'
import { createStore } from '../data/store.js'
import { capitalize, shorten } from '../model/format.js'
import { Button, Notice } from './basics.js'

/** A draft that was not saved, or an action whose answer the user has not seen. */
interface Unfinished {
  readonly title: string
  /** The request that is still on its way. */
  readonly request?: Promise<unknown> | undefined
  readonly error?: Error | undefined
  /** Shows the draft again. It is undefined if there is no draft. */
  readonly reopen?: ((error: Error | undefined) => void) | undefined
  /** Forgets a draft that is kept outside the notice. */
  readonly discard?: () => void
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

/** Takes back a notice whose draft is on the screen again, or has been saved. */
export const withdrawNotice = (title: string): void =>
  notices.set(notices.get().filter((notice) => notice.title !== title))

/** The work of the components that are on the screen. */
const openWork = new Set<() => Unfinished | undefined>()

const isDraft = (work: Unfinished | undefined): boolean => work?.reopen !== undefined

export const hasDraft = (): boolean => notices.get().some(isDraft) || [...openWork].some((work) => isDraft(work()))

export const useHasKeptDraft = (): boolean => notices.use().some(isDraft)

/** Makes the browser ask before it closes or reloads the tab. */
function warnOfDrafts(event: Event): void {
  if (hasDraft()) event.preventDefault()
}
addEventListener('beforeunload', warnOfDrafts)

/** Lets the page be reloaded without a question. */
export const abandonDrafts = (): void => removeEventListener('beforeunload', warnOfDrafts)

/** Leaves a notice if the component goes away with a draft or a running request. */
export function useUnfinished(current: () => Unfinished | undefined): void {
  const latest = useEffectEvent(current)
  useEffect(() => {
    const read = (): Unfinished | undefined => latest()
    openWork.add(read)
    return () => {
      openWork.delete(read)
      const work = read()
      if (work?.reopen || work?.request) addNotice(work)
    }
  }, [])
}

export function UnfinishedNotices() {
  const shown = notices.use()
  if (shown.length === 0) return null
  return (
    <section className="unfinished stack" aria-label="Unfinished" aria-live="polite">
      {shown.map(({ id, title, request, error, reopen, discard }) => (
        <Notice key={id} tone={request ? 'neutral' : error ? 'critical' : 'warning'}>
          <div className="row">
            <p className="grow">
              <strong>{shorten(title)}:</strong>{' '}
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
            {!request && (
              <Button
                onClick={() => {
                  remove(id)
                  discard?.()
                }}
              >
                {reopen ? 'Discard the draft' : 'Dismiss'}
              </Button>
            )}
          </div>
        </Notice>
      ))}
    </section>
  )
}
