import { JobProcess } from '../support/job-process.mjs'

/** Controls a `client.mjs` process. */
export class NativeClient extends JobProcess {
  constructor() {
    super(new URL('client.mjs', import.meta.url))
  }

  /** Adds the nodes' CPU time per operation, assuming that the warm-up ran at the measured rate. */
  async measure(job, nodes) {
    const cpuSeconds = () => nodes.reduce((sum, node) => sum + node.cpuSeconds(), 0)
    const before = cpuSeconds()
    const figures = await this.do({ kind: 'measure', ...job })
    const operations = figures.perSecond * (job.seconds + job.warmupSeconds)
    return { ...figures, cpuMicros: ((cpuSeconds() - before) * 1e6) / operations }
  }
}
