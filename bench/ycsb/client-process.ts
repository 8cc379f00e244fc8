import { serveJobs } from '../support/job-process.js'
import { MeasuringWindow } from '../support/latencies.js'
import { Workloads } from './workloads.js'

/** The load generator for one system. It lives for the whole run, so it stays warm. */
let workloads

serveJobs({
  async open({ system, address, flags }) {
    const { connect } = await import(`./${system}.js`)
    workloads = new Workloads(await connect(address, flags), flags.records)
  },

  load: () => workloads.load(),

  measure: (job, sendEvent) =>
    workloads.run(job.operation, (call) => new MeasuringWindow().drive(call, job, sendEvent)),
})
