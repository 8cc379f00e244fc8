import { connect } from 'cordillera'
import { serveJobs } from '../../support/job-process.ts'
import { type Load, preload, type Store, startClientLoad } from '../loads.ts'

/** Sends the load. The same process serves all clusters, so it is equally warm for each. */
const databases = new Map<string, Store>()
const failures: Record<string, number> = {}
let successes = 0
let stopLoads: (() => Promise<void>)[] = []

const meter = {
  onSuccess: () => successes++,
  onFailure: (code: string) => (failures[code] = (failures[code] ?? 0) + 1),
}

function databaseAt(peer: string) {
  if (!databases.has(peer)) databases.set(peer, connect<string, Buffer>([peer], { valueEncoding: 'buffer' }))
  return databases.get(peer)!
}

export type ClientJobs = typeof jobs
const jobs = serveJobs({
  preload: ({ plan, peer }: { plan: Load; peer: string }) => preload(plan, databaseAt(peer), 1_000),

  /** Replaces the running loads with one for each target. */
  async load({ plan, targets }: { plan: Load; targets: { peer: string; inFlight: number }[] }) {
    await Promise.all(stopLoads.map((stop) => stop()))
    stopLoads = targets.map(({ peer, inFlight }) => startClientLoad({ ...plan, inFlight }, databaseAt(peer), meter))
  },

  totals: () => ({ successes, failures, atMs: performance.now(), busyMs: performance.eventLoopUtilization().active }),
})
