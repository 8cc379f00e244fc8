import type { Whoami } from '@cordillera/api'
import { send, setToken } from '../data/http.js'
import { queryClient, WHOAMI_PATH } from '../data/queries.js'
import { createStore } from '../data/store.js'
import { abandonDrafts } from '../parts/unfinished.js'

/**
 * Drafts, and all that the page has loaded, live only in its memory and belong to one user. That
 * user keeps them through a new login. For anybody else, the page is loaded again.
 */
let owner: string | undefined

/** True while the page is being loaded again. It shows nothing meanwhile. */
export const isLeaving = createStore(false)

/** Makes the user the owner of this page, unless it has one. */
export function claimPage(user: string): void {
  owner ??= user
}

export function restartWith(token: string | null): void {
  isLeaving.set(true)
  // Otherwise the browser would ask, and the user could stay although the token has changed.
  abandonDrafts()
  setToken(token)
  location.reload()
}

/**
 * The browser's Back button can revive a page with its drafts and its token, even after its owner
 * has logged out on a later page. So such a page starts over with a login.
 */
export function onPageShow({ persisted }: PageTransitionEvent): void {
  if (persisted && owner !== undefined) restartWith(null)
}

/** Resolves to false if the node does not accept the token. */
export async function logIn(token: string): Promise<boolean> {
  const me: Whoami = await (await send(WHOAMI_PATH, { headers: { Authorization: `Bearer ${token}` } })).json()
  if (me.user === null) return false
  if (me.user !== owner) {
    restartWith(token)
    return true
  }
  setToken(token)
  // A poll with the old token may still be running, and the user may have lost rights meanwhile.
  await queryClient.cancelQueries()
  queryClient.removeQueries({ predicate: ({ queryKey: [path] }) => path !== WHOAMI_PATH })
  queryClient.setQueryData([WHOAMI_PATH, {}], me)
  return true
}
