import type { Whoami } from '@cordillera/api'
import { QueryClientProvider } from '@tanstack/react-query'
import { createRoot } from 'react-dom/client'
import { isDemo, readToken } from './data/http.js'
import { MeContext, queryClient, SLOW_POLL_MS, usePoll, WHOAMI_PATH } from './data/queries.js'
import { Brand, Loaded } from './parts/basics.js'
import { DemoBar } from './shell/demo-bar.js'
import { Login } from './shell/login.js'
import { claimPage, isLeaving, onPageShow } from './shell/session.js'
import { Shell } from './shell/shell.js'

function Console() {
  const hasAnswer = queryClient.getQueryData([WHOAMI_PATH, {}]) !== undefined
  // The page shows nothing without this answer, so it asks often until it has one.
  const { data: me, error } = usePoll<Whoami>(WHOAMI_PATH, hasAnswer ? { everyMs: SLOW_POLL_MS } : {})
  const hasDemoBar = isDemo.use()
  if (isLeaving.use() || me === undefined) {
    return (
      <main className="login">
        <Brand />
        <h1 className="unseen">Waiting for a node</h1>
        {hasDemoBar && <DemoBar />}
        <Loaded query={{ data: undefined, error }}>{() => null}</Loaded>
      </main>
    )
  }
  if (me.enforced && me.user === null) return <Login isRefused={readToken() !== null} />
  if (me.user !== null) claimPage(me.user)
  return (
    <MeContext value={me}>
      <Shell />
    </MeContext>
  )
}

addEventListener('pageshow', onPageShow)
createRoot(document.getElementById('root')!).render(
  <QueryClientProvider client={queryClient}>
    <Console />
  </QueryClientProvider>,
)
