import { serveJobs } from '../support/job-process.mjs'
import { MeasuringWindow } from '../support/latencies.mjs'
import { Workloads } from './workloads.mjs'

/** The load generator for one system. It lives for the whole run, so it stays warm. */
let workloads

serveJobs({
  async open({ system, address, flags }) {
    const { connect } = await import(`./${system}.mjs`)
    workloads = new Workloads(await connect(address, flags), flags.records)
  },

  load: () => workloads.load(),

  measure: (job, sendEvent) =>
    workloads.run(job.operation, (call) => new MeasuringWindow().drive(call, job, sendEvent)),
})
