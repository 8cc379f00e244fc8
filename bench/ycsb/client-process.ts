import { serveJobs } from '../support/job-process.ts'
import { MeasuringWindow, type OnWindow, type Timing } from '../support/latencies.ts'
import { SYSTEMS, type SystemFlags, type SystemName } from './systems.ts'
import { type WorkloadName, Workloads } from './workloads.ts'

/** The load generator for one system. It lives for the whole run, so it stays warm. */
let workloads: Workloads

export type YcsbJobs = typeof jobs

const jobs = serveJobs({
  /** Resolves to the chosen workloads that this system can run. */
  async open({ system, addresses, flags }: { system: SystemName; addresses: string[]; flags: SystemFlags }) {
    const { connect } = await SYSTEMS[system]()
    workloads = new Workloads(await connect(addresses, flags), flags.records)
    return flags.only.filter((name) => workloads.canRun(name))
  },

  load: () => workloads.load(),

  measure: (job: Timing & { operation: WorkloadName; inFlight: number }, sendEvent: OnWindow) =>
    workloads.run(job.operation, (call) => new MeasuringWindow().drive(call, job, sendEvent)),
})
