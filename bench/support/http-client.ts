import { once } from 'node:events'
import autocannon from 'autocannon'
import { serveJobs } from './job-process.js'
import { dealRequests } from './keys.js'
import { MeasuringWindow } from './latencies.js'

/** The load generator for HTTP. A job fails if any request does, even during the lead-in. */
serveJobs({
  async fill(job) {
    const outcome = await autocannon({ ...optionsOf(job), amount: job.keys.length })
    checkOutcome(outcome)
    if (outcome['2xx'] !== job.keys.length) throw new Error(`Only ${outcome['2xx']} keys were written.`)
  },

  async measure(job, sendEvent) {
    const window = new MeasuringWindow()
    const load = autocannon({ ...optionsOf(job), duration: 86_400 })
    load.on('response', (_client, _status, _bytes, ms) => window.record(ms))
    await once(load, 'start')
    const figures = await window.run(job, sendEvent)
    load.stop()
    checkOutcome(await load)
    return figures
  },
})

function optionsOf(job) {
  const dealt = dealRequests({ ...job, values: job.values.map((value) => Buffer.from(value, 'base64')) })
  const setupClient = (client) => client.setRequests(dealt.shift())
  return { url: job.urls, connections: job.connections, timeout: 10, sampleInt: 100, setupClient }
}

function checkOutcome({ errors, timeouts, non2xx, statusCodeStats }) {
  if (errors + non2xx === 0) return
  throw new Error(`Requests failed: ${JSON.stringify({ errors, timeouts, statuses: statusCodeStats })}`)
}
