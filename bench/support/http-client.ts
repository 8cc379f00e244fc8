import { once } from 'node:events'
import autocannon from 'autocannon'
import { serveJobs } from './job-process.ts'
import { dealRequests, type RequestPlan } from './keys.ts'
import { MeasuringWindow, type OnWindow, type Timing } from './latencies.ts'

type HttpJob = RequestPlan<string> & { urls: string[] }
export type HttpJobs = typeof jobs

/** The load generator for HTTP. A job fails if any request does, even during the lead-in. */
const jobs = serveJobs({
  async fill(job: HttpJob) {
    const outcome = await autocannon({ ...optionsOf(job), amount: job.keys.length })
    checkOutcome(outcome)
    if (outcome['2xx'] !== job.keys.length) throw new Error(`Only ${outcome['2xx']} keys were written.`)
  },

  async measure(job: HttpJob & Timing, sendEvent: OnWindow) {
    const window = new MeasuringWindow()
    // The declarations of autocannon omit that its promise is also the running instance.
    const load = autocannon({ ...optionsOf(job), duration: 86_400 }) as Promise<autocannon.Result> & autocannon.Instance
    load.on('response', (_client, _status, _bytes, ms) => window.record(ms))
    await once(load, 'start')
    const figures = await window.run(job, sendEvent)
    load.stop()
    checkOutcome(await load)
    return figures
  },
})

function optionsOf(job: HttpJob) {
  const dealt = dealRequests({ ...job, values: job.values.map((value) => Buffer.from(value, 'base64')) })
  const setupClient = (client: autocannon.Client) => client.setRequests(dealt.shift()!)
  // The declarations of autocannon omit that it takes a list of URLs.
  return { url: job.urls as string[] & string, connections: job.connections, timeout: 10, sampleInt: 100, setupClient }
}

function checkOutcome({ errors, timeouts, non2xx, statusCodeStats }: autocannon.Result) {
  if (errors + non2xx === 0) return
  throw new Error(`Requests failed: ${JSON.stringify({ errors, timeouts, statuses: statusCodeStats })}`)
}
