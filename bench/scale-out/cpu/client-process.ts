import { connect } from 'cordillera'
import { serveJobs } from '../../support/job-process.js'
import { preload, startClientLoad } from '../loads.js'

/** Sends the load. The same process serves all clusters, so it is equally warm for each. */
const databases = new Map()
const failures = {}
let successes = 0
let stopLoads = []

const meter = {
  onSuccess: () => successes++,
  onFailure: (code) => (failures[code] = (failures[code] ?? 0) + 1),
}

function databaseAt(peer) {
  if (!databases.has(peer)) databases.set(peer, connect([peer], { valueEncoding: 'buffer' }))
  return databases.get(peer)
}

serveJobs({
  preload: ({ plan, peer }) => preload(plan, databaseAt(peer), 1_000),

  /** Replaces the running loads with one for each target. */
  async load({ plan, targets }) {
    await Promise.all(stopLoads.map((stop) => stop()))
    stopLoads = targets.map(({ peer, inFlight }) => startClientLoad({ ...plan, inFlight }, databaseAt(peer), meter))
  },

  totals: () => ({ successes, failures, atMs: performance.now(), busyMs: performance.eventLoopUtilization().active }),
})
