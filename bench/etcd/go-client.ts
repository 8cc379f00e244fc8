import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { ROOT } from '../../tools/paths.ts'
import { JobProcess } from '../support/job-process.ts'
import type { OnWindow, Timing, WindowFigures } from '../support/latencies.ts'
import type { DataSet } from '../support/loads.ts'

/** The jobs that `client.go` serves. */
export interface GoJobs {
  open(job: DataSet & { addresses: string[] }): void
  measure(job: Timing & { operation: string; inFlight: number }, sendEvent: OnWindow): Promise<WindowFigures>
}

const SOURCE = fileURLToPath(new URL('bench/etcd/client.go', ROOT))

/** Builds and starts `client.go`, which writes every key once. It uses the addresses in turn. */
export async function openGoClient(directory: string, addresses: string[], data: DataSet) {
  const program = join(directory, 'etcd-client')
  // The distribution's sources match its etcd, and need no download.
  const env = { ...process.env, GO111MODULE: 'off', GOPATH: '/usr/share/gocode' }
  try {
    execFileSync('go', ['build', '-o', program, SOURCE], { env, stdio: 'inherit' })
  } catch {
    throw new Error("Cannot build etcd's client. Install golang-go and golang-etcd-server-dev, or use --via http.")
  }
  const client = new JobProcess<GoJobs>(program)
  await client.do({ kind: 'open', addresses, ...data })
  return client
}
